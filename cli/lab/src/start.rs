//! Starts the processes of a cluster that are not running, and waits until they are ready.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::time::Instant;

use crate::disk::LOSSY_DISK_SIZE;
use crate::machine::Machine;
use crate::process::{Launch, launch};
use crate::state::{Directory, State, write_private};
use crate::up::Wanted;
use crate::{
    Disk, Member, Process, Role, Runtime, ServerClock, clock, egress, host_port, kubeconfig_copy, logs,
    network, proxy, ready, setup,
};

/// The time limit for the server, and then for all agents together.
const PATIENCE: Duration = Duration::from_secs(60);
/// The interval at which a condition is checked.
const LOOK: Duration = Duration::from_millis(20);
/// The number of log lines in an error.
const LOG_LINES: usize = 12;
/// The API's port on the LAN, and the port between servers.
const PORT: u16 = 6443;
const RAFT_PORT: u16 = 6444;

/// Starts the API servers that are not running, and waits until the API is ready and all of them are members.
pub(crate) async fn start_servers(wanted: &Wanted, directory: &Directory, state: &mut State) -> Result<()> {
    // Existing members start first: after the whole cluster was down, it answers only when most of them run.
    let servers: Vec<Member> = wanted.topology.servers().collect();
    let is_member = |member: &Member| *member == Member::Server || directory.server_data(member).exists();
    let (members, others): (Vec<_>, Vec<_>) = servers.iter().partition(|member| is_member(member));
    for member in members {
        start_server(wanted, directory, state, member)?;
    }
    let count = wanted.topology.layout().servers;
    if count > 1 {
        start_lb(wanted, directory, state).await?;
    }
    until_ready(wanted, directory, state).await?;
    for member in others {
        start_server(wanted, directory, state, member)?;
        until_member(directory, state, member).await?;
    }
    if let Some(witness) = wanted.topology.witness() {
        start_witness(wanted, directory, state)?;
        until_member(directory, state, &witness).await?;
    }
    kubeconfig_copy::write(directory, state)?;
    let mut what = if count > 1 { format!("{count} API servers") } else { "API server".to_owned() };
    if wanted.topology.witness().is_some() {
        what.push_str(" and a witness");
    }
    wanted.progress.say(format!("{what} ready on https://127.0.0.1:{}", state.port));
    Ok(())
}

/// Starts an API server unless it is running, without waiting for it. A single server is reached through a socket on
/// the host.
pub(crate) fn start_server(
    wanted: &Wanted,
    directory: &Directory,
    state: &mut State,
    member: &Member,
) -> Result<()> {
    let name = member.to_string();
    let is_running = state.process(Role::Apiserver, &name).is_some_and(Process::alive);
    if let Some(size) = wanted.disks.filter(|_| !is_running) {
        Disk::of(directory, member).make(size)?;
        ServerClock::of(directory, member).set(0)?;
    } else if state.lossy_disks {
        Disk::of(directory, member).make(LOSSY_DISK_SIZE)?;
    }
    // The machine boots after the disk was mounted, or it would not see the disk.
    let is_node = state.setup.servers_run_agents();
    let mut arguments = if is_node { boot(wanted, directory, state, member)? } else { Vec::new() };
    if is_running {
        return Ok(());
    }
    let alone = wanted.topology.layout().servers == 1;
    let listener = alone.then(|| host_port::listen(directory, state)).transpose()?;
    if state.port == 0 {
        // Reserves the port, because the servers write it into their kubeconfigs before the load balancer listens on
        // it.
        drop(host_port::listen(directory, state)?);
    }
    let text = |path: PathBuf| path.display().to_string();
    let address = wanted.topology.server_address(member);
    let server = [
        "apiserver",
        "--data-dir",
        &text(directory.server_data(member)),
        "--node-name",
        &wanted.topology.node_name(member),
        "--kubeconfig-server",
        &format!("https://127.0.0.1:{}", state.port),
    ];
    arguments.extend(server.iter().chain(state.setup.range_flags()).map(|&word| word.to_owned()));
    arguments.extend(installer_flags(directory, state, member)?);
    if is_node {
        arguments.extend(["--node-dir".to_owned(), text(directory.node_data(&name))]);
        arguments.extend(node_flags(state));
    }
    if !state.setup.like_installer {
        arguments.extend(["--controllers".to_owned(), wanted.suite.to_string()]);
        let listen = if wanted.topology.has_sites() {
            crate::topology::everywhere(address).addr()
        } else {
            arguments.extend(["--advertise-address".to_owned(), address.to_string()]);
            address
        };
        arguments.extend(["--listen".to_owned(), SocketAddr::new(listen, PORT).to_string()]);
    }
    if *member == Member::Server {
        arguments.extend(["--kubeconfig".to_owned(), text(directory.kubeconfig())]);
    }
    if !wanted.suite {
        // No agent runs, so the Nodes that a test registers have no heartbeat.
        arguments.push("--node-monitor-grace-period=1h".to_owned());
    }
    if !state.api_vip.is_empty() {
        let addresses: Vec<String> = state.api_vip.iter().map(ToString::to_string).collect();
        arguments.extend(["--api-vip".to_owned(), addresses.join(",")]);
    }
    let token = |other: &Member| directory.server_data(other).join("server-token");
    let mut others = wanted
        .topology
        .servers()
        .filter(|other| other != member && wanted.topology.home_of_server(other).is_none());
    // After its machine has lost all data, the first server joins the others as well.
    if let Some(other) = others.find(|other| token(other).exists()) {
        let url = url(wanted, &other);
        let file =
            if is_node { readable_by_nodes(directory, &other, "server-token")? } else { token(&other) };
        arguments.extend(["--server".to_owned(), url, "--token-file".to_owned(), text(file)]);
    } else if !alone {
        arguments.push("--cluster-init".to_owned());
    }
    start(wanted, directory, state, Role::Apiserver, member, arguments, listener)
}

/// Starts the witness unless it is running, without waiting for it.
pub(crate) fn start_witness(wanted: &Wanted, directory: &Directory, state: &mut State) -> Result<()> {
    let member = Member::Witness;
    let name = member.to_string();
    if state.process(Role::Witness, &name).is_some_and(Process::alive) {
        return Ok(());
    }
    if state.lossy_disks {
        Disk::of(directory, &member).make(LOSSY_DISK_SIZE)?;
    }
    let text = |path: PathBuf| path.display().to_string();
    let address = wanted.topology.server_address(&member);
    let arguments = [
        "witness",
        "--data-dir",
        &text(directory.server_data(&member)),
        "--listen",
        &SocketAddr::new(address, RAFT_PORT).to_string(),
        "--node-name",
        &name,
        "--server",
        &url(wanted, &Member::Server),
        "--token-file",
        &text(directory.server_data(&Member::Server).join("server-token")),
    ];
    let arguments = arguments.map(str::to_owned).to_vec();
    start(wanted, directory, state, Role::Witness, &member, arguments, None)
}

/// Starts the load balancer unless it is running, in the default router's namespace and with a socket on the host.
async fn start_lb(wanted: &Wanted, directory: &Directory, state: &mut State) -> Result<()> {
    let place = Member::Outside;
    if state.process(Role::Lb, &place.to_string()).is_some_and(Process::alive) {
        return Ok(());
    }
    let token = directory.server_data(&Member::Server).join("agent-token");
    until(state, directory, Role::Apiserver, &[Member::Server.to_string()], async || {
        if token.exists() { Ok(()) } else { bail!("{} is not there yet", token.display()) }
    })
    .await?;
    let listener = host_port::listen(directory, state)?;
    let address = format!("127.0.0.1:{}", state.port);
    let token = token.display().to_string();
    let mut arguments = ["lb", "--listen", &address, "--token-file", &token].map(str::to_owned).to_vec();
    for member in wanted.topology.servers() {
        arguments.extend(["--server".to_owned(), url(wanted, &member)]);
    }
    start(wanted, directory, state, Role::Lb, &place, arguments, Some(listener))
}

/// Waits until any server reports that the API is ready.
async fn until_ready(wanted: &Wanted, directory: &Directory, state: &State) -> Result<()> {
    let running = wanted.topology.servers().map(|member| member.to_string());
    let running: Vec<String> =
        running.filter(|member| state.process(Role::Apiserver, member).is_some()).collect();
    let ready = until(state, directory, Role::Apiserver, &running, async || {
        let client = ready::client(&directory.kubeconfig()).await?;
        ready::is_ready(&client).await?;
        if wanted.suite { ready::serves_kinds(&client).await } else { Ok(()) }
    });
    ready.await.context("the API server is not ready")
}

/// Waits until a server or the witness is a live member.
async fn until_member(directory: &Directory, state: &State, member: &Member) -> Result<()> {
    let name = member.to_string();
    let role = if *member == Member::Witness { Role::Witness } else { Role::Apiserver };
    let joined = until(state, directory, role, std::slice::from_ref(&name), async || {
        let client = ready::client(&directory.kubeconfig()).await?;
        let servers = ready::servers(&client).await?;
        let voter = |server: &ready::Server| {
            server.live && matches!(server.role.as_str(), "leader" | "voter" | "witness")
        };
        match servers.iter().find(|server| server.name == state.topology().node_name(member)) {
            Some(server) if voter(server) => Ok(()),
            found => bail!("{name} is not a voter yet: {found:?}"),
        }
    });
    joined.await.with_context(|| format!("{name} has not joined"))
}

/// A server's URL on the LAN.
fn url(wanted: &Wanted, server: &Member) -> String {
    format!("https://{}", SocketAddr::new(wanted.topology.server_address(server), PORT))
}

/// Starts the agents that are not running, and waits until every node is ready.
pub(crate) async fn start_agents(wanted: &Wanted, directory: &Directory, state: &mut State) -> Result<()> {
    let agents = wanted.topology.agents();
    for node in &agents {
        start_agent(wanted, directory, state, node)?;
    }
    let names: Vec<String> = agents.iter().map(Member::to_string).collect();
    let nodes: Vec<String> = agents.iter().map(|agent| wanted.topology.node_name(agent)).collect();
    let client = ready::client(&directory.kubeconfig()).await?;
    let ready = until(state, directory, Role::Agent, &names, async || {
        let (ready, agents) = (ready::ready_nodes(&client).await?, ready::agents(&client).await?);
        match nodes.iter().find(|name| !ready.contains(*name) || !agents.contains(*name)) {
            Some(name) => bail!("{name} is not ready"),
            None => Ok(()),
        }
    });
    ready.await.context("not every node is ready")?;
    wanted.progress.say(format!("{} agents ready", names.len()));
    Ok(())
}

/// Waits until every node has tried its container runtime. Returns a node that can start no pod, with the cause.
pub(crate) async fn failed_runtime(directory: &Directory, state: &State) -> Result<Option<(String, String)>> {
    let topology = state.topology();
    let agents = topology.agents();
    let members: Vec<String> = agents.iter().map(Member::to_string).collect();
    let client = ready::client(&directory.kubeconfig()).await?;
    let boot_ids = agents.iter().map(|agent| Machine::of(&state.name, agent).read_boot_id());
    let boot_ids = boot_ids.collect::<Result<Vec<_>>>()?;
    let failed = until(state, directory, Role::Agent, &members, async || {
        let mut runtimes = ready::runtimes(&client, &boot_ids).await?;
        for node in agents.iter().map(|agent| topology.node_name(agent)) {
            if let Err(cause) = runtimes
                .remove(&node)
                .with_context(|| format!("{node} has not tested its container runtime"))?
            {
                return Ok(Some((node, cause)));
            }
        }
        Ok(None)
    });
    failed.await
}

/// Starts an agent unless it is running, without waiting for it.
pub(crate) fn start_agent(
    wanted: &Wanted,
    directory: &Directory,
    state: &mut State,
    node: &Member,
) -> Result<()> {
    let name = node.to_string();
    if wanted.topology.process_role(Role::Agent, &name) == Role::Apiserver {
        return start_server(wanted, directory, state, node);
    }
    let mut arguments = boot(wanted, directory, state, node)?;
    if state.process(Role::Agent, &name).is_some_and(Process::alive) {
        return Ok(());
    }
    // As a server's built-in agent does, that of a server behind a NAT joins its own.
    let server = if wanted.topology.home_of_server(node).is_some() { node } else { &Member::Server };
    // A server's name needs the token for servers.
    let token = if matches!(node, Member::Server | Member::Peer(_)) { "server-token" } else { "agent-token" };
    let agent = [
        "agent",
        "--join",
        &url(wanted, server),
        "--token-file",
        &readable_by_nodes(directory, &Member::Server, token)?.display().to_string(),
        "--node-name",
        &wanted.topology.node_name(node),
        "--state-dir",
        &directory.node_data(&name).display().to_string(),
    ];
    arguments.extend(agent.map(str::to_owned));
    arguments.extend(node_flags(state));
    arguments.extend(installer_flags(directory, state, node)?);
    start(wanted, directory, state, Role::Agent, node, arguments, None)
}

/// Boots a node's machine unless it is running. Returns the first arguments of a process that is to run on it.
fn boot(wanted: &Wanted, directory: &Directory, state: &mut State, node: &Member) -> Result<Vec<String>> {
    let machine = Machine::of(&state.name, node);
    if state.runtime != Runtime::None {
        proxy::start(wanted, directory, state)?;
        if state.lossy_disks {
            machine.make_lossy_disk()?;
        } else {
            Machine::avoid_overlayfs(&state.name, &wanted.progress)?;
        }
        machine.power_on(&network::open(&wanted.topology, node)?, &wanted.program, &wanted.progress)?;
    }
    let mut arguments = Vec::new();
    let other_program = state.agent_programs.get(&node.to_string());
    if state.runtime != Runtime::None || other_program.is_some() {
        arguments.extend(machine.exec_arguments());
        arguments.push(other_program.unwrap_or(&wanted.program).display().to_string());
    }
    Ok(arguments)
}

/// The flags of a node, for an agent or for a server that runs its own.
fn node_flags(state: &State) -> Vec<String> {
    let mut flags = Vec::new();
    if state.runtime != Runtime::Auto {
        flags.extend(["--runtime".to_owned(), state.runtime.to_string()]);
    }
    if let Some(file) = &state.private_registry {
        flags.extend(["--private-registry".to_owned(), file.display().to_string()]);
    }
    flags
}

/// The installer's flags for a member, or none without `--like-installer`. Creates a missing configuration file.
fn installer_flags(directory: &Directory, state: &State, member: &Member) -> Result<Vec<String>> {
    if !state.setup.like_installer {
        return Ok(Vec::new());
    }
    let config = directory.config(member);
    if !config.exists() {
        write_private(&config, litek8s_install::EMPTY_CONFIG.as_bytes())?;
    }
    let mut flags = setup::installer_flags(state.setup, member, state.runtime, &state.layout)?;
    flags.push(format!("--config={}", config.display()));
    Ok(flags)
}

/// The path at which nodes can read a token file of a server. They do not see a server's own disk, so they get a copy.
fn readable_by_nodes(directory: &Directory, server: &Member, name: &str) -> Result<PathBuf> {
    let original = directory.server_data(server).join(name);
    if !Disk::of(directory, server).exists() {
        return Ok(original);
    }
    let copy = directory.path().join(name);
    write_private(&copy, &fs::read(&original).with_context(|| format!("read {}", original.display()))?)?;
    Ok(copy)
}

/// The variables of a process that runs a node's agent.
fn node_environment(
    wanted: &Wanted,
    directory: &Directory,
    state: &State,
    node: &Member,
) -> Result<Vec<(&'static str, String)>> {
    let mut environment = ServerClock::of_agent(directory, node).environment()?;
    // Without egress a node reaches no name server. The first release would refuse the flag.
    let resolv_conf = if state.egress { egress::resolv_conf(directory) } else { "/dev/null".into() };
    environment.push(("LITEK8S_RESOLV_CONF", resolv_conf.display().to_string()));
    if state.runtime != Runtime::None {
        environment.extend(proxy::environment(&wanted.topology, directory)?);
    }
    Ok(environment)
}

fn start(
    wanted: &Wanted,
    directory: &Directory,
    state: &mut State,
    role: Role,
    member: &Member,
    arguments: Vec<String>,
    listener: Option<TcpListener>,
) -> Result<()> {
    let namespace = network::open(&wanted.topology, member)?;
    let log = directory.log(role, &member.to_string());
    let mut environment = Vec::new();
    if role == Role::Apiserver {
        environment.extend(ServerClock::of(directory, member).environment()?);
    }
    if role == wanted.topology.process_role(Role::Agent, &member.to_string()) {
        environment.extend(node_environment(wanted, directory, state, member)?);
    }
    if let Some(previous) = state.process(role, &member.to_string()) {
        clock::remove_shared_memory(directory, previous);
    }
    let how = Launch { program: &wanted.program, arguments, environment, log, listener };
    let running = launch(&namespace, how)?;
    // If this process crashes before it has saved the state, `down` finds the new one by its namespace.
    state.remember(Process { role, member: member.to_string(), running });
    directory.save(state)
}

/// Waits until `condition` holds. Fails early when one of the processes that it depends on has died.
async fn until<T>(
    state: &State,
    directory: &Directory,
    role: Role,
    members: &[String],
    condition: impl AsyncFn() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let failed = match condition().await {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        let dead = members.iter().find(|member| !state.process(role, member).is_some_and(Process::alive));
        if let Some(member) = dead {
            let log = directory.log(state.topology().process_role(role, member), member);
            bail!(
                "the process in {member} exited; last lines of {}:\n{}",
                log.display(),
                logs::end(&log, LOG_LINES)
            );
        }
        if Instant::now() > deadline {
            return Err(failed.context(format!("waited {} s", PATIENCE.as_secs())));
        }
        tokio::time::sleep(LOOK).await;
    }
}
