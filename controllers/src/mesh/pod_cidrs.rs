//! Gives Nodes their pod networks (`spec.podCIDRs`) as the node IPAM controller of kube-controller-manager does: the
//! lowest free one of each address family. A Node keeps its networks until it is deleted. Unlike that controller, this
//! one also gives existing Nodes a network of an address family that the cluster gets later.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::gather;

/// The networks from which pod networks are allocated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodNetworks {
    /// The cluster's pod networks, one per address family.
    pub clusters: Vec<IpNet>,
    /// The prefix length of one node's IPv4 pod network.
    pub ipv4_prefix: u8,
    /// The prefix length of one node's IPv6 pod network.
    pub ipv6_prefix: u8,
}

impl Default for PodNetworks {
    fn default() -> Self {
        let ipv4 = ipnet::Ipv4Net::new_assert(Ipv4Addr::new(10, 42, 0, 0), 16);
        Self { clusters: vec![ipv4.into()], ipv4_prefix: 24, ipv6_prefix: 64 }
    }
}

impl PodNetworks {
    /// Allocates from these networks, with the default prefix lengths per node.
    pub fn of(clusters: &[IpNet]) -> Self {
        Self { clusters: clusters.to_vec(), ..Self::default() }
    }

    /// The prefix length of a node's part of this network.
    pub(super) fn prefix(&self, cluster: IpNet) -> u8 {
        if matches!(cluster, IpNet::V4(_)) { self.ipv4_prefix } else { self.ipv6_prefix }
    }

    /// The cluster network of the second family, for a Node whose only network is from the first.
    fn missing_from(&self, networks: &[IpNet]) -> Option<IpNet> {
        let [only] = networks else { return None };
        let other = self.clusters.iter().find(|cluster| cluster.addr().is_ipv4() != only.addr().is_ipv4());
        other.filter(|_| self.clusters.iter().any(|cluster| cluster.contains(only))).map(IpNet::trunc)
    }

    /// The parts of a network that no node has, in the order opposite to that in which nodes get them.
    pub(super) fn spare(&self, cluster: IpNet, taken: &[IpNet]) -> impl Iterator<Item = IpNet> + use<> {
        Parts::new(cluster, self, taken).into_iter().flat_map(|parts| {
            (0..parts.count)
                .rev()
                .filter_map(move |number| (!parts.taken.contains(&number)).then_some(parts.nth(number)))
        })
    }
}

/// Allocates pod networks, and remembers them until the Nodes show them.
///
/// A pod network cannot be changed once it is written, and the Nodes alone do not tell which are free: the cache lags
/// behind the controller's own writes, and a write that seemed to fail may still be applied.
#[derive(Debug, Default)]
pub(super) struct Allocator {
    /// By the Node's UID.
    promised: BTreeMap<Option<String>, Vec<IpNet>>,
}

/// The result for the Nodes that lack a pod network.
#[derive(Debug, Default)]
pub(super) struct Allocation {
    /// The networks to write to the Nodes that have none, by node name.
    pub(super) networks: BTreeMap<String, Vec<IpNet>>,
    /// Both networks of each Node that gets its second one, by node name.
    pub(super) extended: BTreeMap<String, [IpNet; 2]>,
    /// The number of Nodes for which none is left.
    pub(super) lacking: usize,
}

impl Allocator {
    /// Serves the oldest Node first. `nodes` includes those being deleted, whose pods may still run. No Node gets a network
    /// that has one of the `reserved`.
    pub(super) fn allocate(
        &mut self,
        nodes: &[Arc<Node>],
        from: &PodNetworks,
        reserved: &[IpNet],
    ) -> Allocation {
        let is_incomplete = |own: &[IpNet]| own.is_empty() || from.missing_from(own).is_some();
        let mut without: Vec<_> =
            nodes.iter().filter(|node| is_incomplete(&gather::pod_cidrs(node))).collect();
        without.sort_by_key(|node| (&node.metadata.creation_timestamp, &node.metadata.name));
        self.promised =
            without.iter().filter_map(|node| self.promised.remove_entry(&node.metadata.uid)).collect();
        let shown = nodes.iter().flat_map(|node| gather::pod_cidrs(node));
        let taken: Vec<IpNet> =
            shown.chain(self.promised.values().flatten().chain(reserved).copied()).collect();
        let mut parts: Vec<Parts> =
            from.clusters.iter().filter_map(|cluster| Parts::new(*cluster, from, &taken)).collect();
        let mut allocation = Allocation::default();
        for node in without.into_iter().filter(|node| node.metadata.deletion_timestamp.is_none()) {
            let promised = self.promised.get(&node.metadata.uid).cloned();
            let own = gather::pod_cidrs(node);
            let networks = match from.missing_from(&own) {
                Some(cluster) => {
                    let promised = promised.into_iter().flatten().find(|network| cluster.contains(network));
                    promised.or_else(|| take_one(&mut parts, cluster)).map(|network| vec![network])
                }
                None => promised.or_else(|| take_one_of_each(&mut parts)),
            };
            let Some(networks) = networks else {
                allocation.lacking += 1;
                continue;
            };
            self.promised.insert(node.uid(), networks.clone());
            if let (&[first], &[second]) = (own.as_slice(), networks.as_slice()) {
                allocation.extended.insert(node.name_any(), [first, second]);
            } else {
                allocation.networks.insert(node.name_any(), networks);
            }
        }
        allocation
    }
}

/// A free network in one cluster network.
fn take_one(families: &mut [Parts], cluster: IpNet) -> Option<IpNet> {
    let parts = families.iter_mut().find(|parts| parts.cluster == cluster)?;
    let number = parts.free()?;
    Some(parts.take(number))
}

/// A free network of every address family, or none at all.
fn take_one_of_each(families: &mut [Parts]) -> Option<Vec<IpNet>> {
    let free: Option<Vec<u64>> = families.iter().map(Parts::free).collect();
    let free = free.filter(|free| !free.is_empty())?;
    Some(families.iter_mut().zip(free).map(|(parts, number)| parts.take(number)).collect())
}

/// A cluster network, divided into equal pod networks that are numbered from 0.
struct Parts {
    cluster: IpNet,
    prefix: u8,
    count: u64,
    taken: BTreeSet<u64>,
    /// All parts with a lower number are taken.
    next: u64,
}

impl Parts {
    /// `None` when a node's part would be larger than the cluster network.
    fn new(cluster: IpNet, from: &PodNetworks, taken: &[IpNet]) -> Option<Self> {
        let cluster = cluster.trunc();
        let prefix = from.prefix(cluster);
        let bits = prefix.checked_sub(cluster.prefix_len()).filter(|_| prefix <= cluster.max_prefix_len())?;
        let mut parts = Self { cluster, prefix, count: 1 << bits.min(24), taken: BTreeSet::new(), next: 0 };
        for network in taken.iter().filter(|network| cluster.contains(&network.network())) {
            let (first, last) = (parts.number(network.network()), parts.number(network.broadcast()));
            parts.taken.extend(first..=last.min(parts.count - 1));
        }
        Some(parts)
    }

    /// The number of the part that contains an address.
    fn number(&self, address: IpAddr) -> u64 {
        let shift = u32::from(self.cluster.max_prefix_len() - self.prefix);
        let offset = bits(address) - bits(self.cluster.network());
        u64::try_from(offset.checked_shr(shift).unwrap_or_default()).unwrap_or(u64::MAX)
    }

    fn free(&self) -> Option<u64> {
        (self.next..self.count).find(|number| !self.taken.contains(number))
    }

    fn take(&mut self, number: u64) -> IpNet {
        self.taken.insert(number);
        self.next = number + 1;
        self.nth(number)
    }

    fn nth(&self, number: u64) -> IpNet {
        let shift = u32::from(self.cluster.max_prefix_len() - self.prefix);
        let offset = u128::from(number).checked_shl(shift).unwrap_or_default();
        let address = bits(self.cluster.network()) + offset;
        let address = match self.cluster {
            IpNet::V4(_) => IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(address).unwrap_or_default())),
            IpNet::V6(_) => IpAddr::V6(Ipv6Addr::from_bits(address)),
        };
        IpNet::new_assert(address, self.prefix)
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(name: &str, cidrs: &[&str]) -> Value {
        json!({"metadata": {"name": name, "uid": name}, "spec": {"podCIDRs": cidrs}})
    }

    fn with(mut node: Value, timestamp: &str) -> Value {
        node["metadata"][timestamp] = json!("2000-01-01T00:00:00Z");
        node
    }

    fn given(nodes: &[Value], from: &PodNetworks) -> Vec<String> {
        given_by(&mut Allocator::default(), nodes, from)
    }

    fn given_by(allocator: &mut Allocator, nodes: &[Value], from: &PodNetworks) -> Vec<String> {
        let nodes: Vec<_> =
            nodes.iter().map(|node| Arc::new(serde_json::from_value(node.clone()).unwrap())).collect();
        let each = allocator.allocate(&nodes, from, &[]).networks.into_iter();
        each.map(|(name, networks)| {
            format!("{name} {}", networks.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
        })
        .collect()
    }

    #[test]
    fn a_node_gets_the_lowest_part_that_is_free_and_keeps_what_it_has() {
        let nodes =
            [node("a", &["10.42.0.0/24"]), node("b", &[]), node("c", &["10.42.2.0/23"]), node("d", &[])];
        assert_eq!(given(&nodes, &PodNetworks::default()), ["b 10.42.1.0/24", "d 10.42.4.0/24"]);
        let foreign = [node("a", &["192.168.0.0/24"]), node("b", &[])];
        assert_eq!(given(&foreign, &PodNetworks::default()), ["b 10.42.0.0/24"]);
    }

    #[test]
    fn the_older_node_comes_first() {
        let nodes = [with(node("a", &[]), "creationTimestamp"), node("b", &[])];
        assert_eq!(given(&nodes, &PodNetworks::default()), ["a 10.42.1.0/24", "b 10.42.0.0/24"]);
    }

    #[test]
    fn a_network_is_taken_before_its_node_shows_it() {
        let mut allocator = Allocator::default();
        let mut given = |nodes: &[Value]| given_by(&mut allocator, nodes, &PodNetworks::default());
        assert_eq!(given(&[node("b", &[])]), ["b 10.42.0.0/24"]);
        // `a` was created in the same second, and comes first by name.
        assert_eq!(given(&[node("a", &[]), node("b", &[])]), ["a 10.42.1.0/24", "b 10.42.0.0/24"]);
        // `b` is gone, which frees a lower network than that of `a`.
        assert_eq!(given(&[node("a", &[]), node("c", &[])]), ["a 10.42.1.0/24", "c 10.42.0.0/24"]);
        // Somebody else was faster with `c`.
        let nodes = [node("a", &["10.42.1.0/24"]), node("c", &["10.42.9.0/24"]), node("d", &[])];
        assert_eq!(given(&nodes), ["d 10.42.0.0/24"]);
    }

    #[test]
    fn a_node_that_is_being_deleted_keeps_its_network_and_gets_none() {
        let leaving = |node| with(node, "deletionTimestamp");
        let nodes = [leaving(node("a", &["10.42.0.0/24"])), leaving(node("b", &[])), node("c", &[])];
        assert_eq!(given(&nodes, &PodNetworks::default()), ["c 10.42.1.0/24"]);
    }

    #[test]
    fn both_families_are_given_together() {
        let from = PodNetworks {
            clusters: vec!["10.42.0.0/16".parse().unwrap(), "fd00:42::/56".parse().unwrap()],
            ..PodNetworks::default()
        };
        let nodes = [node("a", &["10.42.0.0/24", "fd00:42:0:5::/64"]), node("b", &[])];
        assert_eq!(given(&nodes, &from), ["b 10.42.1.0/24 fd00:42::/64"]);
    }

    #[test]
    fn existing_nodes_get_a_family_that_is_added_later() {
        let from = PodNetworks::of(&["10.42.0.0/16".parse().unwrap(), "fd42::/56".parse().unwrap()]);
        let mut allocator = Allocator::default();
        let mut extended = |nodes: &[Value]| {
            let nodes: Vec<_> =
                nodes.iter().map(|node| Arc::new(serde_json::from_value(node.clone()).unwrap())).collect();
            format!("{:?}", allocator.allocate(&nodes, &from, &[]).extended)
        };
        let (complete, foreign) = (node("c", &["10.42.2.0/24", "fd42::/64"]), node("d", &["192.168.0.0/24"]));
        let b = node("b", &["10.42.1.0/24"]);
        assert_eq!(extended(&[b.clone(), complete, foreign]), r#"{"b": [10.42.1.0/24, fd42:0:0:1::/64]}"#);
        // `b` does not show its network yet, and keeps it although a lower one is free now.
        assert_eq!(
            extended(&[node("a", &["10.42.0.0/24"]), b]),
            r#"{"a": [10.42.0.0/24, fd42::/64], "b": [10.42.1.0/24, fd42:0:0:1::/64]}"#
        );
    }

    #[test]
    fn when_all_are_taken_a_node_gets_none() {
        let from = PodNetworks { clusters: vec!["10.42.0.0/23".parse().unwrap()], ..PodNetworks::default() };
        let nodes = [node("a", &[]), node("b", &[]), node("c", &[])];
        assert_eq!(given(&nodes, &from), ["a 10.42.0.0/24", "b 10.42.1.0/24"]);
        let huge = [node("a", &["10.42.0.0/16"]), node("b", &[])];
        assert_eq!(given(&huge, &from), [""; 0]);
        let upside_down = PodNetworks { clusters: vec!["10.42.0.0/28".parse().unwrap()], ..from };
        assert_eq!(given(&nodes, &upside_down), [""; 0]);
    }
}
