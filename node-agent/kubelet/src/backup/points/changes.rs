//! Decides which files of a restore point a claim needs, and in which batches they are fetched. Pure.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::ensure;
use k8s_openapi::jiff::SignedDuration;
use litek8s_protocol::backup::files::{Changes, Entry, Kind, MAX_PATHS};
use litek8s_volume::usage::Usage;

use crate::volumes::local_path::restore::room_for;

/// The most paths that are remembered. With more, all of the selection is fetched.
const MAX_NEEDED: usize = 50_000;
/// A backup may move a modification time by a nanosecond.
const TIME_TOLERANCE: SignedDuration = SignedDuration::from_micros(1);

/// Paths that are fetched together, and the room that they take.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Batch {
    pub(super) paths: Vec<String>,
    pub(super) room: Usage,
}

pub(super) struct Comparison<'a> {
    selected: &'a [String],
    pub(super) changes: Changes,
    /// The files to fetch. A directory that the claim lacks stands for all of its contents.
    needed: BTreeMap<String, Usage>,
    has_overflowed: bool,
    /// The room for the whole selection.
    all: Usage,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(selected: &'a [String]) -> Self {
        let (changes, needed, all) = Default::default();
        Self { selected, changes, needed, has_overflowed: false, all }
    }

    /// Takes an entry of the restore point, after its directory, with what the claim has at that path.
    pub(super) fn add(&mut self, entry: Entry, existing: Option<&Entry>) -> anyhow::Result<()> {
        let (room, is_directory) = (room_for(entry.size, 1), entry.kind == Kind::Directory);
        grow(&mut self.all, room);
        let list = match existing {
            None => &mut self.changes.added,
            Some(existing) => {
                ensure!(
                    is_directory == (existing.kind == Kind::Directory),
                    "{:?} is a directory in only one of the PVC and the restore point: rename it in the PVC first",
                    entry.path
                );
                if is_directory || !replaces(&entry, existing, self.selected) {
                    self.changes.unchanged += u64::from(!is_directory);
                    return Ok(());
                }
                &mut self.changes.replaced
            }
        };
        list.push(if is_directory { format!("{}/", entry.path) } else { entry.path.clone() });
        self.changes.files += u64::from(!is_directory);
        self.changes.bytes += entry.size;
        let mut parents = Path::new(&entry.path).ancestors().filter_map(Path::to_str);
        let key = parents.find(|it| self.needed.contains_key(*it)).unwrap_or(&entry.path);
        if self.needed.len() < MAX_NEEDED || self.needed.contains_key(key) {
            grow(self.needed.entry(key.to_owned()).or_default(), room);
        } else {
            self.has_overflowed = true;
        }
        Ok(())
    }

    /// The batches for a disk on which that much `fits`, and the room that they need at a time. Unless the replaced files are
    /// `kept`, each batch frees what the next one needs.
    pub(super) fn batches(self, kept: bool, fits: &dyn Fn(Usage) -> bool) -> (Vec<Batch>, Usage) {
        // restic compares every file with every pattern, so many patterns take longer than fetching unchanged files.
        if self.has_overflowed || (self.needed.len() > MAX_PATHS && fits(self.all)) {
            return (vec![Batch { paths: self.selected.to_vec(), room: self.all }], self.all);
        }
        let (mut batches, mut total) = (Vec::<Batch>::new(), Usage::default());
        for (path, room) in self.needed {
            grow(&mut total, room);
            let has_room = |batch: &&mut Batch| {
                let mut sum = batch.room;
                grow(&mut sum, room);
                batch.paths.len() < MAX_PATHS && fits(sum)
            };
            match batches.last_mut().filter(has_room) {
                Some(batch) => {
                    batch.paths.push(path);
                    grow(&mut batch.room, room);
                }
                None => batches.push(Batch { paths: vec![path], room }),
            }
        }
        let largest = batches.iter().map(|it| it.room).max_by_key(|it| it.bytes).unwrap_or_default();
        (batches, if kept { total } else { largest })
    }
}

/// Whether a file of the restore point replaces the claim's. One that was `selected` by its own name always does, since
/// damage need not change a file's size or time.
pub(super) fn replaces(new: &Entry, old: &Entry, selected: &[String]) -> bool {
    let times = new.modified.as_ref().zip(old.modified.as_ref());
    let is_same_time = times.is_some_and(|(new, old)| new.0.duration_since(old.0).abs() <= TIME_TOLERANCE);
    (new.kind, new.size) != (old.kind, old.size) || !is_same_time || selected.contains(&new.path)
}

fn grow(sum: &mut Usage, more: Usage) {
    *sum = Usage { bytes: sum.bytes.saturating_add(more.bytes), inodes: sum.inodes + more.inodes };
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    const MEGABYTE: u64 = 1_000_000;

    fn entry(path: &str, nanosecond: i128) -> Entry {
        let kind = if path.ends_with("dir") { Kind::Directory } else { Kind::File };
        Entry::new(
            path.to_owned(),
            kind,
            MEGABYTE,
            Some(Time(Timestamp::from_nanosecond(nanosecond).unwrap())),
        )
    }

    fn compare(selected: &[String]) -> Comparison<'_> {
        let mut comparison = Comparison::new(selected);
        for (path, existing) in [
            ("changed", Some(5000)),
            ("dir", None),
            ("dir/file", None),
            ("named", Some(0)),
            ("same", Some(1)),
        ] {
            comparison.add(entry(path, 0), existing.map(|time| entry(path, time)).as_ref()).unwrap();
        }
        comparison
    }

    #[test]
    fn only_what_differs_or_is_named_needs_room() {
        let selected = ["named".to_owned()];
        let Changes { added, replaced, unchanged, bytes, .. } = compare(&selected).changes;
        assert_eq!(
            (added.named.join(" "), replaced.named.join(" ")),
            ("dir/ dir/file".into(), "changed named".into())
        );
        assert_eq!((unchanged, bytes), (1, 3 * MEGABYTE));
        for (kept, megabytes) in [(true, 3), (false, 2)] {
            let (batches, room) = compare(&selected).batches(kept, &|it| it.bytes < 3 * MEGABYTE);
            assert_eq!(Vec::from_iter(batches.iter().map(|it| it.paths.join(" "))), ["changed dir", "named"]);
            assert_eq!(room.bytes / MEGABYTE, megabytes);
        }
    }

    #[test]
    fn a_directory_never_replaces_a_link() {
        let link = Entry::new("dir".to_owned(), Kind::Link, 0, None);
        assert!(Comparison::new(&[]).add(entry("dir", 0), Some(&link)).is_err());
    }
}
