//! Starts a cluster, or changes a running one to the requested state. Running processes are left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use litek8s_dev::{Progress, Reach};
use nix::errno::Errno;
use nix::sys::statvfs::statvfs;
use tokio_util::sync::CancellationToken;

use crate::machine::Machine;
use crate::state::{Directory, Phase, State};
use crate::{Disk, Role, Runtime, Topology, down, egress, host_port, network, power, probe, start};

/// How long `up` waits for the init process of its container, which may be starting the same cluster.
const HOST_PATIENCE: Duration = Duration::from_secs(300);
/// The free space in MiB below which no cluster is created in a container.
const LEAST_SPACE: u64 = 200;

/// The options of `dev up`.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) topology: Topology,
    /// The `litek8s` binary.
    pub(crate) program: PathBuf,
    pub(crate) kubeconfig_copy: Option<PathBuf>,
    /// Whether controllers and agents run.
    pub(crate) suite: bool,
    pub(crate) runtime: Runtime,
    /// The nodes' `registries.yaml`. Without one, a running cluster keeps what it has.
    pub(crate) private_registry: Option<PathBuf>,
    /// The size in MiB of a separate disk for each API server, which also gets a clock of its own.
    pub(crate) disks: Option<u32>,
    /// Whether a power cut loses the writes that were not synced. Without it, a running cluster keeps what it has.
    pub(crate) lossy_disks: bool,
    /// The servers' `--api-vip`. Without it, a running cluster keeps what it has.
    pub(crate) api_vip: Vec<std::net::IpAddr>,
    /// Whether the lab's router leads to the host's networks. Without it, a running cluster keeps what it has.
    pub(crate) egress: bool,
    /// Where the cluster listens. Without a flag, a running cluster keeps what it has.
    pub(crate) reach: Reach,
    /// The nodes of a new cluster whose agent is another binary.
    pub(crate) agent_programs: BTreeMap<String, PathBuf>,
    pub(crate) progress: Progress,
}

/// Starts the cluster. If `stop` is cancelled meanwhile, a new cluster is removed again.
pub(crate) async fn up(wanted: &Wanted, stop: &CancellationToken) -> Result<State> {
    wanted.topology.check_naming()?;
    probe::check().await?;
    if wanted.egress {
        egress::check(&wanted.topology)?;
    }
    if let Some(file) = &wanted.private_registry {
        fs::read(file).with_context(|| format!("read {}", file.display()))?;
    }
    let directory = Directory::of(wanted.topology.name());
    let in_container = wanted.reach.in_container;
    if !directory.path().exists() {
        wanted.reach.api_port.map(host_port::check).transpose()?;
    }
    directory.create()?;
    let _lock = if in_container { directory.lock_within(HOST_PATIENCE)? } else { directory.lock()? };
    let existing = reusable(wanted, &directory)?;
    let is_new = existing.is_none();
    if is_new && in_container {
        expect_space(directory.path())?;
    }
    let done = tokio::select! {
        done = bring_up(wanted, &directory, existing) => done,
        () = stop.cancelled() => {
            if is_new {
                wanted.progress.say("interrupted; removing what was created");
                down::sweep(wanted.topology.name(), &directory)?;
                directory.remove()?;
            }
            bail!("stopped before the cluster was up");
        }
    };
    if in_container {
        // The user's `litek8s` says where the logs are, and cleans up.
        return done.context("the cluster did not come up");
    }
    done.with_context(|| {
        format!(
            "the cluster did not come up; the logs are in {}. To clean up, run `litek8s dev down \
             --name {}`",
            directory.path().join("logs").display(),
            wanted.topology.name()
        )
    })
}

async fn bring_up(wanted: &Wanted, directory: &Directory, existing: Option<State>) -> Result<State> {
    let build = build_of(&wanted.program)?;
    let mut state = match existing {
        Some(state) if is_running(&state) => state,
        Some(state) => restart(wanted, directory, state).await?,
        None => fresh(wanted, directory).await?,
    };
    if state.build != build {
        if !state.build.is_empty() {
            wanted
                .progress
                .say("the cluster is running a different build of litek8s: restarting its processes");
            down::end_processes(&state.running().into_iter().chain(state.proxy).collect::<Vec<_>>())?;
        }
        state.build = build;
        directory.save(&state)?;
    }
    if let Some(copy) = &wanted.kubeconfig_copy {
        litek8s_daemon::gitignore::add(copy)?;
        state.kubeconfig_copy = Some(std::path::absolute(copy)?);
        directory.save(&state)?;
    }
    if let Some(file) = &wanted.private_registry {
        use_registries(&std::path::absolute(file)?, directory, &mut state)?;
    }
    for member in wanted.topology.members() {
        power::on(directory, &mut state, &member).await?;
    }
    if state.egress {
        // A server that is a node reads this file at its start.
        egress::write_resolv_conf(directory)?;
    }
    start::start_servers(wanted, directory, &mut state).await?;
    if state.egress {
        egress::start(directory, &mut state).await?;
    }
    if wanted.suite {
        start::start_agents(wanted, directory, &mut state).await?;
    }
    state.phase = Phase::Up;
    directory.save(&state)?;
    Ok(state)
}

/// Ends the agents that were started with another `registries.yaml`. Their pods keep running.
fn use_registries(file: &Path, directory: &Directory, state: &mut State) -> Result<()> {
    if state.private_registry.as_deref() == Some(file) {
        return Ok(());
    }
    let members = state.topology().agents();
    let agents = members.iter().filter_map(|member| state.process(Role::Agent, &member.to_string()));
    down::end_processes(&agents.map(|agent| agent.running).collect::<Vec<_>>())?;
    state.private_registry = Some(file.to_owned());
    directory.save(state)
}

/// The state of an existing cluster that can be reused: it was up once, and still has its files.
fn reusable(wanted: &Wanted, directory: &Directory) -> Result<Option<State>> {
    let name = wanted.topology.name();
    let Ok(Some(state)) = directory.load() else { return Ok(None) };
    if state.phase == Phase::Starting
        || !(is_running(&state) || Machine::all(name).iter().all(Machine::has_disk))
    {
        return Ok(None);
    }
    if state.naming != *wanted.topology.naming() {
        bail!(
            "cluster {name} runs with another --home-network or --node-name: run `litek8s dev down \
             --name {name}` first"
        );
    }
    if state.setup != wanted.topology.setup() {
        bail!("cluster {name} runs {}: run `litek8s dev down --name {name}` first", state.setup.describe());
    }
    if state.topology() != wanted.topology {
        bail!("cluster {name} runs with {}: run `litek8s dev down --name {name}` first", state.layout);
    }
    // `auto` accepts whatever the cluster has.
    if wanted.runtime != Runtime::Auto && wanted.runtime != state.runtime {
        bail!(
            "cluster {name} runs with --runtime {}: run `litek8s dev down --name {name}` first",
            state.runtime
        );
    }
    if wanted.lossy_disks && !state.lossy_disks {
        bail!("cluster {name} runs without --lossy-disks: run `litek8s dev down --name {name}` first");
    }
    if wanted.egress && !state.egress {
        bail!("cluster {name} runs without --egress: run `litek8s dev down --name {name}` first");
    }
    if !wanted.api_vip.is_empty() && wanted.api_vip != state.api_vip {
        bail!("cluster {name} runs without this --api-vip: run `litek8s dev down --name {name}` first");
    }
    if wanted.reach.listen_all && !state.reach.listen_all {
        bail!("cluster {name} runs without --listen-all: run `litek8s dev down --name {name}` first");
    }
    if wanted.reach.api_port.is_some_and(|port| port != state.port) {
        bail!(
            "cluster {name} runs with --api-port {}: run `litek8s dev down --name {name}` first",
            state.port
        );
    }
    Ok(Some(state))
}

/// Whether all namespaces of a cluster exist. None of them outlasts a restart of the container that it runs in.
fn is_running(state: &State) -> bool {
    let topology = state.topology();
    state.phase == Phase::Up
        && topology.members().iter().all(|member| network::open(&topology, member).is_ok())
}

/// Removes what is left of a stopped cluster except its files, and builds its network again.
async fn restart(wanted: &Wanted, directory: &Directory, mut state: State) -> Result<State> {
    wanted.progress.say("the cluster had stopped: starting it again with its data");
    down::halt(directory, &mut state)?;
    Disk::mount_all(directory.path())?;
    Disk::mount_all(&Machine::disks(&state.name))?;
    network::build(&wanted.topology).await?;
    // No process of an earlier build is left.
    state.build.clear();
    Ok(state)
}

/// On a full disk, the servers could not even log why they fail.
fn expect_space(path: &Path) -> Result<()> {
    let space = statvfs(path)?;
    let free = space.blocks_available().saturating_mul(space.fragment_size()) >> 20;
    if free >= LEAST_SPACE {
        return Ok(());
    }
    Err(Errno::ENOSPC).context(format!("a cluster needs at least {LEAST_SPACE} MiB, and {free} MiB are free"))
}

/// Removes the remains of an interrupted `up`, and builds the network.
async fn fresh(wanted: &Wanted, directory: &Directory) -> Result<State> {
    let name = wanted.topology.name();
    if down::sweep(name, directory)? > 0 {
        wanted.progress.say("cleaned up after an interrupted start");
    }
    directory.clear()?;
    directory.create()?;
    let state = State {
        name: name.clone(),
        layout: wanted.topology.layout().clone(),
        suite: wanted.suite,
        runtime: wanted.runtime,
        private_registry: None,
        lossy_disks: wanted.lossy_disks,
        api_vip: wanted.api_vip.clone(),
        sites: wanted.topology.has_sites(),
        naming: wanted.topology.naming().clone(),
        setup: wanted.topology.setup(),
        reach: wanted.reach,
        off: BTreeSet::new(),
        paused: BTreeSet::new(),
        agent_programs: wanted.agent_programs.clone(),
        egress: wanted.egress,
        slirp: None,
        proxy: None,
        publisher: None,
        phase: Phase::Starting,
        port: wanted.reach.api_port.unwrap_or(0),
        kubeconfig_copy: None,
        processes: Vec::new(),
        build: String::new(),
    };
    // The state is saved before the first namespace is created, so that `down` knows about an incomplete cluster.
    directory.save(&state)?;
    network::build(&wanted.topology).await?;
    wanted.progress.say(format!(
        "network: {} namespaces, {} cables",
        wanted.topology.members().len(),
        wanted.topology.cables().len()
    ));
    Ok(state)
}

/// A text that differs between two builds of the binary.
fn build_of(program: &Path) -> Result<String> {
    let meta = fs::metadata(program).with_context(|| format!("read {}", program.display()))?;
    Ok(format!("{} {} {}.{}", program.display(), meta.len(), meta.mtime(), meta.mtime_nsec()))
}
