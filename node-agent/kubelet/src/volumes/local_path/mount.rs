//! A `local-path` volume as a pod needs it, and whether its directory may be used or created.

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt;
use litek8s_protocol::local_path::inventory::{Generation, PREDECESSORS};
use litek8s_protocol::local_path::{CREATED, LINK};

use super::store::{Missing, Store};

/// A PersistentVolume of the class `local-path` on this node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LocalPath {
    name: String,
    link: Option<PathBuf>,
    state: State,
    /// `NAMESPACE/NAME`.
    claim: String,
    generation: Generation,
    predecessors: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    /// It has the claim that it was provisioned for, and no container has mounted it.
    New,
    Used,
    /// A server before 0.2.0 has provisioned it at this second, and does not say.
    Unknown(i64),
}

impl LocalPath {
    pub(crate) fn of(volume: &PersistentVolume, node: &str) -> Option<Self> {
        let (name, annotations) = (volume.name_any(), volume.annotations());
        let spec = volume.spec.as_ref()?;
        let generation =
            Generation::of(annotations, &spec.local.as_ref()?.path).filter(|it| it.node == node)?;
        let reference = spec.claim_ref.clone().unwrap_or_default();
        let claim = reference.uid.as_deref();
        let state = match annotations.get(CREATED).map(String::as_str) {
            _ if claim.is_none() || name.strip_prefix("pvc-") != claim => State::Used,
            Some("false") => State::New,
            Some(_) => State::Used,
            None => State::Unknown(volume.creation_timestamp().map_or(i64::MAX, |time| time.0.as_second())),
        };
        Some(Self {
            name,
            link: annotations.get(LINK).map(PathBuf::from),
            state,
            claim: [reference.namespace, reference.name].map(Option::unwrap_or_default).join("/"),
            generation,
            predecessors: annotations.get(PREDECESSORS).cloned(),
        })
    }

    /// Makes its directory `path` ready. Blocks.
    pub(crate) fn open(&self, state_dir: &Path, path: &Path) -> anyhow::Result<()> {
        let store = Store::new(state_dir, None);
        let is_new = match self.state {
            State::New => true,
            State::Used => false,
            State::Unknown(provisioned) => store.recording_since().is_ok_and(|since| since <= provisioned),
        };
        let Self { name, claim, generation, .. } = self;
        self.check_newest(&store)?;
        if !path.exists() {
            self.check_no_orphan(&store)?;
        }
        ensure!(
            !store.is_recreated(name, generation.number, path),
            "the directory {} was lost and has been recreated: once its data is complete, run `litek8s \
             volume rebind {claim}`",
            path.display()
        );
        let opened = match &self.link {
            Some(link) => store.open_linked(name, link, path, is_new),
            None => store.open(name, path, is_new),
        };
        // A full system disk keeps no pod from its data.
        let warn = |error: std::io::Error| tracing::warn!(volume = name, %error, "failed to record a volume, continuing");
        match opened {
            Ok(()) => {
                store.record_generation(&generation.node, name, generation.clone()).unwrap_or_else(warn);
                store.forget_missing(name).unwrap_or_else(warn);
                Ok(())
            }
            Err(error) if error.is::<Missing>() => {
                store.record_missing(name, generation.number, path).unwrap_or_else(warn);
                bail!(
                    "{error}. If the data is lost, `litek8s restore claim --missing` restores it from a \
                     backup. Without a backup, `litek8s restore claim {claim} --empty` starts the application \
                     without its data"
                )
            }
            Err(error) => Err(error),
        }
    }

    fn check_newest(&self, store: &Store) -> anyhow::Result<()> {
        let Self { name, claim, generation, .. } = self;
        match store.generation(&generation.node, name).filter(|newest| newest.supersedes(generation)) {
            Some(newest) => bail!(
                "the volume has newer data at {}: to use it, run `litek8s volume rebind {claim} --evict`",
                newest.location()
            ),
            None => Ok(()),
        }
    }

    /// A restored server may provision a claim before this node has announced its directories, or name a deleted
    /// volume whose claim was created again since.
    fn check_no_orphan(&self, store: &Store) -> anyhow::Result<()> {
        let Self { name, claim, generation, predecessors: Some(known), .. } = self else { return Ok(()) };
        let inventory = store.inventory(&generation.node);
        for (volume, entry) in inventory.made_for(&generation.node, claim) {
            ensure!(
                volume == name || known.split(',').any(|it| it == volume),
                "this node has data from an earlier PVC with the same name: to use it, run `litek8s \
                 volume rebind {claim} --directory {entry} --evict`; to start without it, move that \
                 directory out of its parent directory"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::{Duration, SystemTime};

    use litek8s_protocol::local_path::NODE;
    use litek8s_protocol::local_path::inventory::GENERATION;
    use serde_json::{Value, from_value, json};

    use super::*;

    const ENTRY: &str = "storage/pvc-1_ns_data";

    /// Opens `pvc-1` on a node, and returns the error's text.
    fn open(state: &Path, node: &str, mut annotations: Value) -> String {
        annotations[NODE] = json!(node);
        let volume = json!({"metadata": {"name": "pvc-1", "annotations": annotations},
            "spec": {"claimRef": {"uid": "1", "namespace": "ns", "name": "data"}, "local": {"path": state.join(ENTRY)}}});
        let volume = LocalPath::of(&from_value(volume).unwrap(), node).unwrap();
        volume.open(state, &state.join(ENTRY)).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn a_copy_that_the_volume_has_left_needs_a_later_generation() {
        let directory = tempfile::tempdir().unwrap();
        let (state, moved) = (directory.path(), Generation::parse("5:n2:/new").unwrap());
        assert_eq!(open(state, "n1", json!({})), "");
        Store::new(state, None).record_generation("n1", "pvc-1", moved).unwrap();
        assert!(open(state, "n1", json!({GENERATION: "4"})).contains("newer data at n2:/new"));
        assert_eq!(open(state, "n1", json!({GENERATION: "6"})), "");
        assert_eq!(open(state, "renamed", json!({GENERATION: "4"})), "");
    }

    #[test]
    fn no_directory_is_created_or_restored_beside_one_that_the_server_did_not_know() {
        let state = tempfile::tempdir().unwrap();
        fs::create_dir_all(state.path().join("storage/pvc-0_ns_data")).unwrap();
        assert!(open(state.path(), "n1", json!({PREDECESSORS: ""})).contains("pvc-0_ns_data --evict"));
        assert_eq!(open(state.path(), "n1", json!({PREDECESSORS: "pvc-0"})), "");
        Store::new(state.path(), None).delete("pvc-1", &state.path().join(ENTRY)).unwrap();
        fs::create_dir(state.path().join("storage/pvc-2_ns_data")).unwrap();
        assert!(
            open(state.path(), "n1", json!({CREATED: "true", PREDECESSORS: "pvc-0"}))
                .contains("pvc-2_ns_data")
        );
    }

    #[test]
    fn a_directory_that_is_made_again_waits_for_the_next_generation() {
        let state = tempfile::tempdir().unwrap();
        let open = |generation| open(state.path(), "n1", json!({CREATED: "true", GENERATION: generation}));
        assert!(open("0").contains("is missing"));
        let record = fs::File::open(state.path().join("volumes/pvc-1.missing")).unwrap();
        record.set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
        fs::create_dir_all(state.path().join(ENTRY)).unwrap();
        assert!(open("0").contains("once its data is complete"));
        assert_eq!(open("1"), "");
    }

    #[test]
    fn a_node_without_records_creates_only_what_cannot_have_had_data() {
        for (claim, created, year, is_created) in [
            ("1", Some("false"), 2000, true),
            ("2", Some("false"), 2000, false),
            ("1", Some("true"), 2999, false),
            ("1", None, 2000, false),
            ("1", None, 2999, true),
        ] {
            let mut volume: PersistentVolume = from_value(json!({
                "metadata": {"name": "pvc-1", "creationTimestamp": format!("{year}-01-01T00:00:00Z"), "annotations": {NODE: "n1"}},
                "spec": {"claimRef": {"uid": claim}, "local": {"path": "/"}},
            }))
            .unwrap();
            volume.annotations_mut().extend(created.map(|value| (CREATED.to_owned(), value.to_owned())));
            assert_eq!(LocalPath::of(&volume, "n2"), None);
            let state = tempfile::tempdir().unwrap();
            let path = state.path().join("storage/pvc-1_ns_data");
            let opened = LocalPath::of(&volume, "n1").unwrap().open(state.path(), &path);
            assert_eq!([opened.is_ok(), path.exists()], [is_created; 2], "{claim} {created:?} {year}");
        }
    }
}
