//! The records on the disk, in `STATE_DIR/csi`. Each volume has a checkpoint of its own, so a write costs the same however
//! many there are. Everything here blocks.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};

use crate::csi::names::sha256;
use crate::csi::record::Record;

const VERSION: u32 = 1;
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    version: u32,
    boot_id: Option<String>,
    volume: Record,
}

#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) directory: PathBuf,
    /// Without one, every start is taken for a boot.
    boot_id: Option<String>,
}

impl Store {
    pub(crate) fn new(state_dir: &Path) -> Self {
        let boot_id = std::fs::read_to_string(BOOT_ID).ok().map(|id| id.trim().to_owned());
        Self { directory: state_dir.join("csi"), boot_id }
    }

    /// The records, and the SHA-256 of the unique name of each that cannot be read.
    pub(crate) fn load(&self) -> (Vec<Record>, BTreeSet<String>) {
        let (mut records, mut damaged) = (Vec::new(), BTreeSet::new());
        for entry in self.directory.read_dir().into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(hash) = name.strip_suffix(".json") else { continue };
            match self.read(&name) {
                Ok(record) => records.extend(record),
                Err(error) => {
                    tracing::warn!(%error, "failed to load the record of a CSI volume, leaving the volume in use");
                    damaged.insert(hash.to_owned());
                }
            }
        }
        (records, damaged)
    }

    fn read(&self, name: &str) -> Result<Option<Record>, String> {
        let file = Checkpoint::new(&self.directory, name);
        let Some(mut stored) = file.load::<Stored>().map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        if stored.version > VERSION {
            return Err(format!("{} was written by a later release", file.path().display()));
        }
        if self.boot_id.is_none() || stored.boot_id != self.boot_id {
            stored.volume.rebooted();
        }
        Ok(Some(stored.volume))
    }

    /// Stores a record that has a new path, so that it survives a power cut.
    pub(crate) fn save(&self, record: Record) -> io::Result<()> {
        self.file(&record).save(&self.stored(record))
    }

    /// Stores any other change. It need not reach the disk: after a boot, every path is uncertain.
    pub(crate) fn update(&self, record: Record) -> io::Result<()> {
        let file = self.file(&record);
        if record.mounts.is_empty() { file.remove() } else { file.append(&self.stored(record)) }
    }

    fn file(&self, record: &Record) -> Checkpoint {
        Checkpoint::new(&self.directory, &format!("{}.json", sha256(&record.id.unique_name())))
    }

    fn stored(&self, volume: Record) -> Stored {
        Stored { version: VERSION, boot_id: self.boot_id.clone(), volume }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = include_str!("../../../../../compat/releases/csi-volume.json");

    #[test]
    fn a_released_record_opens_and_is_uncertain_after_a_boot() {
        let directory = tempfile::tempdir().unwrap();
        let store =
            |boot: &str| Store { directory: directory.path().to_owned(), boot_id: Some(boot.to_owned()) };
        let hash = sha256("kubernetes.io/csi/disk.example.com^disk-1");
        let file = directory.path().join(format!("{hash}.json"));
        std::fs::write(&file, RELEASED).unwrap();
        let ready = |record: &Record| record.mounts.keys().filter(|path| record.is_ready(path)).count();
        assert_eq!(ready(&store("first").load().0[0]), 2);
        let mut record = store("second").load().0.remove(0);
        assert_eq!((ready(&record), record.targets().count(), record.attached), (0, 2, true));

        record.mounts.pop_last();
        store("second").update(record.clone()).unwrap();
        assert_eq!(store("second").load().0, [record.clone()]);
        for content in ["", &RELEASED.replace("\"version\":1", "\"version\":2")] {
            std::fs::write(&file, content).unwrap();
            assert_eq!(store("second").load(), (Vec::new(), BTreeSet::from([hash.clone()])));
        }
        record.mounts.clear();
        store("second").update(record).unwrap();
        assert!(!file.exists());
    }

    #[test]
    fn mounts_belong_to_their_attachment_until_a_boot() {
        let directory = tempfile::tempdir().unwrap();
        let store =
            |boot: &str| Store { directory: directory.path().to_owned(), boot_id: Some(boot.to_owned()) };
        let mut record = serde_json::from_str::<Stored>(RELEASED).unwrap().volume;
        assert!(!record.was_detached("a"));
        record.attachment = Some("a".to_owned());
        store("first").save(record).unwrap();
        let detached = |boot| ["a", "b"].map(|uid| store(boot).load().0[0].was_detached(uid));
        assert_eq!([detached("first"), detached("second")], [[false, true], [false, false]]);
    }
}
