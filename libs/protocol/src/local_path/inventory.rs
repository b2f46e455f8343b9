//! What a node's disks say about its volumes. They outlast a restore of the servers, and so show where the store is behind.
//!
//! A volume's generation rises whenever it gets another directory. Every node with a copy records the highest one, and
//! where that is. It mounts no other copy for an older PersistentVolume, and does not delete the newest for one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::transfer::Location;
use super::{LINK, NODE, provisioned_for};
use litek8s_podspec::Labels;

/// On a Node, by the node: its volume directories and their generations ([`Inventory`]), as JSON.
pub const INVENTORY: &str = "litek8s.dev/local-path-inventory";
/// On a PersistentVolume, by `litek8s volume`: the number of its generation, 0 by default.
pub const GENERATION: &str = "litek8s.dev/local-path-generation";
/// On a Node, by the server, followed by a volume's name: its [`Generation`] in the store. It is there until the node has
/// recorded it, and beside every request to delete.
pub const GENERATION_PREFIX: &str = "generation.local-path.litek8s.dev/";
/// On a new PersistentVolume, by the server: the earlier volumes of its claim's name that the server knew of, separated by
/// commas. A node that has another one creates no empty directory beside it.
pub const PREDECESSORS: &str = "litek8s.dev/local-path-predecessors";
/// Annotation of a PVC, by the user: `true` gives it an empty volume, although a node has an unused copy of an
/// earlier PVC of that name.
pub const START_EMPTY: &str = "litek8s.dev/start-empty";
/// Condition of a Node: its disk is short of space because of the claims that the message names.
pub const VOLUME_PRESSURE: &str = "litek8s.dev/VolumePressure";

/// Where a volume is from one move to the next, written as `NUMBER:NODE:PATH`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// A later one has a higher number.
    pub number: u64,
    /// The node's name.
    pub node: String,
    /// The volume's [entry](super::entry), or its imported directory.
    pub path: String,
}

impl Generation {
    /// That of a PersistentVolume with these annotations and this `spec.local.path`, if it is of `local-path`.
    pub fn of(annotations: &Labels, path: &str) -> Option<Self> {
        Some(Self {
            number: annotations.get(GENERATION).and_then(|number| number.parse().ok()).unwrap_or(0),
            node: annotations.get(NODE)?.clone(),
            path: annotations.get(LINK).map_or(path, String::as_str).to_owned(),
        })
    }

    /// From its written form.
    pub fn parse(text: &str) -> Option<Self> {
        let (number, location) = text.split_once(':')?;
        let Location { node, path } = Location::parse(location)?;
        Some(Self { number: number.parse().ok()?, node: node.to_owned(), path: path.to_owned() })
    }

    /// Its node and path.
    pub fn location(&self) -> Location<'_> {
        Location::new(&self.node, &self.path)
    }

    /// Whether `other` names a copy that the volume has left since.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.number > other.number && self.location() != other.location()
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.number, self.location())
    }
}

/// The volumes of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inventory {
    /// The volume of each directory outside of the trash, by its entry.
    pub entries: BTreeMap<String, String>,
    /// The entries whose disk is missing. They may come back with it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unmounted: BTreeSet<String>,
    /// Where the entries of a `pathPattern` lead.
    pub links: BTreeMap<String, String>,
    /// The highest that the node knows of, by volume. Generation 0 is left out.
    pub generations: BTreeMap<String, Generation>,
}

impl Inventory {
    /// From a Node's annotations. That of a node with a kubelet is empty.
    pub fn of(annotations: &Labels) -> Self {
        annotations.get(INVENTORY).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Whether the node knows that a volume has left its `copy`.
    pub fn is_superseded(&self, volume: &str, copy: Location<'_>) -> bool {
        self.generations.get(volume).is_some_and(|newest| newest.location() != copy)
    }

    /// The volumes that were made for a claim `NAMESPACE/NAME` and have not left this `node`, each with its entry.
    pub fn made_for(&self, node: &str, claim: &str) -> Vec<(&str, &str)> {
        let all = self.entries.iter().map(|(entry, volume)| (volume.as_str(), entry.as_str()));
        all.filter(|(_, entry)| claim_of(entry).as_deref() == Some(claim))
            .filter(|(volume, entry)| !self.is_superseded(volume, Location::new(node, entry)))
            .collect()
    }

    /// The directory that a volume's path leads to.
    pub fn resolve<'a>(&'a self, path: &'a str) -> &'a str {
        self.links.get(path).map_or(path, String::as_str)
    }
}

/// The highest generation of a volume that any of these nodes knows of.
pub fn newest<'a>(nodes: impl IntoIterator<Item = &'a Inventory>, volume: &str) -> Option<&'a Generation> {
    nodes.into_iter().filter_map(|node| node.generations.get(volume)).max_by_key(|it| it.number)
}

/// `NAMESPACE/NAME` of the claim for which an [entry](super::entry) was made.
pub fn claim_of(entry: &str) -> Option<String> {
    provisioned_for(Path::new(entry))?;
    let mut parts = entry.rsplit('/').next()?.split('_').skip(1);
    Some(format!("{}/{}", parts.next()?, parts.next()?))
}
