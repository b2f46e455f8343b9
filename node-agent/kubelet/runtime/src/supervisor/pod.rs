//! The supervisor of one pod: a loop around `poll` that reaps every child, copies output and answers the agent. It never
//! waits for the agent or for the OCI runtime.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Instant;

use nix::sys::signalfd::SignalFd;
use rustix::event::{PollFd, PollFlags};
use rustix::net::SocketType;
use rustix::process::{Pid, Signal, getpgid, getpid, kill_process, kill_process_group};

use super::container::Container;
use super::fence::Fence;
use super::launch::Launch;
use super::mounts::{Shm, detach_rootfs};
use super::requests::{Client, Role};
use super::sealed::SealedRuntime;
use super::user_namespace::UserNamespace;
use super::{namespaces, pause, reap, signals, stop_requested};
use crate::ContainerId;
use crate::cgroup::Cgroup;
use crate::channel::{Channel, listen, poll};
use crate::error::{Context, Result};
use crate::logs::LogWriter;
use crate::protocol::{Reply, Setup, Snapshot, Start};

pub(super) struct Supervisor {
    pub(super) setup: Setup,
    pub(super) sealed: SealedRuntime,
    pub(super) cgroup: Cgroup,
    pub(super) fence: Option<Fence>,
    pause: Option<Pid>,
    _user_namespace: Option<UserNamespace>,
    pub(super) shm: Shm,
    listener: OwnedFd,
    signals: SignalFd,
    pub(super) clients: Vec<Client>,
    pub(super) launches: Vec<Pending>,
    pub(super) containers: BTreeMap<ContainerId, Container>,
    /// The exit codes of unknown children while a launch is pending: a process can end before its id is known.
    early_exits: Vec<(Pid, i32)>,
    /// Counts the changes of `snapshot`.
    pub(super) generation: u64,
    pub(super) stopping: bool,
}

/// A launch, and the client that waits for it.
pub(super) struct Pending {
    pub(super) launch: Launch,
    pub(super) channel: Channel,
    pub(super) purpose: Purpose,
}

pub(super) enum Purpose {
    Container(Start, LogWriter),
    Exec { terminal: bool },
}

/// Creates the sandbox, tells the agent on `channel`, and supervises it until it is killed or has stopped.
pub(super) fn run(channel: Channel, setup: Setup, sealed: SealedRuntime, cgroups: &Cgroup) -> Result<()> {
    let mut supervisor =
        Supervisor::new(setup, sealed, cgroups).inspect_err(|error| channel.refuse(error))?;
    // The successor of an agent that died just now may have taken this sandbox for dead.
    channel.send(&Reply::Done, &[]).context("answer the agent")?;
    drop(channel);
    while !supervisor.has_stopped() {
        supervisor.step()?;
    }
    Ok(())
}

impl Supervisor {
    fn new(setup: Setup, sealed: SealedRuntime, cgroups: &Cgroup) -> Result<Self> {
        rustix::process::setsid().context("start a session")?;
        rustix::process::set_child_subreaper(Some(getpid())).context("become a subreaper")?;
        let _ = rustix::thread::set_name(&CString::new(format!("pod-{}", setup.dir.uid)).unwrap_or_default());
        let (signals, cgroup, socket) = (signals()?, cgroups.at(&setup.cgroup), setup.dir.socket());
        let user_namespace = namespaces::enter(&setup)?;
        let pause = setup.spec.share_pid.then(|| pause::start(&setup, &cgroup)).transpose()?;
        Ok(Self {
            listener: listen(&socket, SocketType::SEQPACKET).at("listen at", &socket)?,
            setup,
            sealed,
            cgroup,
            fence: None,
            pause,
            _user_namespace: user_namespace,
            shm: Shm::default(),
            signals,
            clients: Vec::new(),
            launches: Vec::new(),
            containers: BTreeMap::new(),
            early_exits: Vec::new(),
            generation: 1,
            stopping: false,
        })
    }

    fn has_stopped(&self) -> bool {
        self.stopping
            && self.launches.is_empty()
            && self.containers.values().all(|container| container.running().is_none())
    }

    /// Waits for events, and handles them.
    fn step(&mut self) -> Result<()> {
        let mut fds =
            vec![PollFd::new(&self.signals, PollFlags::IN), PollFd::new(&self.listener, PollFlags::IN)];
        fds.extend(self.clients.iter().map(|client| client.interest(self.generation)));
        fds.extend(
            self.fence.iter().flat_map(Fence::fds).map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)),
        );
        let control = fds.len();
        fds.extend(self.containers.values().flat_map(Container::interests));
        let launches = self.launches.iter().filter_map(|pending| pending.launch.deadline);
        let deadline = self.containers.values().filter_map(Container::deadline).chain(launches).min();
        poll(&mut fds, deadline.map(|at| at.saturating_duration_since(Instant::now()))).context("poll")?;
        let only_output = fds[..control].iter().all(|fd| fd.revents().is_empty());
        if !only_output && self.fence.as_ref().is_some_and(Fence::is_due) {
            self.cgroup.kill();
            // This process, and the OCI runtime if it is starting a container.
            return kill_process_group(getpid(), Signal::KILL).context("end the supervisor");
        }

        self.containers.values_mut().for_each(|container| container.pump(&self.setup));
        for Pending { launch, .. } in &mut self.launches {
            if launch.deadline.take_if(|at| *at <= Instant::now()).is_some() {
                let _ = kill_process(launch.pid, Signal::KILL);
            }
        }
        if only_output {
            return Ok(());
        }
        self.stopping |= stop_requested(&self.signals);
        // Every child, always: the first process of a PID namespace cannot end while an exec'ed one is a zombie.
        while let Ok(Some((pid, code))) = reap() {
            self.exited(pid, code);
        }
        if self.stopping {
            self.containers.values_mut().for_each(|container| container.stop(&self.setup));
        }
        while let Ok(channel) = Channel::accept(&self.listener) {
            self.clients.push(Client { channel, role: Role::New });
        }
        self.serve_clients();
        // A new sandbox keeps it for its first container.
        if !self.containers.is_empty() && self.starting().next().is_none() {
            self.shm.detach(&self.setup);
        }
        Ok(())
    }

    fn exited(&mut self, pid: Pid, code: i32) {
        if let Some(at) = self.launches.iter().position(|pending| pending.launch.pid == pid) {
            let mut pending = self.launches.remove(at);
            match pending.launch.proceed(&self.setup, code).at("run", &self.setup.oci_runtime) {
                Ok(true) => self.launches.push(pending),
                Ok(false) => self.launched(pending, code),
                Err(error) => pending.channel.refuse(&error),
            }
            for (pid, code) in std::mem::take(&mut self.early_exits) {
                self.exited(pid, code);
            }
        } else if let Some(container) =
            self.containers.values_mut().find(|container| container.running() == Some(pid))
        {
            container.exited(&self.setup, &self.cgroup, code);
            self.generation += 1;
        } else if let Some(at) = self.clients.iter().position(|client| client.role == Role::Exec(pid)) {
            self.clients.remove(at).channel.reply(&Reply::Exited { code });
        } else if self.pause == Some(pid) {
            // Its PID namespace takes no new process, so the sandbox is of no more use.
            (self.pause, self.stopping) = (None, true);
        } else if !self.launches.is_empty() {
            self.early_exits.push((pid, code));
        }
    }

    fn launched(&mut self, Pending { launch, channel, purpose }: Pending, code: i32) {
        match (launch.finish(code), purpose) {
            (Err(message), _) => channel.refuse(&message),
            (Ok(process), Purpose::Container(start, log)) => {
                let id = start.id.clone();
                self.containers.insert(id.clone(), Container::new(&self.setup, start, process, log));
                self.generation += 1;
                channel.reply(&Reply::Status(self.snapshot()));
                detach_rootfs(&self.setup, &id);
            }
            (Ok(process), Purpose::Exec { terminal }) => {
                let present = process.stdio.each_ref().map(Option::is_some);
                let fds: Vec<_> = process.stdio.iter().flatten().map(AsFd::as_fd).collect();
                // A client that is gone is noticed like one that leaves later.
                let _ = channel.send(&Reply::Streams { present, terminal, stdin_once: !terminal }, &fds);
                self.clients.push(Client { channel, role: Role::Exec(process.pid) });
            }
        }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot {
            generation: self.generation,
            has_lease: self.fence.is_some(),
            pause_pid: self.pause.map(Pid::as_raw_pid),
            containers: self
                .containers
                .iter()
                .map(|(id, container)| (id.clone(), container.record))
                .collect(),
        }
    }
}

/// Kills a command with its children. The OCI runtime has put it in a new process group, which crun's does not lead.
pub(super) fn kill_command(pid: Pid) {
    if let Some(group) = getpgid(Some(pid)).ok().filter(|group| *group != getpid()) {
        let _ = kill_process_group(group, Signal::KILL);
    }
    let _ = kill_process(pid, Signal::KILL);
}
