//! Assigns addresses to pods, like a CNI IPAM plugin. Pure; the service stores the assignments on disk.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_plan::mesh::{pod_side, probe_address};
use serde::{Deserialize, Serialize};

use super::host_ports::HostPort;
use super::protocol::{Given, Key};

/// The highest number of pods on a node. It limits IPv6 networks, which have far more addresses.
const MOST: u32 = 1 << 16;

/// The pods of a node with their addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Book {
    /// The number that was assigned last.
    last: u32,
    pods: Vec<Pod>,
}

/// A pod's interface and its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pod {
    pub(super) key: Key,
    /// The host part of all its addresses, unique on the node.
    pub(super) number: u32,
    pub(super) given: Vec<Given>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) ports: Vec<HostPort>,
    /// The UID of the Pod that a container runtime has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) uid: Option<String>,
    /// Whether it is known to have only the node on-link. Entries of earlier releases do not say.
    #[serde(default)]
    pub(super) routed: bool,
}

impl Book {
    /// The assignment of a pod.
    pub(super) fn find(&self, key: &Key) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.key == *key)
    }

    /// Every pod.
    pub(super) fn pods(&self) -> &[Pod] {
        &self.pods
    }

    /// The node's own addresses on the pod bridge: one in each current network, and in each former one that pods still
    /// use.
    pub(super) fn gateways(&self, networks: &[IpNet]) -> BTreeSet<IpNet> {
        let own = networks.iter().filter_map(|network| within(pod_side(*network), *network));
        let of_pods = self.pods.iter().flat_map(|pod| &pod.given);
        own.chain(of_pods.filter_map(|given| within(given.gateway, given.address))).collect()
    }

    /// Whether there are addresses for another pod.
    pub(super) fn has_room(&self, networks: &[IpNet]) -> bool {
        self.next(networks).is_some()
    }

    /// Assigns a pod one address in each network, all with the same host part; `None` when no number is free.
    ///
    /// Numbers are assigned in a circle. A released address is thus reused as late as possible, because other hosts may
    /// still send packets to its former pod.
    pub(super) fn give(
        &mut self,
        key: Key,
        networks: &[IpNet],
        ports: Vec<HostPort>,
        uid: Option<String>,
    ) -> Option<Pod> {
        let (number, given) = self.next(networks)?;
        let pod = Pod { key, number, given, ports, uid, routed: true };
        self.last = number;
        self.pods.push(pod.clone());
        Some(pod)
    }

    /// Releases the addresses of a pod.
    pub(super) fn free(&mut self, key: &Key) {
        self.pods.retain(|pod| pod.key != *key);
    }

    fn next(&self, networks: &[IpNet]) -> Option<(u32, Vec<Given>)> {
        let taken: BTreeSet<u32> = self.pods.iter().map(|pod| pod.number).collect();
        let most = networks.iter().map(|network| hosts(*network)).min()?;
        let first = self.last.saturating_add(1).min(most);
        let mut free = (first..most).chain(0..first).filter(|number| !taken.contains(number));
        free.find_map(|number| {
            let given = networks.iter().map(|network| {
                let address = within(nth(*network, number)?, *network)?;
                Some(Given { address, gateway: pod_side(*network) })
            });
            Some((number, given.collect::<Option<_>>()?))
        })
    }
}

/// The number of usable host parts in a network.
fn hosts(network: IpNet) -> u32 {
    let bits = u32::from(network.max_prefix_len() - network.prefix_len());
    1u32.checked_shl(bits).unwrap_or(MOST).min(MOST)
}

/// The address with this host part, unless it is the network's own, one of the node's two reserved ones, or the
/// broadcast address.
fn nth(network: IpNet, number: u32) -> Option<IpAddr> {
    let address = match network.network() {
        IpAddr::V4(first) => IpAddr::V4(first.to_bits().checked_add(number)?.into()),
        IpAddr::V6(first) => IpAddr::V6(first.to_bits().checked_add(number.into())?.into()),
    };
    let own = [network.network(), pod_side(network), probe_address(network), network.broadcast()];
    (!own.contains(&address)).then_some(address)
}

/// The address with the prefix length of its network.
fn within(address: IpAddr, network: IpNet) -> Option<IpNet> {
    IpNet::new(address, network.prefix_len()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(container: &str) -> Key {
        Key { container: container.to_owned(), interface: "eth0".to_owned() }
    }

    fn networks(all: &[&str]) -> Vec<IpNet> {
        all.iter().map(|network| network.parse().unwrap()).collect()
    }

    fn give(book: &mut Book, container: &str, networks: &[IpNet]) -> Option<String> {
        let given = book.give(key(container), networks, Vec::new(), None)?.given;
        Some(given.iter().map(|given| given.address.to_string()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_pod_has_one_number_in_all_networks() {
        let networks = networks(&["10.42.1.0/24", "fd42:0:0:1::/64"]);
        let mut book = Book::default();
        assert_eq!(give(&mut book, "a", &networks).unwrap(), "10.42.1.2/24 fd42:0:0:1::2/64");
        assert_eq!(give(&mut book, "b", &networks).unwrap(), "10.42.1.3/24 fd42:0:0:1::3/64");
        assert_eq!(book.find(&key("a")).unwrap().given[1].gateway.to_string(), "fd42:0:0:1::1");
        let gateways: Vec<String> = book.gateways(&[]).iter().map(IpNet::to_string).collect();
        assert_eq!(gateways, ["10.42.1.1/24", "fd42:0:0:1::1/64"]);
    }

    #[test]
    fn what_is_freed_is_given_last_and_what_is_the_nodes_never() {
        let networks = networks(&["10.42.1.0/29"]);
        let mut book = Book::default();
        for address in ["2", "3", "4", "5"] {
            assert_eq!(give(&mut book, address, &networks).unwrap(), format!("10.42.1.{address}/29"));
        }
        assert!(!book.has_room(&networks) && give(&mut book, "more", &networks).is_none());
        book.free(&key("4"));
        book.free(&key("2"));
        book.free(&key("none"));
        assert_eq!(give(&mut book, "new", &networks).unwrap(), "10.42.1.2/29");
        assert_eq!(give(&mut book, "newer", &networks).unwrap(), "10.42.1.4/29");
    }

    #[test]
    fn there_is_nothing_to_give_without_a_network_or_in_one_too_small() {
        for none in [&[][..], &["10.42.1.0/31"], &["10.42.1.7/32"], &["10.42.1.0/24", "fd42::7/128"]] {
            assert!(!Book::default().has_room(&networks(none)), "{none:?}");
        }
        assert!(Book::default().has_room(&networks(&["::/0"])));
    }

    #[test]
    fn pods_keep_addresses_of_a_network_the_node_no_longer_has() {
        let mut book = Book::default();
        give(&mut book, "old", &networks(&["10.42.1.0/24"]));
        assert_eq!(give(&mut book, "new", &networks(&["10.42.7.0/24"])).unwrap(), "10.42.7.3/24");
        assert_eq!(book.gateways(&networks(&["10.42.7.0/24"])).len(), 2);
    }
}
