//! The links to one other member: which of them is used, and whether a better one is worth dialling. It opens none.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use litek8s_raft::Peer;
use tokio::sync::{Mutex, Notify, watch};
use tokio_util::sync::CancellationToken;

use super::link::Link;
use super::message::Path;

/// An open link.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) link: Link,
    pub(super) path: Path,
    /// The address that this member dialled, unless the other one dialled or a third forwards.
    pub(super) dialled: Option<String>,
    /// False if a member of another cluster answered. The link then stands for its address only.
    pub(super) two_way: bool,
    /// Higher for newer links.
    pub(super) serial: u64,
}

/// Each end dials one link at a time, which replaces its last.
#[derive(Default)]
pub(super) struct State {
    pub(super) name: String,
    pub(super) address: String,
    /// Where it answered when another member was dialled.
    pub(super) found: Option<String>,
    is_member: bool,
    outbound: Option<Entry>,
    inbound: Option<Entry>,
    /// The number of failed attempts, and the reason for the last.
    failures: (u64, String),
}

impl State {
    /// The newest link, even on a worse path: whoever dialled it had lost the other. Of two direct ones each end uses
    /// its own, so that its heartbeats never wait behind its answers.
    pub(super) fn current(&self) -> Option<&Entry> {
        match (&self.outbound, &self.inbound) {
            (Some(own), Some(other)) => {
                let both_direct = own.path == Path::Direct && other.path == Path::Direct;
                Some(if own.two_way && (both_direct || own.serial > other.serial) { own } else { other })
            }
            (own, other) => own.as_ref().or(other.as_ref()),
        }
    }

    /// Whether a new link on `path` would be an improvement.
    pub(super) fn wants(&self, path: Path) -> bool {
        self.current().is_none_or(|current| match path {
            Path::Direct => current.path != Path::Direct || self.outbound.is_none(),
            Path::Mesh => current.path > Path::Mesh,
            Path::Via(_) => false,
        })
    }
}

/// Another member, or a server that joins or was removed.
pub(super) struct Remote {
    pub(super) id: u64,
    pub(super) state: watch::Sender<State>,
    /// The connection for long calls, with the serial of the link whose path it took.
    pub(super) long: Mutex<Option<(u64, Link)>>,
    /// How long one round trip may take, as the replica has measured it.
    pub(super) round_trip_timeout: std::sync::Mutex<Duration>,
    /// Wakes the task that dials.
    pub(super) changed: Notify,
    /// Ends that task.
    pub(super) stop: CancellationToken,
}

/// Removes a link when it is dropped.
pub(super) struct Registration {
    remote: Arc<Remote>,
    serial: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.remote.remove(self.serial);
    }
}

impl Remote {
    pub(super) fn new(id: u64, stop: CancellationToken) -> Self {
        Self {
            id,
            state: watch::Sender::default(),
            long: Mutex::default(),
            round_trip_timeout: std::sync::Mutex::default(),
            changed: Notify::new(),
            stop,
        }
    }

    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }

    fn update(&self, change: impl FnOnce(&mut State) -> bool) {
        if self.state.send_if_modified(change) {
            self.wake();
        }
    }

    pub(super) fn describe(&self, peer: &Peer) {
        self.update(|state| {
            state.name.clone_from(&peer.name);
            let moved = state.address != peer.address;
            if moved {
                let former = std::mem::replace(&mut state.address, peer.address.clone());
                state.outbound.take_if(|entry| !entry.two_way || entry.dialled == Some(former));
            }
            moved
        });
    }

    pub(super) fn found_at(&self, address: &str) {
        self.update(|state| state.found.replace(address.to_owned()).as_deref() != Some(address));
    }

    pub(super) fn is_member(&self) -> bool {
        self.state.borrow().is_member
    }

    pub(super) fn set_member(&self, is_member: bool) {
        self.update(|state| std::mem::replace(&mut state.is_member, is_member) != is_member);
    }

    /// Stops dialling a server that is no member. Returns whether it can be forgotten, which is when no link and no
    /// caller refers to it, but only the table and the task that dials.
    pub(super) fn retire(self: &Arc<Self>) -> bool {
        self.set_member(false);
        let is_unused = Arc::strong_count(self) <= 2;
        if is_unused {
            self.stop.cancel();
        }
        is_unused
    }

    pub(super) fn current(&self) -> Option<Entry> {
        self.state.borrow().current().cloned()
    }

    /// The link in use. Without one it waits for an attempt to dial.
    pub(super) async fn connected(&self) -> io::Result<Entry> {
        if let Some(current) = self.current() {
            return Ok(current);
        }
        let mut states = self.state.subscribe();
        let failures = states.borrow().failures.0;
        self.wake();
        let attempted = async {
            drop(states.wait_for(|state| state.current().is_some() || state.failures.0 > failures).await)
        };
        self.stop.run_until_cancelled(attempted).await;
        self.current().ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotConnected, self.state.borrow().failures.1.clone())
        })
    }

    /// Whether it reaches this member's address; `None` without a link.
    pub(super) fn dials_us(&self) -> Option<bool> {
        let state = self.state.borrow();
        Some(
            !state.current()?.two_way
                || state.inbound.as_ref().is_some_and(|entry| entry.path == Path::Direct),
        )
    }

    /// The address at which this member's own link reached it.
    pub(super) fn dialled(&self) -> Option<String> {
        self.state.borrow().outbound.as_ref()?.dialled.clone()
    }

    /// Adds a link, and closes those on worse paths.
    pub(super) fn insert(self: &Arc<Self>, entry: Entry, is_outbound: bool) -> Registration {
        let registration = Registration { remote: self.clone(), serial: entry.serial };
        self.update(|state| {
            let State { outbound, inbound, .. } = state;
            let (slot, other) = if is_outbound { (outbound, inbound) } else { (inbound, outbound) };
            other.take_if(|other| entry.two_way && other.path > entry.path);
            *slot = Some(entry);
            true
        });
        registration
    }

    pub(super) fn remove(&self, serial: u64) {
        self.update(|state| {
            let slots = [&mut state.outbound, &mut state.inbound];
            slots.into_iter().any(|slot| slot.take_if(|entry| entry.serial == serial).is_some())
        });
    }

    /// Fails the calls that wait for a link.
    pub(super) fn fail(&self, error: &io::Error) {
        self.state.send_modify(|state| state.failures = (state.failures.0 + 1, error.to_string()));
    }
}
