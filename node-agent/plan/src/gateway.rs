//! Gateways as inputs of a plan: destinations that are reached through pods, or not at all.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A VipGateway with its pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateway {
    /// Its name.
    pub name: String,
    /// The destination network; host bits are ignored.
    pub destination: IpNet,
    /// The route table, the same on every node.
    pub table: u32,
    /// The priority of the rule that leads to the table.
    pub priority: u32,
    /// The pods that lead to the destination, from the gateway's VipRoutes.
    pub pods: Vec<GatewayPod>,
}

/// A pod that routes packets for a gateway.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GatewayPod {
    /// `namespace/name`.
    pub name: String,
    /// Its address.
    pub address: IpAddr,
    /// Whether it runs on this node.
    pub local: bool,
}

/// The next hop towards a gateway pod: the pod itself if it is on-link, otherwise the router in the kernel's route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextHop {
    /// The next hop's address.
    pub gateway: IpAddr,
    /// The interface to it.
    pub interface: String,
    /// The source address that the kernel would use.
    pub source: IpAddr,
}

/// Why an address has no [`NextHop`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoNextHop {
    /// The kernel finds no route, and gives this error.
    #[error("{0}")]
    NoRoute(String),
    /// The route is of this kind, and not unicast.
    #[error("the node's route to it is of kind {0}")]
    RouteKind(String),
    /// The route is in this table of a gateway.
    #[error("the route to it goes through litek8s's own route table {0}")]
    OwnTable(u32),
    /// The address is one of the node's.
    #[error("its address is the node's own address: a gateway pod cannot use hostNetwork")]
    OwnAddress,
    /// A default route does not count, because its router could send the packets anywhere.
    #[error("only the default route leads to it")]
    OnlyDefaultRoute,
    /// The route lacks an interface or a source address.
    #[error("the node has no interface or no address to reach it from")]
    NoSource,
    /// The pod is on this node, which does not answer.
    #[error("its node {0} is unreachable")]
    NodeUnreachable(String),
}

/// A mark within `mask` that none of our rules uses. A route lookup with it is not affected by our rules.
pub fn free_mark(mask: u32, taken: &BTreeSet<u32>) -> u32 {
    // Enumerates the values within the mask in ascending order; a free one is found early.
    let mut mark = 0u32;
    loop {
        mark = mark.wrapping_sub(mask) & mask;
        if mark == 0 || !taken.contains(&mark) {
            return mark;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_free_mark_is_a_part_of_the_mask_that_nobody_has() {
        assert_eq!(free_mark(0x7f, &BTreeSet::from([1, 2, 4])), 3);
        assert_eq!(free_mark(0xf00, &BTreeSet::from([0x100])), 0x200);
        assert_eq!(free_mark(0x1, &BTreeSet::from([1])), 0, "none is free");
        assert_eq!(free_mark(0, &BTreeSet::new()), 0);
    }
}
