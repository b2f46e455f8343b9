//! Where a PersistentVolume is, and the write that gives it another directory. A move, a rebind, a restore and the switch
//! to a standby all end with that write.

use std::path::Path;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use litek8s_podspec::Labels;
use serde_json::{Value, json};

use super::inventory::GENERATION;
use super::transfer::{AHEAD, Location, RENEWED, STARTED, TARGET};
use super::{CREATED, LINK, NODE, node_selector, provisioned_for, suffix_of};

/// The parts of a `local-path` PersistentVolume that say where it is.
#[derive(Debug, Clone, Copy)]
pub struct Placement<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its annotations.
    pub annotations: &'a Labels,
    /// Its `spec.local.path`.
    pub directory: &'a str,
}

impl<'a> Placement<'a> {
    /// Its node, and its [entry](super::entry) or imported directory.
    pub fn location(self) -> Location<'a> {
        let node = self.annotations.get(NODE).map_or("", String::as_str);
        Location::new(node, self.link().unwrap_or(self.directory))
    }

    /// Whether its directory was made for it, and not imported.
    pub fn is_provisioned(self) -> bool {
        self.is_own(self.location().path)
    }

    /// Its `spec.local.path` if it had another entry. The path of a `pathPattern` stays the same below the folder.
    pub fn directory_at(self, entry: &str) -> String {
        let below = self.link().and_then(|link| self.directory.strip_prefix(folder_of(link)));
        below
            .filter(|_| self.follows_pattern(entry))
            .map_or(entry.to_owned(), |below| format!("{}{below}", folder_of(entry)))
    }

    /// The merge patch that ends any move, and puts this `generation` at an `entry` of a `node`. It deletes no copy. The
    /// caller adds the `resourceVersion`.
    pub fn switch(self, node: &Node, entry: &str, generation: u64) -> Value {
        let link = self.link().and(Some(entry)).filter(|entry| self.follows_pattern(entry));
        let mut patch = json!({
            "metadata": {"annotations": {
                NODE: node.metadata.name, LINK: link, GENERATION: generation.to_string(), CREATED: "true",
                AHEAD: null, TARGET: null, STARTED: null, RENEWED: null,
            }},
            "spec": {
                "local": {"path": self.directory_at(entry)},
                "nodeAffinity": {"required": node_selector(node)},
            },
        });
        if !self.is_own(entry) {
            patch["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
        }
        patch
    }

    fn link(self) -> Option<&'a str> {
        self.annotations.get(LINK).map(String::as_str)
    }

    fn is_own(self, entry: &str) -> bool {
        provisioned_for(Path::new(entry)) == Some(self.name)
    }

    /// A second copy on a node is not at the path of a `pathPattern`, which the first one keeps.
    fn follows_pattern(self, entry: &str) -> bool {
        self.is_own(entry) && suffix_of(entry).is_none()
    }
}

/// The generation that follows the `highest` known one. It is at least the Unix time, to exceed also one that a restored
/// server has forgotten and only an absent node knows.
pub fn next_generation(highest: u64, now: Timestamp) -> u64 {
    highest.saturating_add(1).max(u64::try_from(now.as_second()).unwrap_or(0))
}

/// The folder that has an entry.
pub fn folder_of(entry: &str) -> &str {
    entry.rsplit_once('/').unwrap_or_default().0
}
