//! A `local-path` volume as a pod needs it, and whether its directory may still be created.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt;
use litek8s_podspec::local_path::{CREATED, LINK, NODE};

use super::store::Store;

/// A PersistentVolume of the class `local-path` on this node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LocalPath {
    name: String,
    link: Option<PathBuf>,
    state: State,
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
        annotations.get(NODE).filter(|own| *own == node)?;
        let claim = volume.spec.as_ref()?.claim_ref.as_ref().and_then(|claim| claim.uid.as_deref());
        let state = match annotations.get(CREATED).map(String::as_str) {
            _ if claim.is_none() || name.strip_prefix("pvc-") != claim => State::Used,
            Some("false") => State::New,
            Some(_) => State::Used,
            None => State::Unknown(volume.creation_timestamp().map_or(i64::MAX, |time| time.0.as_second())),
        };
        Some(Self { name, link: annotations.get(LINK).map(PathBuf::from), state })
    }

    /// Makes its directory `path` ready. Blocks.
    pub(crate) fn open(&self, state_dir: &Path, path: &Path) -> anyhow::Result<()> {
        let store = Store::new(state_dir, None);
        let is_new = match self.state {
            State::New => true,
            State::Used => false,
            State::Unknown(provisioned) => store.recording_since().is_ok_and(|since| since <= provisioned),
        };
        match &self.link {
            Some(link) => store.open_linked(&self.name, link, path, is_new),
            None => store.open(&self.name, path, is_new),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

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
                "spec": {"claimRef": {"uid": claim}},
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
