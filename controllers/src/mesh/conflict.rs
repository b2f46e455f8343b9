//! Finds nodes that claim what an older node has: the same WireGuard key, as on a cloned machine, or an overlapping pod
//! network.
//!
//! # Reasons: Nodes
//!
//! - `SameWireGuardKey`, `SamePodNetwork`: An older Node has the same key or pod network, and keeps it.

use std::collections::BTreeMap;
use std::fmt;

use ipnet::IpNet;

use super::facts::NodeFact;

/// Why a node is kept out of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Conflict {
    /// The named older node has the same WireGuard public key.
    Key(String),
    /// The named older node's pod network overlaps with this one.
    Network(String, IpNet),
}

impl Conflict {
    /// The `reason` of the node's condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Key(_) => "SameWireGuardKey",
            Self::Network(..) => "SamePodNetwork",
        }
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(holder) => write!(
                f,
                "Node {holder}, which is older, has the same WireGuard key: a machine was cloned; delete the key file on the \
                 clone and restart its agent"
            ),
            Self::Network(holder, network) => write!(
                f,
                "Node {holder}, which is older, also has the pod network {network}: delete this Node, \
                 and give its agent a new join token, so that it joins again and gets a new pod network"
            ),
        }
    }
}

/// The nodes to keep out of the mesh, by their index in `nodes`. Of several claimants the oldest wins, then the first
/// by name.
pub(super) fn conflicts(nodes: &[NodeFact]) -> BTreeMap<usize, Conflict> {
    let mut by_age: Vec<usize> = (0..nodes.len()).filter(|place| nodes[*place].key.is_some()).collect();
    by_age.sort_by_key(|place| (nodes[*place].created, &nodes[*place].name));
    let (mut keys, mut networks) = (BTreeMap::<&str, usize>::new(), Vec::<(IpNet, usize)>::new());
    let mut found = BTreeMap::new();
    for place in by_age {
        let node = &nodes[place];
        let Some(key) = node.key.as_deref() else { continue };
        let conflict = if let Some(holder) = keys.get(key) {
            Some(Conflict::Key(nodes[*holder].name.clone()))
        } else {
            network_conflict(nodes, &networks, node)
        };
        if let Some(conflict) = conflict {
            found.insert(place, conflict);
            continue;
        }
        keys.insert(key, place);
        for cidr in &node.pod_cidrs {
            let at = networks.partition_point(|(other, _)| other.network() < cidr.network());
            networks.insert(at, (cidr.trunc(), place));
        }
    }
    found
}

/// Whether a pod network of `node` is taken. `taken` is sorted and free of overlaps, so only the two neighbours can
/// overlap.
fn network_conflict(nodes: &[NodeFact], taken: &[(IpNet, usize)], node: &NodeFact) -> Option<Conflict> {
    node.pod_cidrs.iter().find_map(|cidr| {
        let at = taken.partition_point(|(other, _)| other.network() < cidr.network());
        let neighbours = taken[at.saturating_sub(1)..taken.len().min(at + 1)].iter();
        let mut overlapping = neighbours.filter(|(other, _)| other.contains(cidr) || cidr.contains(other));
        overlapping.next().map(|(_, holder)| Conflict::Network(nodes[*holder].name.clone(), cidr.trunc()))
    })
}
