//! The BGP route of a VIP. Pure.
//!
//! A node that has died cannot withdraw its route: routers keep it for the hold time, or for the restart time if its agent
//! ended first. So every later decision about a VIP has a lower MULTI_EXIT_DISC, and its routes win at once. All nodes
//! derive that number from the VipAddress, so that those which advertise a VIP together are equal.

use litek8s_bgp::{Attributes, Community};
use litek8s_crds::{BgpAdvertisement, VipAddress};
use serde::{Deserialize, Serialize};

/// How this node advertises one VIP while it holds it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Advertisement {
    pub(crate) network: String,
    /// Whether the successors hold the VIP together with its node.
    pub(crate) is_anycast: bool,
    metric: u32,
    local_preference: Option<u32>,
    communities: Vec<String>,
}

impl Advertisement {
    /// `rank` is this node's place among the successors, or 0 for the VIP's own node.
    pub(crate) fn new(placement: &VipAddress, settings: &BgpAdvertisement, rank: usize) -> Self {
        let is_anycast = settings.is_anycast(placement.spec.egress_enabled);
        // Each of these steps takes a second at least, so the next VipAddress is not behind them.
        let takeovers = if is_anycast { 0 } else { u32::try_from(rank).unwrap_or_default() };
        let steps = [placement.route_epoch(), takeovers];
        Self {
            network: placement.spec.network.clone(),
            is_anycast,
            // Some routers take the highest value for infinity (RFC 4451, section 3.2).
            metric: steps.into_iter().fold(u32::MAX - 1, u32::saturating_sub),
            local_preference: settings.local_preference,
            communities: settings.communities.clone(),
        }
    }

    /// The route that wins over those of this many absent advertisers. That needs no API, and the metric stays when the
    /// controller counts them as lost.
    pub(crate) fn outranking(&self, absent: usize) -> Self {
        let steps = if self.is_anycast { u32::try_from(absent).unwrap_or_default() } else { 0 };
        Self { metric: self.metric.saturating_sub(steps), ..self.clone() }
    }

    pub(crate) fn attributes(&self) -> Attributes {
        Attributes {
            metric: self.metric,
            local_preference: self.local_preference,
            communities: self.communities.iter().filter_map(|text| Community::parse(text)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn metric(from: &str, second: u32, lost: Option<u32>, rank: usize) -> u32 {
        let placement = json!({
            "metadata": {"creationTimestamp": format!("2026-01-01T00:00:{second:02}Z")},
            "spec": {
                "service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "routed", "node": "n1",
                "interface": "eth1", "virtualCIDR": "198.18.0.1/32", "gatewayIP": "203.0.113.254",
                "firewallMark": 1, "routeTable": 20_001, "routingPriority": 20_001,
            },
            "status": {"lostAdvertisers": lost},
        });
        let settings = from_value(json!({"advertiseFrom": from})).unwrap();
        Advertisement::new(&from_value(placement).unwrap(), &settings, rank).metric
    }

    #[test]
    fn a_later_decision_wins_and_nodes_that_advertise_together_are_equal() {
        assert!(metric("Holder", 0, None, 1) < metric("Holder", 0, None, 0), "a takeover");
        assert!(metric("Holder", 9, None, 0) < metric("Holder", 0, None, 3), "a move");
        assert_eq!(metric("ReadyNodes", 0, None, 0), metric("ReadyNodes", 0, None, 2));
        assert!(metric("ReadyNodes", 0, Some(1), 0) < metric("ReadyNodes", 0, None, 2), "a lost node");
    }
}
