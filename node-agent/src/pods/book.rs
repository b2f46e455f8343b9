//! Assigns addresses to pods, like a CNI IPAM plugin. Pure; the service stores the assignments on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ipnet::IpNet;
use litek8s_plan::mesh::{pod_side, probe_address};
use serde::{Deserialize, Serialize};

use super::host_ports::HostPort;
use super::protocol::{Given, Key};
use super::reuse::ReuseOrder;

/// The highest number of pods on a node. It limits IPv6 networks, which have far more addresses.
const MOST: u32 = 1 << 16;

/// The pods of a node with their addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Book {
    /// The number that was assigned last.
    last: u32,
    pods: Vec<Pod>,
    /// The numbers of Pods that are between two sandboxes, by UID.
    #[serde(default)]
    reserved: BTreeMap<String, u32>,
    #[serde(default)]
    reuse: ReuseOrder,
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
    /// The UID of the Pod, unless a container runtime has named none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) uid: Option<String>,
    /// Whether it is known to have only the node on-link. Entries of earlier releases do not say.
    #[serde(default)]
    pub(super) routed: bool,
}

impl Pod {
    /// The UID of its Pod. Earlier releases have it only in the key.
    pub(super) fn owner(&self) -> Option<&str> {
        self.uid.as_deref().or(self.key.kubelet_uid())
    }

    /// Whether it sends to its neighbours through the node. The agent's own kubelet never had pods that do not.
    pub(super) fn is_routed(&self) -> bool {
        self.routed || self.key.kubelet_uid().is_some()
    }

    /// Whether the node has got other networks than those of its addresses.
    pub(super) fn is_outside(&self, networks: &[IpNet]) -> bool {
        let is_inside =
            |given: &Given| networks.iter().any(|network| network.contains(&given.address.addr()));
        !networks.is_empty() && !self.given.iter().all(is_inside)
    }
}

impl Book {
    /// The assignment of a pod.
    pub(super) fn find(&self, key: &Key) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.key == *key)
    }

    /// Every pod that is connected.
    pub(super) fn pods(&self) -> &[Pod] {
        &self.pods
    }

    /// Whether an address has ever been assigned.
    pub(super) fn was_used(&self) -> bool {
        self.last != 0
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
    /// A Pod gets the number that is reserved for it, and any other the next in the [`ReuseOrder`].
    pub(super) fn give(
        &mut self,
        key: Key,
        networks: &[IpNet],
        ports: Vec<HostPort>,
        uid: Option<String>,
    ) -> Option<Pod> {
        let reserved = uid.as_ref().and_then(|uid| self.reserved.get(uid)).copied();
        let number = match reserved.filter(|number| addresses(networks, *number).is_some()) {
            Some(number) => number,
            None => self.next(networks).inspect(|number| self.last = *number)?,
        };
        let pod = Pod { key, number, given: addresses(networks, number)?, ports, uid, routed: true };
        if let Some(uid) = &pod.uid {
            self.reserved.remove(uid);
        }
        self.pods.push(pod.clone());
        Some(pod)
    }

    /// Releases the addresses of a connected pod.
    pub(super) fn free(&mut self, key: &Key, now: Instant) {
        self.pods.extract_if(.., |pod| pod.key == *key).for_each(|pod| self.reuse.free(pod.number, now));
    }

    /// Notes that a pod is no longer connected. Its number is reserved for its Pod, if that is known.
    pub(super) fn disconnect(&mut self, key: &Key, now: Instant) {
        let reservation = self.find(key).and_then(|pod| Some((pod.owner()?.to_owned(), pod.number)));
        self.free(key, now);
        self.reserved.extend(reservation);
    }

    /// The same for all pods, after a boot.
    pub(super) fn disconnect_all(&mut self, now: Instant) {
        let keys: Vec<Key> = self.pods.iter().map(|pod| pod.key.clone()).collect();
        keys.iter().for_each(|key| self.disconnect(key, now));
    }

    pub(super) fn is_reserved(&self, uid: &str) -> bool {
        self.reserved.contains_key(uid)
    }

    /// Reserves the address in a Pod's status, unless the book knows better of either. Returns its number.
    pub(super) fn reserve(&mut self, uid: &str, address: IpAddr, networks: &[IpNet]) -> Option<u32> {
        let number = networks.iter().find_map(|network| host_part(*network, address))?;
        let is_known = self.is_reserved(uid) || self.pods.iter().any(|pod| pod.owner() == Some(uid));
        if is_known || self.taken().contains(&number) {
            return None;
        }
        self.reserved.insert(uid.to_owned(), number);
        self.last = self.last.max(number);
        Some(number)
    }

    /// Ends the reservations of the Pods that have ended. Returns whether they had any.
    pub(super) fn release(&mut self, has_ended: impl Fn(&str) -> bool, now: Instant) -> bool {
        let (ended, kept): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.reserved).into_iter().partition(|(uid, _)| has_ended(uid));
        self.reserved = kept;
        ended.values().for_each(|number| self.reuse.free(*number, now));
        !ended.is_empty()
    }

    /// Says which other nodes are out of contact. Returns whether that is news.
    pub(super) fn set_silent(&mut self, nodes: &BTreeSet<String>, now: Instant) -> bool {
        self.reuse.set_silent(nodes, self.taken(), now)
    }

    fn taken(&self) -> BTreeSet<u32> {
        self.pods.iter().map(|pod| pod.number).chain(self.reserved.values().copied()).collect()
    }

    fn next(&self, networks: &[IpNet]) -> Option<u32> {
        let taken = self.taken();
        let most = networks.iter().map(|network| hosts(*network)).min()?;
        let first = self.last.saturating_add(1).min(most);
        let is_free = |number: &u32| !taken.contains(number) && addresses(networks, *number).is_some();
        self.reuse.choose((first..most).chain(0..first).filter(is_free))
    }
}

/// The address with this host part in each network, if all have it for a pod.
fn addresses(networks: &[IpNet], number: u32) -> Option<Vec<Given>> {
    let given = networks.iter().map(|network| {
        let address = nth(*network, number).filter(|address| network.contains(address))?;
        Some(Given { address: within(address, *network)?, gateway: pod_side(*network) })
    });
    given.collect::<Option<Vec<_>>>().filter(|given| !given.is_empty())
}

fn host_part(network: IpNet, address: IpAddr) -> Option<u32> {
    let bits = |address| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    network.contains(&address).then(|| bits(address) - bits(network.network()))?.try_into().ok()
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
        let given = book.give(key(container), networks, Vec::new(), Some(container.to_owned()))?.given;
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
        for container in ["4", "2", "none"] {
            book.free(&key(container), Instant::now());
        }
        assert_eq!(give(&mut book, "new", &networks).unwrap(), "10.42.1.4/29");
        assert_eq!(give(&mut book, "newer", &networks).unwrap(), "10.42.1.2/29");
    }

    #[test]
    fn after_a_boot_each_address_is_for_its_pod_alone_until_that_ends() {
        let networks = networks(&["10.42.1.0/29"]);
        let mut book = Book::default();
        let before = ["a", "b", "c", "d"].map(|pod| give(&mut book, pod, &networks));
        book.disconnect_all(Instant::now());
        assert_eq!(give(&mut book, "new", &networks), None);
        assert_eq!(give(&mut book, "c", &networks), before[2]);
        assert!(book.release(|uid| uid == "b", Instant::now()));
        assert_eq!(give(&mut book, "new", &networks), before[1]);
        assert_eq!(give(&mut book, "a", &networks), before[0]);
    }

    #[test]
    fn a_status_restores_only_an_address_that_is_free_and_of_this_node() {
        let wide = networks(&["10.42.1.0/24"]);
        let mut book = Book::default();
        give(&mut book, "a", &wide);
        let statuses = [("a", "10.42.1.7"), ("b", "10.42.1.2"), ("c", "10.42.0.8"), ("d", "10.42.1.9")];
        let reserved = statuses.map(|(uid, address)| book.reserve(uid, address.parse().unwrap(), &wide));
        assert_eq!(reserved, [None, None, None, Some(9)]);
        assert_eq!(give(&mut book.clone(), "d", &wide).unwrap(), "10.42.1.9/24");
        assert_eq!(give(&mut book, "d", &networks(&["10.42.7.0/29"])).unwrap(), "10.42.7.3/29");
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
