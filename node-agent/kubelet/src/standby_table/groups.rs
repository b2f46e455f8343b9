//! The node's assignments, each with what it needs to reach and recognise the other node, and the file that keeps them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use litek8s_protocol::local_path::standby::node::{Assignment, Member};
use serde::{Deserialize, Serialize};

use crate::disk::{read_json, write_json};
use crate::peer::Endpoint;

const VERSION: u32 = 1;
const FILE: &str = "assignments.json";

/// By name.
pub(crate) type Groups = BTreeMap<String, Group>;

/// The generation of each volume.
pub(crate) type Generations = BTreeMap<String, u64>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) assignment: Assignment,
    /// The other node, unless it has left the cluster or has no certificate.
    pub(crate) peer: Option<Endpoint>,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    version: u32,
    groups: Groups,
}

impl Group {
    /// Whether one link can serve both: they differ at most in the step, the addresses and the limit on the loss.
    pub(crate) fn is_same_copy(&self, other: &Self) -> bool {
        let essence = |group: &Self| {
            let Assignment { source, target, volumes, .. } = group.assignment.clone();
            let volumes = volumes.into_iter().map(|it| Member { max_loss_seconds: None, ..it });
            (source, target, Vec::from_iter(volumes), group.peer.clone().map(|peer| peer.certificate))
        };
        essence(self) == essence(other)
    }

    pub(crate) fn generations(&self) -> Generations {
        self.assignment.volumes.iter().map(|member| (member.name.clone(), member.generation)).collect()
    }

    /// As `NAMESPACE/NAME`.
    pub(crate) fn claims(&self) -> BTreeSet<String> {
        self.assignment.volumes.iter().map(|member| member.claim.clone()).collect()
    }
}

/// Blocks.
pub(super) fn load(directory: &Path) -> io::Result<Groups> {
    match read_json::<Saved>(&directory.join(FILE))? {
        Some(saved) if saved.version > VERSION => Err(io::Error::other("a later release has saved them")),
        saved => Ok(saved.map(|saved| saved.groups).unwrap_or_default()),
    }
}

/// Blocks.
pub(crate) fn save(directory: &Path, groups: Groups) -> io::Result<()> {
    write_json(&directory.join(FILE), &Saved { version: VERSION, groups })
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::local_path::standby::node::Step;

    use super::*;

    #[test]
    fn the_assignments_of_a_release_are_read() {
        let state = tempfile::tempdir().unwrap();
        let released = include_str!("../../../../compat/releases/standby-assignments.json");
        std::fs::write(state.path().join("assignments.json"), released).unwrap();
        let groups = load(state.path()).unwrap();
        assert_eq!(
            Vec::from_iter(groups.values().map(|group| group.assignment.step.clone())),
            [Step::Follow, Step::HandOver("1".to_owned()), Step::FailOver("2".to_owned()), Step::Discard]
        );
        let Group { assignment, peer } = groups["a"].clone();
        assert_eq!((assignment.source.as_str(), assignment.target.as_str()), ("node-1", "node-2"));
        let member = Member {
            name: "pvc-1".to_owned(),
            claim: "kept/notes".to_owned(),
            generation: 2,
            source_path: "/srv/a/pvc-1_kept_notes".to_owned(),
            target_path: "/srv/b/pvc-1_kept_notes".to_owned(),
            is_returned: true,
            max_loss_seconds: Some(60),
        };
        assert_eq!(assignment.volumes, [member]);
        let Endpoint { node, addresses, certificate } = peer.unwrap();
        assert_eq!(format!("{node} {addresses:?}"), "node-1 [192.0.2.1:10250, [2001:db8::1]:10250]");
        litek8s_daemon::pki::der_of_pem(&certificate).unwrap();
    }

    #[test]
    fn a_damaged_file_does_not_count_as_empty() {
        let state = tempfile::tempdir().unwrap();
        assert_eq!(load(state.path()).unwrap(), Groups::new());
        let groups =
            Groups::from([("g".to_owned(), Group { assignment: Assignment::default(), peer: None })]);
        save(state.path(), groups.clone()).unwrap();
        assert_eq!(load(state.path()).unwrap(), groups);
        std::fs::write(state.path().join(FILE), "").unwrap();
        assert!(load(state.path()).is_err());
    }
}
