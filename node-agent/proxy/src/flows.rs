//! Which UDP flows are stale. Pure.
//!
//! Conntrack keeps a flow's translation for as long as its client sends, and UDP has no reset that would end it: a
//! client would go on talking to an endpoint that is gone. TCP and SCTP connections are never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_kernel::UdpFlow;

use crate::frontend::{Address, Frontend};
use crate::inputs::Protocol;

/// The UDP frontends at one moment.
#[derive(Debug)]
pub(crate) struct UdpFrontends {
    pub(crate) present: BTreeMap<Address, Arc<Frontend>>,
    /// The addresses whose frontend came, changed or went. Only their flows are judged.
    pub(crate) changed: BTreeSet<Address>,
}

impl UdpFrontends {
    /// Whether a flow leads where its next packet should not go.
    pub(crate) fn is_stale(&self, flow: &UdpFlow) -> bool {
        let (ip, port) = (flow.destination.ip(), flow.destination.port());
        let exact = Address { ip, protocol: Protocol::Udp, port };
        let of_node = Address::of_node(exact.family(), Protocol::Udp, port);
        let candidates = [Some(exact), (flow.is_local && !ip.is_loopback()).then_some(of_node)];
        let mut changed = false;
        for address in candidates.into_iter().flatten() {
            changed |= self.changed.contains(&address);
            if let Some(frontend) = self.present.get(&address).filter(|frontend| frontend.action.is_some()) {
                return changed && frontend.serving.binary_search(&flow.replier).is_err();
            }
        }
        changed && flow.replier != flow.destination
    }
}
