//! The owner's end of the two tasks that report and forward connections.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_kernel::{BroadcastSocket, FrameForwarder, Netns};
use litek8s_protocol::reachability::Reachability;
use tokio::sync::{mpsc, watch};

use super::forwarder::{self, Held};
use super::reporter::{self, Draining};
use super::{ForwardingTables, Handovers, Release, TABLE, report};
use crate::probe_results::send_if_changed;

/// The capacity of the channel from the tasks.
const NOTICES: usize = 256;

/// What the tasks report to the owner.
#[derive(Debug)]
pub(crate) enum Notice {
    Released(Release),
    /// No connection is left of the VIP that this node released at that time.
    Drained(IpAddr, SystemTime),
}

/// The channels to and from the tasks.
pub(crate) struct HandoverTasks {
    pub(crate) notices: mpsc::Receiver<Notice>,
    /// Whether an earlier agent has left a table that forwards connections.
    pub(crate) was_forwarding: bool,
    socket: Arc<BroadcastSocket>,
    held: watch::Sender<Held>,
    draining: watch::Sender<Draining>,
}

impl HandoverTasks {
    /// Also returns the tasks.
    pub(crate) fn open(
        namespace: &Netns,
        view: watch::Receiver<Reachability>,
    ) -> anyhow::Result<(Self, [BoxFuture<'static, ()>; 2])> {
        let socket = Arc::new(BroadcastSocket::open(namespace, report::ETHER_TYPE)?);
        let was_forwarding = FrameForwarder::open(namespace, TABLE)?.exists().unwrap_or(false);
        let tables = ForwardingTables::open(namespace)?;
        let (notify, notices) = mpsc::channel(NOTICES);
        let (held, draining) = (watch::Sender::default(), watch::Sender::default());
        let tasks = [
            forwarder::run(socket.clone(), tables, held.subscribe(), view, notify.clone()).boxed(),
            reporter::run(socket.clone(), draining.subscribe(), notify).boxed(),
        ];
        Ok((Self { notices, was_forwarding, socket, held, draining }, tasks))
    }

    /// Gives the tasks the VIPs to forward and to report on.
    pub(crate) fn publish(&self, handovers: &Handovers) {
        send_if_changed(&self.held, handovers.held.clone());
        send_if_changed(&self.draining, handovers.draining.clone());
    }

    /// Tells the holders that the draining connections end, because this machine is shutting down.
    pub(crate) fn abandon_drains(&self) {
        reporter::report_lost(&self.socket, &self.draining.borrow());
    }
}
