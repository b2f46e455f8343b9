//! The fields that a VipNetwork may leave out: its interface, its network and its router.
//!
//! Each agent looks for them in its own addresses and routes, and reports them in its Lease. The controller decides
//! which nodes are on the same link, and writes that to `status.detected`. The controller and the agents then all work
//! with the [completed](VipNetworkSpec::completed) specification.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

pub use crate::detected_link::{DetectedLink, DetectedNode};
use crate::vip_network::{NodeInterface, VipNetworkSpec};

/// The bits of an IPv6 address that follow a /64 prefix.
const HOST_BITS: u128 = u64::MAX as u128;

impl DetectedLink {
    /// The network and the router in use, unless an edit of `spec` has ruled them out.
    pub fn in_use(&self, spec: &VipNetworkSpec) -> Option<(IpNet, IpAddr)> {
        let (network, gateway) =
            (self.network_cidr.as_ref()?.parse().ok()?, self.gateway_ip.as_ref()?.parse().ok()?);
        spec.allows(network, Some(gateway)).then_some((network, gateway))
    }

    /// The entry of a node that is on the link.
    pub fn attached(&self, node: &str) -> Option<&DetectedNode> {
        self.nodes.iter().find(|entry| entry.attached && entry.node_name == node)
    }
}

impl VipNetworkSpec {
    /// Whether it leaves out the interface, the network or the router.
    pub fn needs_detection(&self) -> bool {
        self.bgp.is_none()
            && [&self.interface, &self.network_cidr, &self.gateway_ip].iter().any(|field| field.is_empty())
    }

    /// Whether its pool lists only host parts, such as `::50-::59`.
    pub fn has_host_parts(&self) -> bool {
        self.pool_ends().next().is_some() && self.pool_ends().all(is_host_part)
    }

    /// Whether a link with this network and router agrees with the pool and with the fields that are set.
    pub fn allows(&self, network: IpNet, gateway: Option<IpAddr>) -> bool {
        let is_network = match self.network_cidr.parse::<IpNet>() {
            Ok(named) => named.trunc() == network,
            Err(_) if self.has_host_parts() => network.addr().is_ipv6() && network.prefix_len() <= 64,
            Err(_) => self.pool_ends().next().is_some() && self.pool_ends().all(|end| network.contains(&end)),
        };
        let named = self.gateway_ip.parse::<IpAddr>().ok();
        is_network
            && gateway.or(named).is_none_or(|gateway| is_on_link(gateway, network))
            && gateway.zip(named).is_none_or(|(gateway, named)| gateway == named)
    }

    /// The specification with the detected values in place of those that it leaves out, and with whole addresses in its
    /// pool. Only the attached nodes then have an interface.
    #[must_use]
    pub fn completed(&self, detected: Option<&DetectedLink>) -> Self {
        let mut spec = self.clone();
        if self.needs_detection() {
            (spec.interface, spec.node_interfaces) = Default::default();
            if let Some((link, (network, gateway))) =
                detected.and_then(|link| Some((link, link.in_use(self)?)))
            {
                (spec.network_cidr, spec.gateway_ip) = (network.to_string(), gateway.to_string());
                let attached = link.nodes.iter().filter(|node| node.attached).filter_map(|node| {
                    Some(NodeInterface {
                        node_name: node.node_name.clone(),
                        interface: node.interface.clone()?,
                    })
                });
                spec.node_interfaces = attached.collect();
            }
        }
        if let (true, Ok(network)) = (self.has_host_parts(), spec.network_cidr.parse()) {
            spec.pool = self.pool.iter().map(|entry| entry_in(entry, network)).collect();
        }
        spec
    }

    /// Whether a node with these labels is on the network, according to a completed specification.
    pub fn includes(&self, node: &str, labels: &BTreeMap<String, String>) -> bool {
        !self.interface_on(node).is_empty()
            && self.node_selector.as_ref().is_none_or(|selector| selector.matches(labels))
    }

    /// The first and the last address of each entry of the pool.
    fn pool_ends(&self) -> impl Iterator<Item = IpAddr> {
        self.pool.iter().flat_map(|entry| match entry.parse::<IpNet>() {
            Ok(network) => vec![network.network(), network.broadcast()],
            Err(_) => entry.split('-').filter_map(|end| end.parse().ok()).collect(),
        })
    }
}

/// Whether hosts of `network` reach this router directly. Router advertisements name only link-local addresses.
pub fn is_on_link(gateway: IpAddr, network: IpNet) -> bool {
    network.contains(&gateway) || (network.addr().is_ipv6() && is_link_local(gateway))
}

/// Whether this is a link-local IPv6 address.
pub fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

/// Whether this is an IPv6 address without a prefix, such as `::50`.
pub fn is_host_part(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.to_bits() <= HOST_BITS)
}

/// The address in the IPv6 network `prefix` that has the same last 64 bits. An IPv4 address stays as it is.
pub fn in_prefix(address: IpAddr, prefix: IpNet) -> IpAddr {
    match (address, prefix.network()) {
        (IpAddr::V6(host), IpAddr::V6(network)) => {
            Ipv6Addr::from_bits(network.to_bits() & !HOST_BITS | host.to_bits() & HOST_BITS).into()
        }
        _ => address,
    }
}

/// An entry of a pool with its host parts in `prefix`.
fn entry_in(entry: &str, prefix: IpNet) -> String {
    let whole = |text: &str| {
        text.parse().map_or_else(|_| text.to_owned(), |host| in_prefix(host, prefix).to_string())
    };
    match (entry.split_once('-'), entry.split_once('/')) {
        (Some((first, last)), _) => format!("{}-{}", whole(first), whole(last)),
        (None, Some((network, length))) => format!("{}/{length}", whole(network)),
        (None, None) => whole(entry),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn spec(fields: Value) -> VipNetworkSpec {
        from_value(fields).unwrap()
    }

    fn link(network: &str, gateway: &str) -> DetectedLink {
        from_value(json!({"networkCIDR": network, "gatewayIP": gateway, "nodes": [
            {"nodeName": "a", "attached": true, "interface": "br0"},
            {"nodeName": "b", "attached": false, "interface": "eth0"},
        ]}))
        .unwrap()
    }

    #[test]
    fn only_attached_nodes_are_on_a_completed_network() {
        let (home, none) = (link("192.168.1.0/24", "192.168.1.1"), BTreeMap::new());
        let whole = spec(json!({"interface": "eth0", "pool": ["192.168.1.50"]})).completed(Some(&home));
        assert_eq!(
            (whole.network_cidr.as_str(), whole.gateway_ip.as_str()),
            ("192.168.1.0/24", "192.168.1.1")
        );
        assert_eq!(["a", "b", "c"].map(|node| whole.includes(node, &none)), [true, false, false]);

        let named = spec(json!({"interface": "eth0", "networkCIDR": "10.0.0.0/8", "gatewayIP": "10.0.0.1"}));
        assert_eq!(named.completed(Some(&home)), named);
    }

    #[test]
    fn an_edit_rules_out_what_was_detected_before() {
        let home = link("192.168.1.0/24", "192.168.1.1");
        for (fields, is_in_use) in [
            (json!({"pool": ["192.168.1.64/26", "192.168.1.7"]}), true),
            (json!({"pool": ["192.168.1.250-192.168.2.5"]}), false),
            (json!({"pool": ["::50"]}), false),
            (json!({"pool": ["192.168.1.50"], "gatewayIP": "192.168.1.254"}), false),
            (json!({"networkCIDR": "192.168.1.0/24"}), true),
            (json!({"networkCIDR": "192.168.0.0/16"}), false),
        ] {
            assert_eq!(home.in_use(&spec(fields.clone())).is_some(), is_in_use, "{fields}");
        }
    }

    #[test]
    fn host_parts_follow_the_prefix() {
        let short = spec(json!({"pool": ["::50-::59", "::1:0/112", "::7"]}));
        let whole = short.completed(Some(&link("2001:db8:0:7::/64", "fe80::1")));
        assert_eq!(
            whole.pool,
            ["2001:db8:0:7::50-2001:db8:0:7::59", "2001:db8:0:7::1:0/112", "2001:db8:0:7::7"]
        );
        assert_eq!(short.completed(None).pool, short.pool);
        assert!(!spec(json!({"pool": ["::50", "fd00::50"]})).has_host_parts());
    }
}
