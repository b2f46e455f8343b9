//! A cluster for a test: it can be started, inspected, damaged and repaired, and is removed when dropped.

mod machines;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use futures::future::LocalBoxFuture;
use litek8s_daemon::eprintln;
use litek8s_dev::{Between, Progress, Reach, Setup, WIREGUARD};
use litek8s_kernel::Netns;
use nix::sys::signal::Signal;
use tokio_util::sync::CancellationToken;

use crate::machine::Machine;
use crate::state::{Directory, State};
use crate::up::{self, Wanted};
use crate::{Cable, Disk, Layout, Member, Part, Process, Role, Runtime, ServerClock, Topology};
use crate::{cut, down, faults, load, network, outage, power, router, start};

/// The settings of a test cluster.
#[derive(Debug, Clone)]
pub struct LabOptions {
    /// The cluster's name, which no other test uses.
    pub name: String,
    /// Its machines.
    pub layout: Layout,
    /// The `litek8s` binary under test.
    pub program: PathBuf,
    /// Whether the operator suite runs, with controllers in the API server and an agent on every node. Without it the
    /// nodes are machines that are not registered.
    pub suite: bool,
    /// The size in MiB of a separate disk for each API server, which also gets a clock of its own. `None` for neither.
    pub disks: Option<u32>,
}

/// A cluster that is yet to be started.
#[derive(Debug)]
#[must_use]
pub struct LabBuilder {
    options: LabOptions,
    runtime: Runtime,
    lossy_disks: bool,
    api_vip: Vec<IpAddr>,
    sites: bool,
    setup: Setup,
    agent_programs: BTreeMap<String, PathBuf>,
}

impl LabBuilder {
    /// As `dev up --runtime`. The default is [`Runtime::None`].
    pub fn runtime(self, runtime: Runtime) -> Self {
        Self { runtime, ..self }
    }

    /// As `dev up --lossy-disks`.
    pub fn lossy_disks(self) -> Self {
        Self { lossy_disks: true, ..self }
    }

    /// As `dev up --api-vip`.
    pub fn api_vip(mut self, address: IpAddr) -> Self {
        self.api_vip.push(address);
        self
    }

    /// Puts `server-2` into `home-1`, `server-3` into `home-2` and so on, as `dev up --topology sites` does.
    pub fn sites(self) -> Self {
        Self { sites: true, ..self }
    }

    /// As `dev up --like-installer`: each server is also a node, and pods and Services have only IPv4 addresses. In a
    /// server, [`Role::Agent`] and [`Role::Apiserver`] then name the same process and the same log.
    pub fn like_installer(mut self) -> Self {
        self.setup.like_installer = true;
        self
    }

    /// As `dev up --dual-stack`. It changes nothing without [`LabBuilder::like_installer`].
    pub fn dual_stack(mut self) -> Self {
        self.setup.dual_stack = true;
        self
    }

    /// As `dev up --no-node`. It changes nothing without [`LabBuilder::like_installer`].
    pub fn no_node(mut self) -> Self {
        self.setup.no_node = true;
        self
    }

    /// Runs the binary at this absolute path as a node's agent, until [`Lab::set_agent_program`].
    pub fn agent_program(mut self, node: &Member, program: PathBuf) -> Self {
        self.agent_programs.insert(node.to_string(), program);
        self
    }

    /// Starts the cluster.
    ///
    /// # Errors
    /// As `dev up`.
    pub fn up(self) -> LocalBoxFuture<'static, Result<Lab>> {
        Box::pin(Lab::bring_up(self))
    }
}

/// A running cluster. Dropping it removes everything.
#[derive(Debug)]
pub struct Lab {
    wanted: Wanted,
    directory: Directory,
    /// How many pods were added to each node, which determines the next pod's address.
    pods: BTreeMap<u8, u8>,
}

impl Lab {
    /// Prepares a cluster with further settings.
    pub fn builder(options: LabOptions) -> LabBuilder {
        LabBuilder {
            options,
            runtime: Runtime::None,
            lossy_disks: false,
            api_vip: Vec::new(),
            sites: false,
            setup: Setup::default(),
            agent_programs: BTreeMap::new(),
        }
    }

    /// Starts a cluster like `dev up --runtime none`. No kubelet writes the status of its pods, so a test can.
    ///
    /// # Errors
    /// As `dev up`.
    pub fn up(options: LabOptions) -> LocalBoxFuture<'static, Result<Self>> {
        Self::builder(options).runtime(Runtime::None).up()
    }

    async fn bring_up(builder: LabBuilder) -> Result<Self> {
        let LabBuilder { options, runtime, lossy_disks, api_vip, sites, setup, agent_programs } = builder;
        ensure!(options.suite || !setup.like_installer, "like_installer needs LabOptions::suite");
        let name: crate::ClusterName = options.name.parse().map_err(anyhow::Error::msg)?;
        let wanted = Wanted {
            private_registry: None,
            topology: Topology::new(name.clone(), options.layout).in_sites(sites).with_setup(setup),
            program: options.program,
            kubeconfig_copy: None,
            suite: options.suite,
            runtime,
            disks: options.disks,
            lossy_disks,
            api_vip,
            egress: false,
            reach: Reach::default(),
            agent_programs,
            progress: Progress::quiet(),
        };
        // This value exists before the start, so that dropping it cleans up after a failure.
        let lab = Self { directory: Directory::of(&name), wanted, pods: BTreeMap::new() };
        // The logs are deleted with the lab, so the error contains their ends.
        up::up(&lab.wanted, &CancellationToken::new()).await.with_context(|| crate::logs(&name))?;
        Ok(lab)
    }

    /// The cluster's network.
    pub fn topology(&self) -> &Topology {
        &self.wanted.topology
    }

    /// The `litek8s` binary under test.
    pub fn program(&self) -> &Path {
        &self.wanted.program
    }

    /// The administrator's kubeconfig, for use on the host.
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.kubeconfig()
    }

    /// The log file of a process.
    pub fn log(&self, role: Role, member: &Member) -> PathBuf {
        let member = member.to_string();
        self.directory.log(self.topology().process_role(role, &member), &member)
    }

    /// The state directory of a node's agent.
    pub fn state_dir(&self, node: &Member) -> PathBuf {
        self.directory.node_data(&node.to_string())
    }

    /// The separate disk of an API server, if [`LabOptions::disks`] requested one.
    pub fn disk(&self, server: &Member) -> Disk {
        Disk::of(&self.directory, server)
    }

    /// The clock of an API server with a separate disk.
    pub fn clock(&self, server: &Member) -> ServerClock {
        ServerClock::of(&self.directory, server)
    }

    /// The data directory of an API server.
    pub fn data_dir(&self, server: &Member) -> PathBuf {
        self.directory.server_data(server)
    }

    /// The namespace of a member.
    ///
    /// # Errors
    /// When there is no such member.
    pub fn namespace(&self, member: &Member) -> Result<Netns> {
        network::open(self.topology(), member)
    }

    /// Prepares a command in a member's namespace.
    ///
    /// # Errors
    /// When there is no such member.
    pub fn command(&self, member: &Member, program: &str) -> Result<Command> {
        Ok(self.namespace(member)?.command(program)?)
    }

    /// Prepares a command that also sees a node's mounts and cgroups, like `dev exec`.
    pub fn exec(&self, node: &Member, program: &str) -> Command {
        let mut command = Command::new(self.program());
        command.args(Machine::of(self.topology().name(), node).exec_arguments()).arg(program);
        command
    }

    /// Gives the images of an archive to all nodes, like `dev load`.
    ///
    /// # Errors
    /// The error of every node that did not import it.
    pub fn load(&self, archive: &Path) -> Result<()> {
        load::load(self.topology().name(), self.program(), archive, None, &Progress::quiet())
    }

    /// Resets a node like `dev reboot`, without waiting until it is ready again.
    ///
    /// # Errors
    /// When the member is not a node, or does not boot.
    pub async fn reboot(&self, node: &Member) -> Result<()> {
        faults::reboot(self.topology().name(), node, self.program()).await
    }

    /// Adds a network namespace for a pod to a node's bridge, and returns the pod's IPv4 address.
    ///
    /// # Errors
    /// When the name is taken, or the member is not a node.
    pub async fn add_pod(&mut self, node: &Member, name: &str) -> Result<Ipv4Addr> {
        let Member::Node(number) = *node else { bail!("{node} is not a node") };
        let index = self.pods.entry(number).or_default();
        let address = network::add_pod(&self.wanted.topology, number, name, *index).await?;
        *index += 1;
        Ok(address.addr())
    }

    /// Removes a pod's namespace with its veth pair.
    ///
    /// # Errors
    /// When a process in it does not end.
    pub fn remove_pod(&self, name: &str) -> Result<()> {
        down::remove_namespace(&self.topology().namespace(&Member::Pod(name.to_owned())))
    }

    /// Drops all packets on a cable but keeps its carrier, like a broken switch.
    ///
    /// # Errors
    /// When there is no such cable.
    pub async fn cut(&self, cable: &Cable) -> Result<()> {
        network::cut(self.topology(), cable).await
    }

    /// Undoes [`Lab::cut`].
    ///
    /// # Errors
    /// When there is no such cable.
    pub async fn heal(&self, cable: &Cable) -> Result<()> {
        network::heal(self.topology(), cable).await
    }

    /// Drops all packets between two members, or some kind of them, like `dev cut`.
    ///
    /// # Errors
    /// When they have no network in common.
    pub fn lose(&self, one: &Member, other: &Member, only: Option<Part>) -> Result<()> {
        cut::cut(self.topology(), &Between::both(one, other), only)
    }

    /// Undoes [`Lab::lose`].
    ///
    /// # Errors
    /// As [`Lab::lose`].
    pub fn pass(&self, one: &Member, other: &Member) -> Result<()> {
        cut::heal(self.topology(), &Between::both(one, other))
    }

    /// Forwards WireGuard's port on a home's router to the first node behind it, or removes the forwarding, like `dev
    /// forward`.
    ///
    /// # Errors
    /// When there is no such home, or no node in it.
    pub fn forward(&self, home: &Member, forwards: bool) -> Result<()> {
        let to = self.topology().behind(home, None)?;
        router::forward(self.topology(), home, WIREGUARD, forwards.then_some(to))
    }

    /// Switches a home's router off. The nodes behind it still reach each other.
    ///
    /// # Errors
    /// When there is no such home.
    pub async fn router_off(&self, home: &Member) -> Result<()> {
        outage::power(self.topology(), home, false).await
    }

    /// Switches a home's router on again, with an empty NAT table.
    ///
    /// # Errors
    /// When there is no such home.
    pub async fn router_on(&self, home: &Member) -> Result<()> {
        outage::power(self.topology(), home, true).await
    }

    /// Cuts the line between a home and its provider, like `dev disconnect`.
    ///
    /// # Errors
    /// When there is no such home.
    pub async fn cut_line(&self, home: &Member) -> Result<()> {
        outage::line(self.topology(), home, false).await
    }

    /// Undoes [`Lab::cut_line`].
    ///
    /// # Errors
    /// When there is no such home.
    pub async fn restore_line(&self, home: &Member) -> Result<()> {
        outage::line(self.topology(), home, true).await
    }

    /// Gives a node another IPv4 address or a home another public one, like `dev renumber`, and returns it.
    ///
    /// # Errors
    /// When the member is neither a node nor a home with a NAT.
    pub async fn renumber(&self, member: &Member) -> Result<IpAddr> {
        outage::renumber(self.topology(), member).await
    }

    /// Unplugs a cable or plugs it in again: the member's device loses or regains its carrier.
    ///
    /// # Errors
    /// When there is no such cable.
    pub async fn set_carrier(&self, cable: &Cable, carrier: bool) -> Result<()> {
        network::set_carrier(self.topology(), cable, carrier).await
    }

    /// The process with a role in a member, dead or alive.
    ///
    /// # Errors
    /// When none was started.
    pub fn process(&self, role: Role, member: &Member) -> Result<Process> {
        let state = self.state()?;
        state.process(role, &member.to_string()).cloned().with_context(|| format!("no {role:?} in {member}"))
    }

    /// Kills a process (SIGKILL), and waits until it is gone.
    ///
    /// # Errors
    /// When none was started, or it does not end.
    pub fn kill(&self, role: Role, member: &Member) -> Result<()> {
        down::kill(self.process(role, member)?.running)
    }

    /// Sends a signal to a process. [`Lab::kill`] also waits for its end.
    ///
    /// # Errors
    /// When none was started.
    pub fn signal(&self, role: Role, member: &Member, signal: Signal) -> Result<()> {
        Ok(self.process(role, member)?.running.signal(signal)?)
    }

    /// Restarts the dead processes, and waits until everything is ready.
    ///
    /// # Errors
    /// As `dev up`.
    pub async fn revive(&self) -> Result<()> {
        up::up(&self.wanted, &CancellationToken::new()).await.map(drop)
    }

    /// Restarts dead API servers but not dead agents, and waits until the API is ready.
    ///
    /// # Errors
    /// When it does not become ready.
    pub async fn revive_server(&self) -> Result<()> {
        let _lock = self.directory.lock()?;
        let mut state = self.state()?;
        for server in self.topology().servers().chain(self.topology().witness()) {
            power::on(&self.directory, &mut state, &server).await?;
        }
        start::start_servers(&self.wanted, &self.directory, &mut state).await
    }

    /// Removes the cluster now.
    ///
    /// # Errors
    /// All failures of the removal.
    pub fn down(self) -> Result<()> {
        down::down(self.topology().name(), &Progress::quiet())
    }

    fn state(&self) -> Result<State> {
        self.directory.load()?.context("the cluster is gone")
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if let Err(error) = down::down(self.topology().name(), &Progress::quiet()) {
            eprintln!("cluster {} was not removed completely: {error:#}", self.topology().name());
        }
    }
}
