//! A volume that comes from a backup. It is written in `FOLDER/.trash/VOLUME.restoring`, and gets its name only when it is
//! complete and synced. That name is a new one, so nothing here touches a directory that a pod has had.

use std::fs::File;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use litek8s_daemon::files;
use litek8s_protocol::backup::files::Paths;
use litek8s_protocol::backup::{Restore, copies};
use litek8s_protocol::local_path::{is_absolute, is_restored, provisioned_for};
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::usage::Usage;

use super::{CHANGED, Store, folder_of, trash};
use crate::disk::{absent, entries};

pub(super) const SUFFIX: &str = ".restoring";
/// The file `STATE_DIR/volumes/VOLUME.damaged` has the name of the last partial result, and the files that it lacks.
const DAMAGED_SUFFIX: &str = ".damaged";

impl Store {
    /// Creates the request's entry, unless an earlier attempt has. `unpack` gets an empty directory, writes the request's
    /// source below it, and returns the files that it has left out. If there are any, the partial entry is created instead.
    pub(crate) fn create_restored(
        &self,
        request: &Restore,
        needed: Usage,
        unpack: impl FnOnce(&Path) -> anyhow::Result<Paths>,
    ) -> anyhow::Result<Paths> {
        let (volume, whole) = (&request.volume, Path::new(&request.entry));
        self.check_restore(request)?;
        let name = format!("{volume}{SUFFIX}");
        let _lock = self.lock(&name).ok().context("another restore of the volume is running")?;
        let record = self.damage_record(volume);
        let missing = match earlier_result(request, &record)? {
            Some(missing) => missing,
            None => {
                let staging = trash::directory(folder_of(whole)).join(name);
                remove::tree(&staging, Mounts::Refuse)?;
                // No pod has had the last partial result, or the volume's generation would have changed.
                if Path::new(&request.partial_entry).exists() {
                    trash::rename(Path::new(&request.partial_entry), &staging)?;
                    remove::tree(&staging, Mounts::Refuse)?;
                }
                self.make_room(whole, needed)?;
                let published = unpack_and_publish(request, &staging, &record, unpack);
                let removed = remove::tree(&staging, Mounts::Refuse);
                let missing = published?;
                removed?;
                missing
            }
        };
        // An earlier attempt may have ended right after its rename.
        File::open(folder_of(whole))?.sync_all()?;
        if self.recorded().get(volume).is_none_or(|path| *path == Path::new(&request.partial_entry)) {
            self.record(volume, result_entry(request, &missing))?;
        }
        CHANGED.notify_one();
        Ok(missing)
    }

    /// Creates a restored entry without any files, with the mode of a new volume. One that exists is left as it is.
    pub(crate) fn create_empty(&self, entry: &Path) -> anyhow::Result<()> {
        let request = Restore {
            volume: provisioned_for(entry)
                .context("this is not the name of a volume's directory")?
                .to_owned(),
            entry: entry.display().to_string(),
            partial_entry: format!("{}{}", entry.display(), copies::PARTIAL_SUFFIX),
            source: "empty".to_owned(),
            // The command checks the generation when it gives the directory to the claim.
            generation: u64::MAX,
            ..Restore::default()
        };
        let create = |root: &Path| {
            litek8s_volume::directory::volume(&root.join(&request.source), 0o777, None)?;
            Ok(Paths::default())
        };
        self.create_restored(&request, Usage::default(), create).map(drop)
    }

    pub(super) fn damage_record(&self, volume: &str) -> PathBuf {
        self.records.join(format!("{volume}{DAMAGED_SUFFIX}"))
    }

    fn check_restore(&self, request: &Restore) -> anyhow::Result<()> {
        let Restore { volume, entry, partial_entry, generation, .. } = request;
        let path = Path::new(entry);
        let is_valid = |it: &str| {
            is_absolute(it)
                && is_restored(it)
                && provisioned_for(Path::new(it)) == Some(volume)
                && folder_of(Path::new(it)) == folder_of(path)
        };
        ensure!(
            is_valid(entry) && is_valid(partial_entry) && copies::is_partial(partial_entry),
            "{entry} is not a valid directory for a backup of {volume}"
        );
        ensure!(
            self.generation("", volume).is_none_or(|newest| newest.number <= *generation),
            "the volume's directory has changed in the meantime: run the command again"
        );
        // `restore claim --into` can give the result of an earlier attempt to another claim.
        let is_taken = |(other, used): &(String, PathBuf)| {
            other != volume && [path, Path::new(partial_entry)].contains(&used.as_path()) && used.exists()
        };
        if let Some((other, used)) = self.recorded().into_iter().find(is_taken) {
            bail!("the volume {other} uses {}: restore into another --folder", used.display());
        }
        let contains = |other: &Path| {
            folder_of(path).starts_with(other)
                || other.canonicalize().is_ok_and(|it| folder_of(path).starts_with(it))
        };
        if let Some(other) = self.list().iter().find(|other| contains(&other.path)) {
            bail!("the directory is inside the volume at {}", other.path.display());
        }
        self.check_disk(folder_of(path))
    }

    /// Leaves to [`trash::erase`] what a killed agent was unpacking in a folder.
    pub(super) fn give_up_restores(&self, folder: &Path) -> std::io::Result<()> {
        for partial in entries(trash::directory(folder))? {
            let name =
                partial.file_name().and_then(|name| name.to_str()).filter(|name| name.ends_with(SUFFIX));
            if let Some(_lock) = name.and_then(|name| self.lock(name).ok()) {
                trash::rename(&partial, &partial.with_extension(trash::ERASING))?;
            }
        }
        Ok(())
    }
}

/// What the directory of an earlier attempt lacks, if there is one that the request may take.
fn earlier_result(request: &Restore, record: &Path) -> std::io::Result<Option<Paths>> {
    if Path::new(&request.entry).try_exists()? {
        return Ok(Some(Paths::default()));
    }
    let record = files::read_if_exists(record)?;
    let record = record.and_then(|json| serde_json::from_str::<(String, Paths)>(&json).ok());
    let is_usable =
        |entry: &str| request.reuse_partial && entry == request.partial_entry && Path::new(entry).is_dir();
    Ok(record.filter(|(entry, _)| is_usable(entry)).map(|(_, missing)| missing))
}

fn unpack_and_publish(
    request: &Restore,
    staging: &Path,
    record: &Path,
    unpack: impl FnOnce(&Path) -> anyhow::Result<Paths>,
) -> anyhow::Result<Paths> {
    files::private_directory(staging).with_context(|| format!("failed to create {}", staging.display()))?;
    // Opened first: `syncfs(2)` reports the write errors since then.
    let disk = File::open(staging)?;
    let missing = unpack(staging)?;
    rustix::fs::syncfs(&disk).context("failed to sync the files")?;
    if missing.is_empty() {
        absent(std::fs::remove_file(record))?;
    } else {
        files::private_directory(folder_of(record))?;
        files::write_private(record, &serde_json::to_vec(&(&request.partial_entry, &missing))?)?;
    }
    trash::rename(&directory_below(staging, &request.source)?, result_entry(request, &missing))?;
    Ok(missing)
}

fn result_entry<'a>(request: &'a Restore, missing: &Paths) -> &'a Path {
    Path::new(if missing.is_empty() { &request.entry } else { &request.partial_entry })
}

/// The directory `source` of a tree that was unpacked at `root`. No link is followed on the way.
fn directory_below(root: &Path, source: &str) -> anyhow::Result<PathBuf> {
    let mut path = root.to_owned();
    for part in Path::new(source.trim_start_matches('/')).components() {
        path.push(part);
        ensure!(
            matches!(part, Component::Normal(_)) && path.symlink_metadata().is_ok_and(|found| found.is_dir()),
            "the backup has no directory {source}"
        );
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use litek8s_protocol::local_path::inventory::{Generation, claim_of};
    use litek8s_protocol::local_path::restored_entry;

    use super::*;

    fn fixture() -> (tempfile::TempDir, Store, Restore) {
        let state = tempfile::tempdir().unwrap();
        let (store, mut request) = (Store::new(state.path(), None), Restore::default());
        request.entry = restored_entry(store.folder.to_str().unwrap(), "pvc-1", "ns", "data", "ab-0");
        request.partial_entry = format!("{}{}", request.entry, copies::PARTIAL_SUFFIX);
        (request.volume, request.source) = ("pvc-1".to_owned(), "/claims/data".to_owned());
        (state, store, request)
    }

    fn unpack(root: &Path) -> anyhow::Result<Paths> {
        fs::create_dir_all(root.join("claims/data/rows"))?;
        Ok(Paths::default())
    }

    #[test]
    fn a_partial_result_has_its_own_name_and_is_taken_again_only_on_request() {
        let (_state, store, mut request) = fixture();
        let mut missing = Paths::default();
        missing.push("photo".to_owned());
        let exist =
            |request: &Restore| [&request.entry, &request.partial_entry].map(|it| Path::new(it).exists());
        let damaged = |root: &Path| unpack(root).map(|_| missing.clone());
        assert_eq!(store.create_restored(&request, Usage::default(), damaged).unwrap(), missing);
        assert_eq!(exist(&request), [false, true]);

        request.reuse_partial = true;
        assert_eq!(
            store.create_restored(&request, Usage::default(), |_| bail!("unpacked twice")).unwrap(),
            missing
        );
        request.reuse_partial = false;
        assert!(store.create_restored(&request, Usage::default(), unpack).unwrap().is_empty());
        assert_eq!((exist(&request), store.list().len()), ([true, false], 1));
    }

    #[test]
    fn a_directory_appears_whole_and_is_taken_again_only_while_it_is_unused() {
        let (_state, store, request) = fixture();
        let entry = Path::new(&request.entry);
        fs::create_dir_all(store.folder.join(".trash/pvc-1.restoring/claims/data/stale")).unwrap();
        let again = || store.create_restored(&request, Usage::default(), |_| bail!("unpacked twice"));
        let first = store.create_restored(&request, Usage::default(), |root| {
            unpack(root)?;
            store.collect_garbage(store.expiry_time(), |_| true);
            assert!(!entry.exists() && again().unwrap_err().to_string().contains("is running"));
            Ok(Paths::default())
        });
        first.and_then(|_| again()).unwrap();
        assert_eq!(entries(entry).unwrap(), [entry.join("rows")]);
        assert_eq!(claim_of(&request.entry).as_deref(), Some("ns/data"));
        store
            .record_generation("n1", "pvc-1", Generation::parse(&format!("1:n1:{}", request.entry)).unwrap())
            .unwrap();
        assert!(again().unwrap_err().to_string().contains("directory has changed in the meantime"));
    }

    #[test]
    fn a_result_that_another_volume_uses_is_neither_erased_nor_taken_again() {
        for is_damaged in [true, false] {
            let (_state, store, request) = fixture();
            let mut missing = Paths::default();
            if is_damaged {
                missing.push("photo".to_owned());
            }
            let first = |root: &Path| unpack(root).map(|_| missing.clone());
            store.create_restored(&request, Usage::default(), first).unwrap();
            let result = result_entry(&request, &missing);
            store.record("pvc-2", result).unwrap();
            fs::write(result.join("newer"), "rows").unwrap();

            let error = store.create_restored(&request, Usage::default(), unpack).unwrap_err();
            assert!(error.to_string().contains("the volume pvc-2 uses"), "{error}");
            assert!(result.join("newer").exists());
        }
    }

    #[test]
    fn an_empty_directory_is_writable_and_replaces_nothing() {
        let (_state, store, request) = fixture();
        let entry = Path::new(&request.entry);
        store.create_empty(entry).unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&entry.metadata().unwrap()) & 0o777, 0o777);
        fs::write(entry.join("rows"), "").unwrap();
        store.create_empty(entry).unwrap();
        assert_eq!(entries(entry).unwrap(), [entry.join("rows")]);
        assert!(store.create_empty(&store.folder.join("pvc-1_ns_data")).is_err());
    }

    #[test]
    fn a_failed_or_killed_restore_leaves_nothing() {
        let (state, store, request) = fixture();
        let fails = |bytes, unpack: &dyn Fn(&Path) -> anyhow::Result<Paths>| {
            store.create_restored(&request, Usage { bytes, inodes: 0 }, unpack).unwrap_err().to_string()
        };
        assert!(fails(u64::MAX, &|_| bail!("unpacked without room")).contains("too full"));
        assert_eq!(fails(0, &|root| unpack(root).and_then(|_| bail!("damaged"))), "damaged");
        unpack(state.path()).unwrap();
        let link = |root: &Path| {
            std::os::unix::fs::symlink(state.path().join("claims"), root.join("claims"))?;
            Ok(Paths::default())
        };
        assert!(fails(0, &link).contains("has no directory"));
        assert!(state.path().join("claims/data/rows").exists() && store.list().is_empty());

        let trash = trash::directory(&store.folder);
        assert!(entries(&trash).unwrap().is_empty());
        unpack(&trash.join("pvc-1.restoring")).unwrap();
        store.collect_garbage(store.expiry_time(), |_| false);
        assert!(entries(&trash).unwrap().is_empty());
    }
}
