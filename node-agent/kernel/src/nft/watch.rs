//! Tells from the kernel's notifications that another program changed one of our tables, or its own.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use netlink_sys::{Socket, SocketAddr};
use socket2::{SockFilter, SockRef};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::constants::{INET, SUBSYSTEM, message};
use crate::wire::{Received, messages};
use crate::{KernelError, Netns};

/// `NFNLGRP_NFTABLES` as a bit.
pub(crate) const NFTABLES_GROUP: u32 = 1 << 6;
/// How long after the first notification a change is reported. A firewall's reload is several transactions, and two
/// programs that undo each other's changes must not spin.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// How often the table is reported as changed while notifications cannot be awaited.
const FALLBACK_INTERVAL: Duration = Duration::from_secs(1);
/// The most datagrams that one look reads. More count as lost, so that an endless flood ends the look.
const MAX_DATAGRAMS: usize = 4096;

/// Whether a notification is about the table with this name, or about something in it.
pub(crate) fn concerns(message: &Received<'_>, table: &str) -> bool {
    concerns_in(message, INET, table)
}

fn concerns_in(message: &Received<'_>, family: u8, table: &str) -> bool {
    message.kind >> 8 == SUBSYSTEM
        && message.family() == Some(family)
        && message.attributes().string(1) == Some(table)
}

/// Which notifications count.
#[derive(Debug)]
pub(super) enum Scope {
    /// Those about the table with this family and name.
    Table(u8, String),
    /// Those about tables, chains and rules, except in the tables whose names this selects.
    Except(fn(&str) -> bool),
}

impl Scope {
    fn includes(&self, received: &Received<'_>) -> bool {
        match self {
            Self::Table(family, table) => concerns_in(received, *family, table),
            Self::Except(is_own) => {
                received.kind >> 8 == SUBSYSTEM
                    && received.kind & 0xff <= message::DELETE_RULE
                    && !received.attributes().string(1).is_some_and(*is_own)
            }
        }
    }
}

/// The notifications about one table, shared by its writer and its watches.
#[derive(Debug)]
pub(super) struct Events {
    scope: Scope,
    socket: Socket,
    count: Mutex<Count>,
    /// Wakes a watch when the writer took a notification from the socket.
    taken: Notify,
}

/// Notifications about the table, where an overflow of the socket counts as one.
#[derive(Debug, Default)]
struct Count {
    received: u64,
    /// How many of them were reported, or came before a sync.
    handled: u64,
}

impl Events {
    /// Subscribes in the calling thread's namespace, to all transactions but those of the socket with `own_port`.
    pub(super) fn subscribe(scope: Scope, own_port: u32) -> io::Result<Self> {
        let socket = Socket::new(libc::NETLINK_NETFILTER)?;
        // Our own notifications are dropped before they are queued, since a large transaction would overflow the
        // queue. A datagram belongs to one transaction. BPF loads `nlmsg_pid` as if it were in network byte order.
        let filter = [
            SockFilter::new(0x20, 0, 0, 12),                     // ld [12]
            SockFilter::new(0x15, 0, 1, u32::from_be(own_port)), // jeq #own_port
            SockFilter::new(0x06, 0, 0, 0),                      // ret #0
            SockFilter::new(0x06, 0, 0, u32::MAX),               // ret #-1
        ];
        SockRef::from(&socket).attach_filter(&filter)?;
        socket.bind(&SocketAddr::new(0, NFTABLES_GROUP))?;
        Ok(Self { scope, socket, count: Mutex::default(), taken: Notify::new() })
    }

    /// A number that grows whenever another program may have changed the table.
    pub(super) fn revision(&self) -> u64 {
        self.receive().received
    }

    /// Records that the table is being repaired as it was at `revision`.
    pub(super) fn handle(&self, revision: u64) {
        let mut count = self.count.lock().unwrap_or_else(PoisonError::into_inner);
        count.handled = count.handled.max(revision);
    }

    /// Empties the socket's queue.
    fn receive(&self) -> MutexGuard<'_, Count> {
        let mut count = self.count.lock().unwrap_or_else(PoisonError::into_inner);
        // The kernel fills a datagram up to `NLMSG_GOODSIZE`, which is at most 8 KiB.
        let mut datagram = vec![0; 8 << 10];
        let mut changed = false;
        let emptied = (0..MAX_DATAGRAMS).any(|_| {
            match self.socket.recv(&mut datagram, libc::MSG_DONTWAIT) {
                Ok(length) => {
                    changed =
                        changed || messages(&datagram[..length]).any(|message| self.scope.includes(&message))
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                // `ENOBUFS`: notifications were lost.
                Err(_) => changed = true,
            }
            false
        });
        if changed || !emptied {
            count.received += 1;
            self.taken.notify_one();
        }
        count
    }
}

/// Waits for other programs' changes to the table of a [`TableWriter`](crate::TableWriter).
#[derive(Debug)]
pub struct TableWatch {
    events: Arc<Events>,
    /// A duplicate of the socket, registered with tokio at the first wait.
    readable: Option<AsyncFd<OwnedFd>>,
    /// When the change that was noticed is to be reported.
    due: Option<Instant>,
}

impl TableWatch {
    pub(super) fn new(events: Arc<Events>) -> Self {
        Self { events, readable: None, due: None }
    }

    /// Watches the chains and rules of all tables but those whose names `is_own` selects.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn of_others(namespace: &Netns, is_own: fn(&str) -> bool) -> Result<Self, KernelError> {
        // No program's socket has the port 0.
        let events = namespace.run(|| Events::subscribe(Scope::Except(is_own), 0))?;
        Ok(Self::new(Arc::new(events.map_err(KernelError::Socket)?)))
    }

    /// Returns when another program has changed the table, or may have, since the last return and the last sync. Any
    /// number of changes in a row, and lost notifications, give one return. It is cancel safe.
    pub async fn changed(&mut self) {
        loop {
            if let Some(due) = self.due {
                tokio::time::sleep_until(due).await;
            }
            let waited = self.due.take().is_some();
            {
                let mut count = self.events.receive();
                if count.received > count.handled {
                    if waited {
                        count.handled = count.received;
                        return;
                    }
                    self.due = Some(Instant::now() + DEBOUNCE);
                    continue;
                }
            }
            if let Err(error) = self.notified().await {
                tracing::warn!(%error, scope = ?self.events.scope, "failed to wait for nftables notifications, polling");
                self.events.receive().received += 1;
                self.due = Some(Instant::now() + FALLBACK_INTERVAL);
            }
        }
    }

    /// Waits until there may be a new notification.
    async fn notified(&mut self) -> io::Result<()> {
        let readable = match &self.readable {
            Some(readable) => readable,
            None => {
                let duplicate = self.events.socket.as_fd().try_clone_to_owned()?;
                self.readable.insert(register_readable(duplicate)?)
            }
        };
        tokio::select! {
            ready = readable.readable() => ready?.clear_ready(),
            () = self.events.taken.notified() => {}
        }
        Ok(())
    }
}

/// Lets the tokio runtime wait until a socket can be read. It is not woken when the socket can be written.
///
/// # Errors
/// When the runtime cannot watch the descriptor.
#[allow(unsafe_code, reason = "tokio cannot know that an `OwnedFd` keeps its descriptor open")]
pub fn register_readable(socket: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the descriptor is owned, and stays open and the same until the `AsyncFd` is dropped.
    unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }.map_err(Into::into)
}
