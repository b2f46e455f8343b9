//! Which nodes have the tunnel. Pure.
//!
//! If a Node does not show that its agent has the tunnel, its report holds for one boot. It may run its pods already when
//! it gets the new boot ID, and renews its report a moment later. No client may lose its address in between.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::topology::{Nodes, TunnelState};

/// How long a report outlasts its boot. After that the node is taken to have no tunnel.
pub(super) const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);

/// By node: the machine's addresses, and when they expire.
#[derive(Debug, Default)]
pub(super) struct Reports(BTreeMap<String, (Vec<IpAddr>, Option<Instant>)>);

impl Reports {
    /// Returns whether a node has lost its tunnel.
    pub(super) fn update(&mut self, nodes: &Nodes, now: Instant) -> bool {
        let before = std::mem::take(&mut self.0);
        for (name, node) in nodes.iter() {
            let report = match &node.tunnel {
                Some(TunnelState::Ready(addresses)) => Some((addresses.clone(), None)),
                Some(TunnelState::Outdated) => before.get(name).cloned().and_then(|(addresses, expiry)| {
                    let expiry = expiry.unwrap_or(now + RENEWAL_TIMEOUT);
                    (now < expiry).then_some((addresses, Some(expiry)))
                }),
                None => None,
            };
            self.0.extend(report.map(|report| (name.clone(), report)));
        }
        before.keys().any(|name| !self.0.contains_key(name))
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.0.values().filter_map(|(_, expiry)| *expiry).min()
    }

    /// `None` for a node without the tunnel.
    pub(super) fn addresses(&self, node: &str) -> Option<&[IpAddr]> {
        self.0.get(node).map(|(addresses, _)| addresses.as_slice())
    }
}
