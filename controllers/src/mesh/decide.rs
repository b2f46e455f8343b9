//! The mesh controller's decision: the route of each node to every other node.

use std::collections::BTreeMap;
use std::sync::Arc;

use litek8s_crds::{Route, Routes};

use super::conflict::{Conflict, conflicts};
use super::facts::{NodeFact, PathReports};
use super::links::Links;
use super::relay::{last_resort, last_two_hops, one_hop, standby, two_hops};

/// The routes and conflicts to write into the Nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// Every node's routes.
    pub routes: BTreeMap<String, Routes>,
    /// For nodes that have one: the relay that replaces the current one of a route when it fails, by peer.
    pub standbys: BTreeMap<String, Routes>,
    /// The nodes that are excluded from the mesh, and why.
    pub conflicts: BTreeMap<String, Conflict>,
    /// How many pairs of nodes are direct, relayed, relayed over two hops, and unreachable.
    pub pairs: Pairs,
}

/// The number of pairs by kind of path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pairs {
    /// Connected directly, or without a relay and not yet known to be unreachable.
    pub direct: usize,
    /// Through one relay.
    pub relayed: usize,
    /// Through two relays.
    pub two_hops: usize,
    /// Without a working path.
    pub unreachable: usize,
}

/// The path of a pair. `Hops` holds the first hop of each end, as indexes of nodes.
enum Way {
    Direct,
    Hops(usize, usize),
    Unreachable,
}

/// Returns each node's route to every other node.
///
/// A pair is direct if both ends report that their direct path works. Otherwise it is relayed, provided that there is a
/// relay which both ends reach; this includes new pairs, whose direct path is not proven yet. There is no hysteresis
/// here: agents report a state only once it has settled.
pub fn decide(nodes: &[NodeFact], paths: &PathReports) -> Decision {
    let conflicts = conflicts(nodes);
    let inside = |place: usize| nodes[place].key.is_some() && !conflicts.contains_key(&place);
    let links = Links::new(nodes, paths, inside);
    let members: Vec<usize> = (0..nodes.len()).filter(|place| inside(*place)).collect();
    let peers = members.len().saturating_sub(1);
    let listed = peers <= Routes::LISTED_IN_FULL;
    let names: Vec<Arc<str>> = nodes.iter().map(|node| node.name.as_str().into()).collect();
    let via = |place: usize| Route::Via(names[place].clone());
    let (mut routes, mut standbys) = (vec![Vec::new(); nodes.len()], vec![Vec::new(); nodes.len()]);
    let mut pairs = Pairs::default();
    for (at, &a) in members.iter().enumerate() {
        for &b in &members[at + 1..] {
            let (there, back) = match way(&links, a, b, &mut pairs) {
                Way::Direct if !listed => continue,
                Way::Direct => (Route::Direct, Route::Direct),
                Way::Hops(first, second) => {
                    if first == second
                        && let Some(next) = standby(&links, a, b, first)
                    {
                        standbys[a].push((names[b].clone(), via(next)));
                        standbys[b].push((names[a].clone(), via(next)));
                    }
                    (via(first), via(second))
                }
                Way::Unreachable => (Route::Unreachable, Route::Unreachable),
            };
            routes[a].push((names[b].clone(), there));
            routes[b].push((names[a].clone(), back));
        }
    }
    let name = |place: usize| nodes[place].name.clone();
    let routes = routes.into_iter().enumerate().filter(|(place, _)| inside(*place));
    let standbys = standbys.into_iter().enumerate().filter(|(_, relays)| !relays.is_empty());
    Decision {
        routes: routes
            .map(|(place, all)| (name(place), Routes::new(BTreeMap::from_iter(all), peers)))
            .collect(),
        standbys: standbys.map(|(place, all)| (name(place), Routes::of(BTreeMap::from_iter(all)))).collect(),
        conflicts: conflicts.into_iter().map(|(place, found)| (name(place), found)).collect(),
        pairs,
    }
}

fn way(links: &Links, a: usize, b: usize, pairs: &mut Pairs) -> Way {
    if links.direct(a, b) {
        pairs.direct += 1;
        return Way::Direct;
    }
    if let Some(relay) = one_hop(links, a, b) {
        pairs.relayed += 1;
        return Way::Hops(relay, relay);
    }
    if let Some((first, second)) = two_hops(links, a, b) {
        pairs.two_hops += 1;
        return Way::Hops(first, second);
    }
    if let Some(relay) = last_resort(links, a, b) {
        pairs.relayed += 1;
        return Way::Hops(relay, relay);
    }
    if let Some((first, second)) = last_two_hops(links, a, b) {
        pairs.two_hops += 1;
        return Way::Hops(first, second);
    }
    if links.broken(a, b) {
        pairs.unreachable += 1;
        return Way::Unreachable;
    }
    pairs.direct += 1;
    Way::Direct
}

#[cfg(test)]
mod tests;
