//! Determines which conntrack entries to delete.
//!
//! Connection tracking keeps the source address that a connection started with. When that address is no longer right,
//! the entry is deleted, and the next packet starts a new connection. The remote host then resets it, so that the
//! application notices at once instead of hanging for minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::{Datum, Table};

use super::marks::{bindings, mark_of};
use crate::family::network_between;
use crate::nft::{both, names};
use crate::{Desired, Family, Flow, Observed, Op};

/// The destinations and source addresses of a pod's marked connections.
#[derive(Default, PartialEq, Eq)]
struct Egress {
    networks: Vec<IpNet>,
    sources: BTreeSet<IpAddr>,
}

/// Forgets the connections of VIPs whose marks were withdrawn because they will mean something else.
pub(super) fn of_retired(desired: &Desired, observed: &Observed, retired: &BTreeSet<u32>) -> Vec<Op> {
    let bound = bindings(observed.nft.as_ref());
    let addresses: BTreeSet<IpAddr> =
        retired.iter().filter_map(|mark| bound.get(mark)).map(|(_, address)| *address).collect();
    let leaving = leaving(desired, observed);
    addresses.intersection(&leaving).map(|address| Op::Forget(Flow::Address(*address))).collect()
}

/// Forgets the connections of the other leaving VIPs, and of pods that get another VIP.
pub(super) fn of_changed(desired: &Desired, observed: &Observed, retired: &BTreeSet<u32>) -> Vec<Op> {
    let bound = bindings(observed.nft.as_ref());
    let done: BTreeSet<IpAddr> =
        retired.iter().filter_map(|mark| bound.get(mark)).map(|(_, address)| *address).collect();
    let leaving = leaving(desired, observed);
    let mut flows: Vec<Flow> = leaving.difference(&done).map(|address| Flow::Address(*address)).collect();

    let (before, after) = (egress(observed.nft.as_ref()), egress(desired.nft.as_ref()));
    for (&pod, now) in &after {
        if before.get(&pod) != Some(now) {
            flows.push(Flow::Pod {
                pod,
                networks: now.networks.clone(),
                except: unmarked(desired, Family::of(pod)),
                keep: now.sources.clone(),
            });
        }
    }
    for family in [Family::V4, Family::V6] {
        let destinations = |table| networks_of(table, names(family).gateway_destinations);
        let (led, known) = (destinations(desired.nft.as_ref()), destinations(observed.nft.as_ref()));
        let without = |these: &[IpNet], those: &[IpNet]| -> Vec<IpNet> {
            these.iter().filter(|network| !those.contains(network)).copied().collect()
        };
        let (new, freed) = (without(&led, &known), without(&known, &led));
        // Existing connections to the destinations of new gateways have a VIP as their source, and their replies would
        // not come back.
        if !new.is_empty() {
            flows.extend(before.keys().filter(|pod| Family::of(**pod) == family).map(|&pod| Flow::Pod {
                pod,
                networks: new.clone(),
                except: Vec::new(),
                keep: BTreeSet::from([pod]),
            }));
        }
        // Connections that went through a removed gateway do not have the VIP as their source, and would be dropped
        // from now on.
        if !freed.is_empty() {
            flows.extend(after.iter().filter(|(pod, _)| Family::of(**pod) == family).map(|(&pod, now)| {
                Flow::Pod {
                    pod,
                    networks: freed.clone(),
                    except: unmarked(desired, family),
                    keep: now.sources.clone(),
                }
            }));
        }
    }
    for (&pod, was) in &before {
        let kept = after.get(&pod).map(|now| now.sources.clone()).unwrap_or_default();
        for &source in was.sources.difference(&kept) {
            if !leaving.contains(&source) {
                flows.push(Flow::PodSource { pod, source });
            }
        }
    }
    flows.into_iter().map(Op::Forget).collect()
}

/// Forgets the connections of pods that leave with another source than their VIPs. An agent does this once after its
/// start, because its predecessor may have died between marking and forgetting.
pub fn recheck(desired: &Desired) -> Vec<Op> {
    egress(desired.nft.as_ref())
        .into_iter()
        .map(|(pod, now)| {
            let (networks, keep) = (now.networks, now.sources);
            Op::Forget(Flow::Pod { pod, networks, except: unmarked(desired, Family::of(pod)), keep })
        })
        .collect()
}

/// The destinations that pods reach without a mark.
fn unmarked(desired: &Desired, family: Family) -> Vec<IpNet> {
    let table = desired.nft.as_ref();
    let mut networks = networks_of(table, names(family).cluster_networks);
    networks.extend(networks_of(table, names(family).gateway_destinations));
    networks
}

/// The VIPs that left this node recently.
pub(super) fn former(table: Option<&Table>) -> BTreeSet<IpAddr> {
    let sets = both().into_iter().filter_map(|names| table?.sets.get(names.former_vips));
    let keys = sets.flat_map(|set| set.elements.keys());
    keys.filter_map(|key| network_of(key.first()?)).map(|network| network.addr()).collect()
}

/// VIPs that leave an interface, and former VIPs whose neighbours have learned of the move by now. What neighbours sent
/// here until then created conntrack entries.
fn leaving(desired: &Desired, observed: &Observed) -> BTreeSet<IpAddr> {
    let staying: BTreeSet<(String, IpAddr)> = desired
        .addresses
        .keys()
        .map(|key| (key.interface.clone(), key.address.addr()))
        .chain(bindings(desired.nft.as_ref()).into_values())
        .collect();
    let there = observed.addresses.keys().map(|key| (key.interface.clone(), key.address.addr()));
    let left = there.chain(bindings(observed.nft.as_ref()).into_values());
    let (before, after) = (former(observed.nft.as_ref()), former(desired.nft.as_ref()));
    let stays = |address: &IpAddr| staying.iter().any(|(_, staying)| staying == address);
    let left = left.filter(|binding| !staying.contains(binding)).map(|(_, address)| address);
    left.chain(before.difference(&after).copied().filter(|address| !stays(address))).collect()
}

fn egress(table: Option<&Table>) -> BTreeMap<IpAddr, Egress> {
    let bound = bindings(table);
    let mut pods: BTreeMap<IpAddr, Egress> = BTreeMap::new();
    let maps = both().into_iter().flat_map(|names| [names.egress_marks, names.egress_marks_default]);
    let sets = maps.filter_map(|map| table?.sets.get(map));
    for (key, value) in sets.flat_map(|set| &set.elements) {
        let Some(Datum::Addresses(pod, _)) = key.first() else { continue };
        let network = match key.get(1) {
            Some(datum) => network_of(datum),
            None => Some(Family::of(*pod).everywhere()),
        };
        let source = mark_of(value).and_then(|mark| bound.get(&mark)).map(|(_, address)| *address);
        let egress = pods.entry(*pod).or_default();
        egress.networks.extend(network);
        egress.sources.extend(source);
    }
    pods
}

fn networks_of(table: Option<&Table>, set: &str) -> Vec<IpNet> {
    let set = table.and_then(|table| table.sets.get(set));
    set.into_iter().flat_map(|set| set.elements.keys()).filter_map(|key| network_of(key.first()?)).collect()
}

fn network_of(datum: &Datum) -> Option<IpNet> {
    let Datum::Addresses(first, last) = datum else { return None };
    network_between(*first, *last)
}
