//! `dev up` and `dev host`: what a user's cluster gets beyond that of a test, such as published ports and a kubeconfig.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use litek8s_daemon::{eprintln, println};
use litek8s_dev::{Choice, Handover, Progress, UpOptions};
use tokio_util::sync::CancellationToken;

use crate::state::{Directory, Phase, State};
use crate::up::{self, Wanted};
use crate::{ClusterName, Runtime, Topology, context, faults, foreground, kubeconfig_copy, publish, start};

/// `dev up`. `program` is the `litek8s` binary.
pub(crate) async fn run(options: UpOptions, program: PathBuf, stop: &CancellationToken) -> Result<()> {
    let name = &options.cluster.name;
    let layout = options.topology.layout(options.nodes, options.servers, options.witness)?;
    let wanted = Wanted {
        suite: true,
        runtime: options.runtime,
        private_registry: options.private_registry,
        disks: None,
        agent_programs: BTreeMap::new(),
        lossy_disks: options.lossy_disks,
        api_vip: options.api_vip,
        egress: options.egress,
        reach: options.reach,
        topology: Topology::new(name.clone(), layout)
            .in_sites(options.topology == Choice::Sites)
            .with_naming(options.naming)
            .with_setup(options.setup),
        program,
        kubeconfig_copy: options.kubeconfig.or_else(|| kubeconfig_copy::for_sudo(name)),
        progress: Progress::start(),
    };
    let state = bring_up(&wanted, stop).await?;
    let directory = Directory::of(name);
    if wanted.reach.in_container {
        let kubeconfig = std::fs::read_to_string(directory.kubeconfig()).context("read the kubeconfig")?;
        println!(
            "{}",
            serde_json::to_string(&Handover::new(kubeconfig, directory.password(publish::PASSWORD)?))?
        );
        return Ok(());
    }
    wanted.progress.say(format!("cluster {name} is up"));
    if options.merge_kubeconfig {
        println!("kubectl config use-context {}", context::merge(name, &directory)?);
    } else {
        println!(
            "export KUBECONFIG={}",
            state.kubeconfig_copy.unwrap_or_else(|| directory.kubeconfig()).display()
        );
    }
    if options.foreground {
        foreground::wait(name, stop, || !directory.path().exists()).await?;
    }
    Ok(())
}

/// `dev host`: the init process of a cluster's container. A new cluster is started by a `dev up` beside it.
pub(crate) async fn host(name: &ClusterName, program: PathBuf, stop: &CancellationToken) -> Result<()> {
    let state = Directory::of(name).load().ok().flatten().filter(|state| state.phase != Phase::Starting);
    if let Some(state) = state
        && let Err(error) = bring_up(&faults::as_started(&state, &program), stop).await
    {
        // Exiting would make the engine start the container again and again, and keep `dev up` from repairing it.
        eprintln!("litek8s: failed to start cluster {name} again; `litek8s dev up` repairs it: {error:#}");
    }
    foreground::wait(name, stop, || false).await
}

async fn bring_up(wanted: &Wanted, stop: &CancellationToken) -> Result<State> {
    let state = up::up(wanted, stop).await?;
    let (name, directory) = (&state.name, Directory::of(&state.name));
    publish::start(&wanted.program, &directory)?;
    if state.runtime != Runtime::None
        && let Some((node, cause)) = start::failed_runtime(&directory, &state).await?
    {
        let remains = if state.reach.in_container {
            String::new()
        } else {
            format!(" Cluster {name} is left running, and `litek8s dev down --name {name}` removes it.")
        };
        bail!(
            "no pod can start on {node}: {cause}.{remains} To run a cluster without pods, pass --runtime none"
        );
    }
    Ok(state)
}
