//! The directories that a source sends from. One that is missing, superseded or made anew would wipe the standby, which may
//! be the only good copy by then. Everything here blocks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::Claim;
use litek8s_protocol::local_path::standby::node::Member;
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::replica::Volume;
use serde::{Deserialize, Serialize};

use crate::disk::{absent, read_json, write_json};
use crate::host::Host;
use crate::standby::HANDOVER;
use crate::standby_table::Group;
use crate::volumes::local_path::Store;

/// The extension of the file with the [`Identity`] of each volume's directory.
const IDENTITIES: &str = "roots";
const SPOOL: &str = "spool";

pub(super) struct Roots {
    store: Store,
    node: String,
    members: Vec<Member>,
    identities: PathBuf,
    handover: PathBuf,
    /// For an imported directory, whose disk has no place for it.
    default_spool: PathBuf,
}

/// Tells a directory from a later one of its name. The number of its device may change at a boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    generation: u64,
    inode: u64,
    created: Option<SystemTime>,
}

impl Roots {
    pub(super) fn new(host: &Host, name: &str, group: &Group) -> Self {
        Self {
            store: host.local_volumes.clone(),
            node: host.client.node_name().to_owned(),
            members: group.assignment.volumes.clone(),
            identities: host.standbys.file(name, IDENTITIES),
            handover: host.standbys.file(name, HANDOVER),
            default_spool: host.standbys.file(name, SPOOL),
        }
    }

    /// The volumes without links, if each is the directory that earlier rounds of its generation were sent from.
    pub(super) fn check(&self) -> anyhow::Result<Vec<Volume>> {
        let known: BTreeMap<String, Identity> =
            read_json(&self.identities).ok().flatten().unwrap_or_default();
        let (mut volumes, mut found) = (Vec::new(), BTreeMap::new());
        for Member { name, claim, generation, source_path: path, .. } in self.members.iter().cloned() {
            let wanted = Claim { claim, volume: name.clone(), path, generation, excluded: Vec::new() };
            let root = self.store.newest_copy(&self.node, &wanted)?;
            let metadata = root.metadata()?;
            let identity = Identity { generation, inode: metadata.ino(), created: metadata.created().ok() };
            ensure!(
                known.get(&name).is_none_or(|known| known.generation != generation || *known == identity),
                "the directory {} has been replaced, so the standby keeps the earlier data: to use the standby, run \
                 `litek8s restore claim {claim}`; to use the new directory, run `litek8s volume rebind {claim}`",
                wanted.path,
                claim = wanted.claim
            );
            found.insert(name.clone(), identity);
            volumes.push(Volume { name, root });
        }
        if found != known {
            write_json(&self.identities, &found)?;
        }
        Ok(volumes)
    }

    /// The directory for what has changed and is not sent yet. It is on the disk of the first volume, if possible.
    pub(super) fn spool(&self) -> PathBuf {
        let beside = |member: &Member| {
            self.store.mirror(&member.name, &Path::new(&member.source_path).canonicalize().ok()?)
        };
        let mirror = self.members.first().and_then(beside);
        mirror.map_or_else(|| self.default_spool.clone(), |mirror| mirror.with_extension(SPOOL))
    }

    pub(super) fn forget_handover(&self) -> io::Result<()> {
        absent(fs::remove_file(&self.handover))
    }

    /// Lets the volumes count as standbys of `moment` as soon as they return as such, even after a power cut.
    pub(super) fn record_handover(&self, volumes: &[Volume], moment: Timestamp) -> io::Result<()> {
        for volume in volumes {
            rustix::fs::syncfs(File::open(&volume.root)?)?;
        }
        write_json(&self.handover, &moment)
    }

    /// Removes the spool, and the rest if the node's role as the source `is_over`.
    pub(super) fn clean_up(&self, is_over: bool) {
        if let Err(error) = remove::tree(&self.spool(), Mounts::Refuse) {
            tracing::warn!(%error, "failed to remove a standby's spool, so it still uses disk space");
        }
        if is_over {
            fs::remove_file(&self.identities).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::local_path::inventory::Generation;

    use super::*;

    #[test]
    fn nothing_is_sent_from_a_directory_that_is_missing_replaced_or_superseded() {
        let state = tempfile::tempdir().unwrap();
        let (store, path) = (Store::new(state.path(), None), state.path().join("storage/pvc-1_ns_data"));
        let check = |generation| {
            let source_path = path.display().to_string();
            let roots = Roots {
                store: store.clone(),
                node: "a".to_owned(),
                members: vec![Member {
                    name: "pvc-1".to_owned(),
                    generation,
                    source_path,
                    ..Member::default()
                }],
                identities: state.path().join(IDENTITIES),
                handover: PathBuf::new(),
                default_spool: PathBuf::new(),
            };
            roots.check().err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert!(check(0).contains("is missing"));
        fs::create_dir_all(&path).unwrap();
        assert_eq!(check(0), "");
        fs::rename(&path, state.path().join("lost")).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(check(0).contains("has been replaced"));
        assert_eq!(check(1), "");
        store.record_generation("a", "pvc-1", Generation::parse("2:b:/new").unwrap()).unwrap();
        assert!(check(1).contains("newer data at b:/new"));
    }
}
