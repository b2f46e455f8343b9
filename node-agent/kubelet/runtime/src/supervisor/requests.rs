//! The supervisor's side of the protocol: starts what a request asks for, and answers when that is done.

use std::io;
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::process::Pid;

use super::fence::Fence;
use super::launch::Launch;
use super::pod::{Pending, Purpose, Supervisor, kill_command};
use crate::channel::Channel;
use crate::error::{Context, Result, RuntimeError};
use crate::logs::LogWriter;
use crate::protocol::{MAX_CONTAINERS, Reply, Request, Start};
use crate::{ContainerId, Signal};

/// A connection from the agent.
pub(super) struct Client {
    pub(super) channel: Channel,
    pub(super) role: Role,
}

/// What a connection is open for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Its request is still to come.
    New,
    /// It has the snapshot of this generation.
    Watch(u64),
    /// It waits until no container is starting.
    Settle,
    /// It waits for the end of this container.
    Remove(ContainerId),
    /// It waits for the end of this command.
    Exec(Pid),
    /// Its end closes this container's standard input.
    Stdin(ContainerId),
}

/// What becomes of a connection after its request.
enum Next {
    Close,
    Wait(Role),
    Launch(Launch, Box<Purpose>),
}

impl Client {
    pub(super) fn interest(&self, generation: u64) -> PollFd<'_> {
        let behind = matches!(self.role, Role::Watch(sent) if sent < generation);
        PollFd::new(&self.channel, if behind { PollFlags::IN | PollFlags::OUT } else { PollFlags::IN })
    }
}

impl Supervisor {
    /// Takes new requests in their order, and then sends the answers that are due.
    pub(super) fn serve_clients(&mut self) {
        for client in std::mem::take(&mut self.clients) {
            match client.channel.receive() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.clients.push(client),
                Ok(Some((request, _))) if client.role == Role::New => self.accept(client.channel, request),
                Err(error) if client.role == Role::New => client.channel.refuse(&error),
                Ok(_) | Err(_) => self.disconnected(client.role),
            }
        }
        for mut client in std::mem::take(&mut self.clients) {
            if !self.complete(&mut client) {
                self.clients.push(client);
            }
        }
    }

    fn accept(&mut self, channel: Channel, request: Request) {
        match self.begin(&channel, request) {
            Ok(Next::Close) => {}
            Ok(Next::Wait(role)) => self.clients.push(Client { channel, role }),
            Ok(Next::Launch(launch, purpose)) => {
                self.launches.push(Pending { launch, channel, purpose: *purpose })
            }
            Err(RuntimeError::NotRunning(_)) => channel.reply(&Reply::NotRunning),
            Err(error) => channel.refuse(&error),
        }
    }

    fn begin(&mut self, channel: &Channel, request: Request) -> Result<Next> {
        Ok(match request {
            Request::Watch => Next::Wait(Role::Watch(0)),
            Request::Settle => Next::Wait(Role::Settle),
            Request::Start(start) => self.start(start)?,
            Request::Signal { id, signal } => {
                self.signal(&id, signal)?;
                channel.reply(&Reply::Done);
                Next::Close
            }
            Request::Remove { id } => {
                self.signal(&id, Signal::KILL)?;
                Next::Wait(Role::Remove(id))
            }
            Request::Exec { id, name, tty } => {
                if !self.is_running(&id) {
                    return Err(RuntimeError::NotRunning(id));
                }
                let launch = Launch::exec(&self.setup, &self.sealed, &id, &name, tty)
                    .at("run", &self.setup.oci_runtime)?;
                Next::Launch(launch, Box::new(Purpose::Exec { terminal: tty }))
            }
            Request::Attach { id, stdin } => {
                let container =
                    self.containers.get_mut(&id).filter(|container| container.running().is_some());
                let container = container.ok_or_else(|| RuntimeError::NotRunning(id.clone()))?;
                if container.attach(channel, stdin).context("attach")? {
                    Next::Wait(Role::Stdin(id))
                } else {
                    Next::Close
                }
            }
            Request::Socket { ipv6 } => {
                let family = if ipv6 { AddressFamily::INET6 } else { AddressFamily::INET };
                let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
                let socket = rustix::net::socket_with(family, SocketType::STREAM, flags, None)
                    .context("open a socket")?;
                channel.send(&Reply::Done, &[socket.as_fd()]).context("send a socket")?;
                Next::Close
            }
            Request::Lease { until, volumes } => {
                let fence =
                    self.fence.take().map_or_else(|| Fence::start(&self.cgroup, until, &volumes), Ok)?;
                self.generation += 1;
                channel.send(&Reply::Done, &self.fence.insert(fence).fds()).context("send the lease")?;
                Next::Close
            }
            Request::RemoveLease => {
                self.fence.take().map_or(Ok(()), Fence::remove)?;
                self.generation += 1;
                channel.reply(&Reply::Status(self.snapshot()));
                Next::Close
            }
        })
    }

    fn start(&mut self, start: Start) -> Result<Next> {
        if self.containers.contains_key(&start.id) || self.starting().any(|id| *id == start.id) {
            return Ok(Next::Wait(Role::Settle));
        }
        if self.stopping {
            return Err(RuntimeError::Invalid("the pod's supervisor is stopping".to_owned()));
        }
        if self.containers.len() + self.starting().count() >= MAX_CONTAINERS {
            return Err(RuntimeError::Invalid(format!("a pod has at most {MAX_CONTAINERS} containers")));
        }
        let log = LogWriter::open(&start.log_path, self.setup.rotation).at("open", &start.log_path)?;
        self.shm.attach(&self.setup)?;
        let launch = Launch::run(&self.setup, &self.sealed, &start.id, start.tty)
            .at("run", &self.setup.oci_runtime)?;
        Ok(Next::Launch(launch, Box::new(Purpose::Container(start, log))))
    }

    fn signal(&self, id: &ContainerId, signal: Signal) -> Result<()> {
        self.containers
            .get(id)
            .map_or(Ok(()), |container| container.signal(&self.setup, signal))
            .context("send a signal")
    }

    fn is_running(&self, id: &ContainerId) -> bool {
        self.containers.get(id).is_some_and(|container| container.running().is_some())
    }

    pub(super) fn starting(&self) -> impl Iterator<Item = &ContainerId> {
        self.launches.iter().filter_map(|pending| match &pending.purpose {
            Purpose::Container(start, _) => Some(&start.id),
            Purpose::Exec { .. } => None,
        })
    }

    /// Sends what is due, and returns whether the connection has served its purpose.
    fn complete(&mut self, client: &mut Client) -> bool {
        match &mut client.role {
            Role::Watch(sent) => {
                // A watcher that does not read misses states in between, never the last one.
                if *sent < self.generation
                    && client.channel.send(&Reply::Status(self.snapshot()), &[]).is_ok()
                {
                    *sent = self.generation;
                }
                return false;
            }
            Role::Settle if self.starting().next().is_none() => {}
            Role::Remove(id) if !self.is_running(id) => {
                self.containers.remove(id);
                self.generation += 1;
            }
            Role::New | Role::Settle | Role::Remove(_) | Role::Exec(_) | Role::Stdin(_) => return false,
        }
        client.channel.reply(&Reply::Status(self.snapshot()));
        true
    }

    fn disconnected(&mut self, role: Role) {
        match role {
            Role::Exec(pid) => kill_command(pid),
            Role::Stdin(id) => {
                if let Some(container) = self.containers.get_mut(&id) {
                    container.close_stdin();
                }
            }
            Role::New | Role::Watch(_) | Role::Settle | Role::Remove(_) => {}
        }
    }
}
