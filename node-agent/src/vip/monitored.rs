//! Decides which nodes this node monitors, and by which of their addresses. Pure.
//!
//! On each VipNetwork, three nodes monitor a node that holds VIPs there. All nodes agree on the monitors without
//! communication: they are the first three in the order of a hash of both names. For each of them that is not ready,
//! the next one in that order monitors too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use kube::ResourceExt;
use litek8s_crds::{VipAddress, VipNetwork, VipNetworkSpec, names};

use crate::change::Change;
use crate::probe_targets::{Probe, VipTarget, VipTargets};
use crate::vip::index::Seen;
use crate::vip::vips;

/// How many ready nodes monitor a node.
const MONITORS: usize = 3;
/// How many nodes monitor a node at most while some of them are not ready. Without this limit, all nodes would probe
/// each other when many seem to be gone.
const MAX_MONITORS: usize = 6;
/// How many other VIPs of a node are probed when one falls silent.
const MAX_OTHER_VIPS: usize = 3;

/// An address by which a node can be monitored.
#[derive(Debug, Clone, Copy)]
struct Candidate<'a> {
    address: IpAddr,
    /// The UID of the VipAddress, or `None` for the node's own address.
    uid: Option<&'a str>,
    is_programmed: bool,
}

/// The objects from which the targets of the probes are derived.
#[derive(Debug, Default)]
pub(crate) struct MonitoredNodes {
    own: String,
    nodes: BTreeMap<String, Seen>,
    networks: BTreeMap<String, VipNetworkSpec>,
    addresses: BTreeMap<String, Arc<VipAddress>>,
}

impl MonitoredNodes {
    pub(crate) fn new(own: &str) -> Self {
        Self { own: own.to_owned(), ..Self::default() }
    }

    pub(crate) fn apply_node(&mut self, change: Change<Seen>) {
        apply(&mut self.nodes, change, |node| (node.name.clone(), node));
    }

    /// Returns whether the targets may have changed. They have not if only the status counts other VIPs.
    pub(crate) fn apply_network(&mut self, change: Change<VipNetwork>) -> bool {
        let before = self.networks.clone();
        apply(&mut self.networks, change, |network| (network.name_any(), network.completed()));
        self.networks != before
    }

    pub(crate) fn apply_address(&mut self, change: Change<Arc<VipAddress>>) {
        apply(&mut self.addresses, change, |address| (vips::key_of(&address), address));
    }

    /// The targets for the current objects. A node keeps the VIP that it had in `previous`, if that is as good as any.
    pub(crate) fn targets(&self, previous: &VipTargets) -> VipTargets {
        let (monitored, others): (Vec<_>, Vec<_>) =
            self.candidates().into_iter().partition(|((node, network), _)| self.monitors(node, network));
        let partly_monitored: BTreeSet<&str> = others.iter().map(|((node, _), _)| *node).collect();
        let mut targets = VipTargets::default();
        for ((node, network), candidates) in monitored {
            let key = (node.to_owned(), network.to_owned());
            if let Some(mut target) = self.target(node, network, &candidates, previous.nodes.get(&key)) {
                target.can_be_absent &= !partly_monitored.contains(node);
                targets.nodes.insert(key, target);
            }
        }
        let own = self.addresses.values().filter(|address| address.spec.node == self.own);
        let held: BTreeSet<&String> = own.map(|address| &address.spec.network).collect();
        let used = targets.nodes.keys().map(|(_, network)| network).chain(held.iter().copied());
        targets.routers = used.filter_map(|name| Some((name.clone(), self.router(name)?))).collect();
        targets.is_only_candidate = self.nodes.contains_key(&self.own)
            && !held.is_empty()
            && !held.iter().any(|network| self.has_other_nodes(network));
        targets
    }

    /// The addresses of the other nodes, by node and VipNetwork.
    fn candidates(&self) -> BTreeMap<(&str, &str), Vec<Candidate<'_>>> {
        let mut candidates: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for placement in self.addresses.values() {
            let spec = &placement.spec;
            let Ok(cidr) = spec.virtual_cidr.parse::<IpNet>() else { continue };
            let bgp = self.networks.get(&spec.network).and_then(|network| network.bgp.as_ref());
            let is_routed = cidr.prefix_len() == cidr.max_prefix_len();
            if is_routed && bgp.is_some_and(|bgp| bgp.is_anycast(spec.egress_enabled)) {
                // An anycast VIP answers while any of its nodes lives, so their own addresses are probed instead.
                for node in placement.successors().iter().map(|successor| &successor.node).chain([&spec.node])
                {
                    let own = self.address_of(node).map(|address| Candidate {
                        address,
                        uid: None,
                        is_programmed: false,
                    });
                    candidates.entry((node.as_str(), spec.network.as_str())).or_default().extend(own);
                }
            } else if !placement.is_withdrawn() {
                let mut conditions = placement.status.iter().flat_map(|status| &status.conditions);
                candidates.entry((spec.node.as_str(), spec.network.as_str())).or_default().push(Candidate {
                    address: cidr.addr(),
                    uid: Some(placement.metadata.uid.as_deref().unwrap_or_default()),
                    is_programmed: conditions
                        .any(|found| found.type_ == names::CONDITION_PROGRAMMED && found.status == "True"),
                });
            }
        }
        candidates.retain(|(node, _), addresses| *node != self.own && !addresses.is_empty());
        candidates
    }

    /// Chooses the address to probe: preferably a programmed VIP, then the previous choice, then the first.
    fn target(
        &self,
        node: &str,
        network: &str,
        candidates: &[Candidate<'_>],
        previous: Option<&VipTarget>,
    ) -> Option<VipTarget> {
        let (spec, info) = (self.networks.get(network)?, self.nodes.get(node));
        let is_previous = |one: &Candidate<'_>| {
            previous.is_some_and(|target| {
                target.vip.address == one.address && target.uid == one.uid.unwrap_or_default()
            })
        };
        let chosen = candidates.iter().rev().max_by_key(|one| (one.is_programmed, is_previous(one)))?;
        let sender = match self.address_of(&self.own) {
            Some(IpAddr::V4(own)) if chosen.uid.is_none() => Some(own),
            Some(_) | None => None,
        };
        let own_addresses = info.iter().flat_map(|info| info.addresses.iter().copied());
        let own_addresses = own_addresses.filter(|own| own.is_ipv4() || chosen.address.is_ipv6());
        let other_vips = candidates.iter().filter(|one| one.is_programmed && one.address != chosen.address);
        Some(VipTarget {
            vip: Probe { sender, ..Probe::new(spec.interface_on(&self.own), chosen.address) },
            uid: chosen.uid.unwrap_or_default().to_owned(),
            other_addresses: own_addresses
                .chain(other_vips.take(MAX_OTHER_VIPS).map(|one| one.address))
                .collect(),
            node_address: self.address_of(node),
            failover_timeout: spec.failover_timeout(),
            may_be_dead: chosen.is_programmed && info.is_some_and(|info| !info.ready),
            can_be_absent: info.is_some() && self.router(network).is_some(),
        })
    }

    fn router(&self, network: &str) -> Option<Probe> {
        let spec = self.networks.get(network).filter(|spec| !spec.interface_on(&self.own).is_empty())?;
        Some(Probe::new(spec.interface_on(&self.own), spec.gateway_on(&self.own).parse().ok()?))
    }

    /// The first `InternalIP` of a node.
    fn address_of(&self, node: &str) -> Option<IpAddr> {
        self.nodes.get(node)?.addresses.first().copied()
    }

    fn has_other_nodes(&self, network: &str) -> bool {
        let mut others = self.nodes.values().filter(|node| node.name != self.own);
        others
            .any(|node| self.networks.get(network).is_none_or(|spec| spec.includes(&node.name, &node.labels)))
    }

    /// Whether this node is among the monitors of `node` on a network.
    fn monitors(&self, node: &str, network: &str) -> bool {
        let Some(spec) = self.networks.get(network) else { return false };
        // Probes do not reach the nodes behind another router.
        let router = spec.gateway_on(node);
        let is_on_link = |other: &Seen| {
            spec.gateway_on(&other.name) == router && spec.includes(&other.name, &other.labels)
        };
        if !self.nodes.get(&self.own).is_some_and(is_on_link) {
            return false;
        }
        let own_rank = (hash(&self.own, node), &self.own);
        let others = self.nodes.values().filter(|other| other.name != node && other.name != self.own);
        let (mut all, mut ready) = (0, 0);
        for other in
            others.filter(|other| is_on_link(other) && (hash(&other.name, node), &other.name) < own_rank)
        {
            (all, ready) = (all + 1, ready + usize::from(other.ready));
            if ready == MONITORS || all == MAX_MONITORS {
                return false;
            }
        }
        true
    }
}

/// Applies a change to the map in which `entry` stores an object.
fn apply<K, V>(map: &mut BTreeMap<String, V>, change: Change<K>, entry: impl Fn(K) -> (String, V)) {
    match change {
        Change::Reset(all) => *map = all.into_iter().map(entry).collect(),
        Change::Apply(object) => map.extend([entry(object)]),
        Change::Delete(object) => drop(map.remove(&entry(object).0)),
    }
}

/// FNV-1a, which is stable across versions of the agent. It barely mixes the last bytes, so nodes whose names differ
/// only in their last digits would all get the same monitors. The finalizer of MurmurHash3 (`fmix64`) prevents that.
pub(super) fn hash(monitor: &str, node: &str) -> u64 {
    #[cfg(test)]
    tests::HASHES.set(tests::HASHES.get() + 1);
    let bytes = monitor.bytes().chain([0]).chain(node.bytes());
    let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, fnv);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests;
