//! The directories that no claim uses, as restore points ([`litek8s_protocol::backup::copies`]).

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use anyhow::{Context, ensure};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::copies::Directory;
use litek8s_protocol::local_path::provisioned_for;
use litek8s_volume::tree::Tree;

use super::workspace::replaced_in;
use super::{CHANGED, Store, folder_of, trash};

impl Store {
    /// Describes those of the `entries` that exist, and all replaced files. What is not measured by the `deadline` has no size.
    pub(crate) fn describe_copies(&self, entries: &[String], deadline: Instant) -> Vec<Directory> {
        let deleted = self.all_trash();
        let replaced = deleted.iter().map(|it| it.origin.as_path()).filter(|it| replaced_in(it).is_some());
        let describe = |entry: &Path| {
            let location = self.locate(entry).ok()?;
            let (measured, mut copy) = (measure(&location, deadline).ok(), Directory::default());
            copy.entry = entry.display().to_string();
            copy.bytes = measured.map(|(bytes, _)| bytes);
            copy.time = measured.and_then(|(_, modified)| Timestamp::try_from(modified).ok()).map(Time);
            copy.replaced_in = replaced_in(entry);
            if let Some(deleted) = deleted.iter().find(|it| it.location == location) {
                if copy.time.is_none() || copy.replaced_in.is_some() {
                    copy.time = deleted.expires.checked_sub(trash::RETENTION).ok().map(Time);
                }
                copy.expires = Some(Time(deleted.expires.max(Timestamp::now() + self.expiry_delay())));
            }
            Some(copy)
        };
        entries.iter().map(Path::new).chain(replaced).filter_map(describe).collect()
    }

    /// Where the files of an entry are now. It fails for any path that is not a directory of this store.
    pub(crate) fn locate(&self, entry: &Path) -> anyhow::Result<PathBuf> {
        let listed = self.list().into_iter().find(|it| it.path == entry).and_then(|it| it.location);
        let deleted = || self.all_trash().into_iter().rfind(|it| it.origin == entry).map(|it| it.location);
        listed.or_else(deleted).with_context(|| format!("{} is gone", entry.display()))
    }

    /// Moves a copy to the trash.
    pub(crate) fn discard(&self, entry: &Path) -> anyhow::Result<()> {
        let volume = provisioned_for(entry).context("litek8s has not created this directory")?;
        if self.locate(entry)? == entry {
            self.delete(volume, entry)?;
            CHANGED.notify_one();
        }
        Ok(())
    }

    /// Erases a copy that is in the trash.
    pub(crate) fn erase(&self, entry: &Path) -> anyhow::Result<()> {
        let deleted = Vec::from_iter(self.all_trash().into_iter().filter(|it| it.origin == entry));
        ensure!(!deleted.is_empty() && !entry.exists(), "{} is not in the trash", entry.display());
        deleted.iter().try_for_each(trash::Entry::give_up)?;
        CHANGED.notify_one();
        trash::erase(folder_of(entry))?;
        Ok(self.forget_if_gone(entry)?)
    }

    /// Takes a copy out of the trash, if it is there.
    pub(crate) fn undelete(&self, entry: &Path) -> anyhow::Result<()> {
        ensure!(replaced_in(entry).is_none(), "{} is not a whole volume", entry.display());
        self.locate(entry)?;
        if self.restore(entry)? {
            CHANGED.notify_one();
        }
        Ok(())
    }

    fn all_trash(&self) -> Vec<trash::Entry> {
        self.folders().iter().flat_map(|folder| trash::list(folder)).collect()
    }
}

/// The size of a directory's files, and the latest modification time in it. Times in the future are ignored.
fn measure(directory: &Path, deadline: Instant) -> io::Result<(u64, SystemTime)> {
    let (mut bytes, mut latest, now) = (0, SystemTime::UNIX_EPOCH, SystemTime::now());
    let mut linked = HashSet::new();
    Tree::open(directory)?.visit(Path::new(""), &mut |item| {
        if item.metadata.is_file() && (item.metadata.nlink() < 2 || linked.insert(item.metadata.ino())) {
            bytes += item.metadata.len();
        }
        latest = item.metadata.modified().ok().filter(|it| *it <= now).map_or(latest, |it| it.max(latest));
        if Instant::now() < deadline { Ok(()) } else { Err(ErrorKind::TimedOut.into()) }
    })?;
    Ok((bytes, latest))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_copy_passes_through_the_trash_and_no_other_directory_is_touched() {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), None);
        let (entry, foreign) = (store.folder.join("pvc-1_ns_data"), state.path().join("pvc-2_ns_data"));
        store.open("pvc-1", &entry, true).unwrap();
        std::fs::write(entry.join("rows"), "today").unwrap();
        std::fs::create_dir(&foreign).unwrap();
        let described = || {
            let entries = [&entry, &foreign].map(|it| it.display().to_string());
            let all = store.describe_copies(&entries, Instant::now() + Duration::from_secs(600));
            Vec::from_iter(all.into_iter().map(|it| (it.bytes, it.expires.is_some())))
        };
        assert!(store.erase(&entry).is_err() && store.discard(&foreign).is_err());
        assert_eq!(described(), [(Some(5), false)]);
        store.discard(&entry).unwrap();
        assert_eq!(described(), [(Some(5), true)]);
        store.undelete(&entry).unwrap();
        assert_eq!(described(), [(Some(5), false)]);
        store.discard(&entry).and_then(|()| store.erase(&entry)).unwrap();
        assert!(described().is_empty() && store.undelete(&entry).is_err() && foreign.exists());
    }
}
