//! The highest generation that this node knows of each volume, in `STATE_DIR/volumes/VOLUME.generation`, and the inventory
//! that announces them. The file leaves out the node's own name, so it still holds after a rename.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use anyhow::bail;
use litek8s_daemon::files;
use litek8s_protocol::local_path::inventory::{Generation, Inventory};
use litek8s_protocol::local_path::transfer::Location;

use super::{CHANGED, Store, folder_of};
use crate::disk::entries;

const SUFFIX: &str = ".generation";
/// How many directories, and how many generations, an inventory has. A Node's annotations hold 256 KiB.
const MAX_ANNOUNCED: usize = 200;

/// A pod and the server may bring a generation at the same time.
static RECORDING: Mutex<()> = Mutex::new(());

impl Store {
    /// Here and below, `node` is this node's name.
    pub(crate) fn generation(&self, node: &str, volume: &str) -> Option<Generation> {
        let mut recorded = Generation::parse(&fs::read_to_string(self.generation_file(volume)).ok()?)?;
        if recorded.node.is_empty() {
            node.clone_into(&mut recorded.node);
        }
        Some(recorded)
    }

    /// Never lowers what is recorded.
    pub(crate) fn record_generation(&self, node: &str, volume: &str, mut new: Generation) -> io::Result<()> {
        if new.number == 0 {
            return Ok(());
        }
        let _recording = RECORDING.lock().unwrap_or_else(PoisonError::into_inner);
        if self.generation(node, volume).is_some_and(|old| old.number > new.number || old == new) {
            return Ok(());
        }
        if new.node == node {
            new.node.clear();
        }
        files::private_directory(&self.records)?;
        files::write_private(&self.generation_file(volume), new.to_string().as_bytes())?;
        CHANGED.notify_one();
        Ok(())
    }

    /// Fails if `copy`, on this node, is newer than the generation that the server has `stored`.
    pub(crate) fn check_deletable(
        &self,
        volume: &str,
        copy: Location<'_>,
        stored: &Generation,
    ) -> anyhow::Result<()> {
        match self.generation(copy.node, volume) {
            Some(newest) if newest.number > stored.number && newest.location() == copy => {
                bail!("{} is the volume's newest copy, so it is kept: see `litek8s doctor`", copy.path)
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn inventory(&self, node: &str) -> Inventory {
        let text = |path: &Path| path.display().to_string();
        let mut inventory = Inventory::default();
        let all = self.list();
        let unmounted =
            all.iter().filter(|it| it.location.is_none() && self.check_disk(folder_of(&it.path)).is_err());
        inventory.unmounted = unmounted.take(MAX_ANNOUNCED).map(|it| text(&it.path)).collect();
        let present = all.into_iter().filter(|it| it.location.as_ref() == Some(&it.path));
        for directory in present.take(MAX_ANNOUNCED) {
            if let Ok(target) = directory.path.read_link() {
                inventory.links.insert(text(&directory.path), text(&folder_of(&directory.path).join(target)));
            }
            inventory.entries.insert(text(&directory.path), directory.volume);
        }
        let generations = entries(&self.records).into_iter().flatten().filter_map(|file| {
            let volume = file.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
            Some((volume.to_owned(), self.generation(node, volume)?))
        });
        inventory.generations = generations.take(MAX_ANNOUNCED).collect();
        inventory
    }

    pub(super) fn generation_file(&self, volume: &str) -> PathBuf {
        self.records.join(format!("{volume}{SUFFIX}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_0_3_0_are_read() {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), None);
        fs::create_dir_all(state.path().join("volumes")).unwrap();
        for (stored, node) in [("2::/data/a:b", "here"), ("2:other:/data/a:b", "other")] {
            fs::write(state.path().join("volumes/pvc-1.generation"), stored).unwrap();
            let found = store.generation("here", "pvc-1").unwrap();
            assert_eq!((found.number, found.location()), (2, Location::new(node, "/data/a:b")));
        }
    }
}
