//! The process that holds the node's watchdog device while fenced pods run, also without an agent.
//!
//! It sends keep-alives unless a pod has outlived its lease. So the machine is reset only if such a pod does not end, its
//! volumes cannot be flushed, or the kernel stalls.

mod device;

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags};
use rustix::net::SocketType;

use super::Resumer;
use crate::cgroup::Cgroup;
use crate::channel::{Channel, is_readable, listen, poll};
use crate::error::{Context, Result, RuntimeError};
use crate::layout::StateDir;
use crate::lease_timer::LeaseTimer;
use crate::protocol::{Reply, WatchdogRequest};
use device::Device;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// A pod with a lease.
struct Watched {
    cgroup: Cgroup,
    cgroup_id: Option<u64>,
    timer: LeaseTimer,
    /// A pidfd of the process that kills the pod and flushes its volumes.
    fence: OwnedFd,
}

impl Watched {
    fn new(cgroups: &Cgroup, request: &WatchdogRequest, fds: Vec<OwnedFd>) -> Result<Self> {
        let [timer, fence] =
            fds.try_into().map_err(|_| RuntimeError::Invalid("expected a timer and a process".to_owned()))?;
        let cgroup = cgroups.at(&request.cgroup);
        Ok(Self { cgroup_id: cgroup.id(), cgroup, timer: LeaseTimer(timer), fence })
    }

    /// Whether it has stopped writing, or is no longer fenced.
    fn is_finished(&self) -> bool {
        is_readable(&self.fence, Duration::ZERO).unwrap_or(false)
            && (self.cgroup.id() != self.cgroup_id
                || self.cgroup.processes().is_empty()
                || self.timer.is_disarmed())
    }
}

/// Serves `agent`'s request and all further ones, until no pod is left.
pub(super) fn run(
    state: &StateDir,
    cgroups: &Cgroup,
    agent: Channel,
    request: &WatchdogRequest,
    fds: Vec<OwnedFd>,
) -> Result<()> {
    let _ = rustix::thread::set_name(c"litek8s-wdog");
    let start = || -> Result<_> {
        rustix::process::setsid().context("start a session")?;
        let (resumer, first, socket) =
            (Resumer::new()?, Watched::new(cgroups, request, fds)?, state.watchdog_socket());
        let listener = listen(&socket, SocketType::SEQPACKET).at("listen at", &socket)?;
        // Last: from here on, an exit resets the machine.
        Ok((resumer, vec![first], listener, Device::open(&request.device, request.timeout)?))
    };
    let (mut resumer, mut pods, listener, mut device) = start().inspect_err(|error| agent.refuse(error))?;
    agent.reply(&Reply::Done);
    drop(agent);
    let mut connections: Vec<Channel> = Vec::new();
    while !pods.is_empty() {
        resumer.resume_after(2 * KEEP_ALIVE_INTERVAL);
        if !pods.iter().any(|pod| pod.timer.has_expired()) {
            device.keep_alive();
        }
        let mut fds = vec![PollFd::new(&listener, PollFlags::IN)];
        fds.extend(connections.iter().map(|channel| PollFd::new(channel, PollFlags::IN)));
        let _ = poll(&mut fds, Some(KEEP_ALIVE_INTERVAL));
        connections.extend(std::iter::from_fn(|| Channel::accept(&listener).ok()));
        connections.retain(|channel| !answer(channel, cgroups, &mut pods));
        pods.retain(|pod| !pod.is_finished());
    }
    // Before the socket closes, by which the agent knows that the device is free.
    device.disarm();
    Ok(())
}

/// Returns whether the connection has served its purpose.
fn answer(agent: &Channel, cgroups: &Cgroup, pods: &mut Vec<Watched>) -> bool {
    match agent.receive() {
        Ok(Some((request, fds))) => match Watched::new(cgroups, &request, fds) {
            Ok(pod) => {
                // Each new agent asks again.
                pods.retain(|known| known.cgroup_id != pod.cgroup_id);
                pods.push(pod);
                agent.reply(&Reply::Done);
            }
            Err(error) => agent.refuse(&error),
        },
        Ok(None) => {}
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
        Err(error) => agent.refuse(&error),
    }
    true
}
