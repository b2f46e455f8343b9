//! Which conntrack entries are stale. Pure.
//!
//! Conntrack keeps a flow's translation for as long as its client sends, and UDP has no reset that would end it: a
//! client would go on talking to an endpoint that is gone. Likewise every retransmission of a SYN would go to the dead
//! node that got the first. A TCP or SCTP connection that has been answered is never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use litek8s_kernel::{Connection, Review};

use crate::frontend::{Address, Clients, Frontend};
use crate::inputs::Protocol;

/// The frontends at one moment.
#[derive(Debug)]
pub(crate) struct FlowFilter {
    pub(crate) present: BTreeMap<Address, Arc<Frontend>>,
    /// The addresses whose frontend came, changed or went. Only their flows are judged.
    pub(crate) changed: Arc<ChangedAddresses>,
}

/// Shared with the ruleset, which removes an address that changes again while conntrack is read. A flow to an endpoint
/// that was added meanwhile would look stale.
#[derive(Debug)]
pub(crate) struct ChangedAddresses(Mutex<BTreeSet<Address>>);

impl ChangedAddresses {
    pub(crate) fn new(addresses: BTreeSet<Address>) -> Self {
        Self(Mutex::new(addresses))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeSet<Address>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FlowFilter {
    pub(crate) fn review(&self, flow: &Connection) -> Review {
        let protocol = Protocol::from_number(flow.protocol);
        let movable = protocol.filter(|protocol| *protocol == Protocol::Udp || !flow.answered);
        if movable.is_some_and(|protocol| self.is_stale(protocol, flow)) {
            Review::Delete
        } else {
            Review::Keep
        }
    }

    /// Whether a flow leads where its next packet should not go.
    fn is_stale(&self, protocol: Protocol, flow: &Connection) -> bool {
        let (ip, port) = (flow.destination.ip(), flow.destination.port());
        let exact = Address { ip, protocol, port };
        let of_node = Address::of_node(exact.family(), protocol, port);
        let candidates = [Some(exact), (flow.to_node && !ip.is_loopback()).then_some(of_node)];
        let mut changed = false;
        for address in candidates.into_iter().flatten() {
            changed |= self.changed.lock().contains(&address);
            if let Some(frontend) = self
                .present
                .get(&address)
                .filter(|frontend| frontend.action.is_some() && !frontend.except.contains(&ip))
            {
                let (is_translated, is_remote) = (flow.server != flow.destination, !flow.to_node);
                if is_remote && flow.from_node && frontend.clients != Clients::All {
                    return changed && is_translated;
                }
                // It may be a pod's flow to the machine that has the address.
                if is_remote && !is_translated && flow.answered && frontend.clients.leaves_pods() {
                    return false;
                }
                return changed && !frontend.keeps_flows_to(flow.server);
            }
        }
        changed && flow.server != flow.destination
    }
}
