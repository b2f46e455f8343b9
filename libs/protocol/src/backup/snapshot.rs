//! The paths and tags of litek8s' snapshots in a restic repository. They are a stored format.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// The tag of every snapshot of litek8s.
pub const OURS: &str = "litek8s";
/// The tag of a snapshot that counts as a backup.
pub const COMPLETE: &str = "complete";
/// The tag of one that was read from a directory in use. A claim's newest saves the next backup from reading all files.
pub const PARTIAL: &str = "partial";
/// The tag of the server's snapshot.
pub const SERVER: &str = "server";
/// The one file in the server's snapshot.
pub const SERVER_PATH: &str = "/litek8s/server/snapshot";

/// The directory of the claim `NAMESPACE/NAME` in its snapshots, whichever node has it.
#[must_use]
pub fn claim_path(claim: &str) -> String {
    format!("/litek8s/claims/{claim}")
}

/// A snapshot in a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// All 64 digits.
    pub id: String,
    /// When restic began to write it.
    pub time: Time,
    /// What it holds.
    pub tags: Tags,
    /// The hash of its content. A node of 0.4.0 leaves it empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tree: String,
    /// The ID of the snapshot that this one was copied from, if it is a copy.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub original: String,
}

impl Snapshot {
    /// The snapshot `id`.
    #[must_use]
    pub fn new(id: String, time: Time, tags: Tags) -> Self {
        Self { id, time, tags, tree: String::new(), original: String::new() }
    }

    /// Whether both are the same backup. `restic copy` gives a snapshot another ID. Any node that may add to a repository can
    /// write any tags, but other content has another tree.
    #[must_use]
    pub fn is_same_backup(&self, other: &Self) -> bool {
        self.id == other.id
            || (!self.tree.is_empty()
                && self.tree == other.tree
                && self.time == other.time
                && self.tags == other.tags)
    }

    /// The path of its content.
    #[must_use]
    pub fn path(&self) -> String {
        if self.tags.server { SERVER_PATH.to_owned() } else { claim_path(&self.tags.claim) }
    }
}

/// What a snapshot's tags say. A value has no comma; an empty one has no tag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tags {
    /// Whether it counts as a backup.
    pub complete: bool,
    /// Whether it holds the server's snapshot instead of a claim.
    pub server: bool,
    /// The UID of the namespace `kube-system`.
    pub cluster: String,
    /// That cluster's [timeline](crate::backup::timeline).
    pub timeline: u64,
    /// Shared by the snapshots of one run.
    pub run: String,
    /// When the files were in this state, in RFC 3339. Claims that were frozen together have the same.
    pub moment: String,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The node that wrote it.
    pub node: String,
    /// The generation of the volume.
    pub generation: u64,
    /// The size of the files, without their holes.
    pub bytes: u64,
    /// The number of files and directories.
    pub inodes: u64,
    /// The [patterns](crate::backup::Exclusions) of the paths that it leaves out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<String>,
}

impl Tags {
    /// `None` for a snapshot that litek8s has not written.
    #[must_use]
    pub fn parse(tags: &[String]) -> Option<Self> {
        let has = |name: &str| tags.iter().any(|tag| tag == name);
        let text = |key: &str| {
            tags.iter()
                .find_map(|tag| tag.strip_prefix(key)?.strip_prefix('='))
                .unwrap_or_default()
                .to_owned()
        };
        let number = |key: &str| text(key).parse().unwrap_or(0);
        has(OURS).then(|| Self {
            complete: has(COMPLETE),
            server: has(SERVER),
            cluster: text("cluster"),
            timeline: number("timeline"),
            run: text("run"),
            moment: text("moment"),
            claim: text("claim"),
            volume: text("volume"),
            node: text("node"),
            generation: number("generation"),
            bytes: number("bytes"),
            inodes: number("inodes"),
            excluded: tags.iter().filter_map(|tag| tag.strip_prefix("exclude=")).map(str::to_owned).collect(),
        })
    }

    /// The tags as restic stores them.
    #[must_use]
    pub fn to_list(&self) -> Vec<String> {
        let flags =
            [Some(OURS), Some(if self.complete { COMPLETE } else { PARTIAL }), self.server.then_some(SERVER)];
        let number = |number: u64| if number == 0 { String::new() } else { number.to_string() };
        let values = [
            ("cluster", &self.cluster),
            ("timeline", &number(self.timeline)),
            ("run", &self.run),
            ("moment", &self.moment),
            ("claim", &self.claim),
            ("volume", &self.volume),
            ("node", &self.node),
            ("generation", &number(self.generation)),
            ("bytes", &number(self.bytes)),
            ("inodes", &number(self.inodes)),
        ];
        // restic splits a tag at each comma.
        let pairs = values.iter().copied().chain(self.excluded.iter().map(|pattern| ("exclude", pattern)));
        let pairs = pairs.filter(|(_, value)| !value.is_empty());
        let pairs = pairs.map(|(key, value)| format!("{key}={}", value.replace(',', "_")));
        flags.into_iter().flatten().map(str::to_owned).chain(pairs).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_read_as_they_were_written_and_foreign_ones_are_not() {
        let stored =
            ["litek8s", "complete", "cluster=c", "claim=shop/db", "bytes=7", "exclude=a", "exclude=*.b"]
                .map(str::to_owned);
        let tags = Tags::parse(&stored).unwrap();
        assert_eq!((tags.complete, tags.claim.as_str(), tags.bytes), (true, "shop/db", 7));
        assert_eq!(tags.to_list(), stored);
        assert_eq!(Tags::parse(&stored[1..]), None);
    }

    #[test]
    fn only_a_restored_cluster_tags_its_timeline() {
        let tags = Tags { timeline: 9, ..Tags::default() };
        assert_eq!(tags.to_list(), ["litek8s", "partial", "timeline=9"]);
        assert_eq!(Tags::parse(&tags.to_list()), Some(tags));
    }

    #[test]
    fn no_value_makes_a_partial_snapshot_complete() {
        let tags = Tags { run: "a,complete".to_owned(), ..Tags::default() };
        assert_eq!(tags.to_list(), ["litek8s", "partial", "run=a_complete"]);
    }
}
