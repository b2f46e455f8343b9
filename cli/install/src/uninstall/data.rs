//! Deletes cluster data and volumes, each only when asked to. It never enters a mount or follows a link to delete data.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use anyhow::ensure;
use litek8s_daemon::mounts::parse as parse_mounts;

use crate::directories::{Directories, Snapshots};
use crate::machine::Machine;
use crate::options::Uninstall;
use crate::service::CONFIG_DIR;

/// The directory of `local-path` volumes in a state directory, and how their names begin.
const STORAGE: &str = "storage";
const VOLUME_PREFIXES: [&str; 2] = ["pvc-", "imported-"];
/// Deleted volumes, in that directory.
const TRASH: &str = ".trash";
/// Standby copies of other nodes' volumes, in that directory.
const STANDBYS: &str = ".standby";
/// Beside it: a link to each volume, wherever that is.
const RECORDS: &str = "volumes";
/// Likewise: a file `GROUP.copies` for each group of standby copies, whose JSON names their `folders`.
const STANDBY_RECORDS: &str = "standbys";
/// Entries of every restic repository.
const REPOSITORY: [&str; 3] = ["config", "data", "keys"];

/// The snapshots that `--delete-data` may leave, if it would delete their passphrase. A directory that seems empty counts
/// too, because its disk may not be mounted.
pub(super) fn outlasting_snapshots(machine: &Machine, directories: &Directories) -> BTreeSet<Snapshots> {
    let mounts: Vec<PathBuf> = machine.mounts().into_iter().map(|mount| mount.point).collect();
    let roots = directories.owned.iter().map(PathBuf::as_path).chain([Path::new(CONFIG_DIR)]);
    let roots = Vec::from_iter(roots.filter(|root| !machine.path(root).is_symlink()));
    let fstab = machine.read("/etc/fstab").unwrap_or_default();
    let disks = Vec::from_iter(parse_mounts(&fstab).map(|(point, _)| point).chain(mounts.clone()));
    let is_deleted = |path: &Path, mounts: &[PathBuf]| {
        let path = machine.resolve(path);
        // A `..` remains in a path that does not exist now, and may lead anywhere.
        !path.components().any(|part| part == Component::ParentDir)
            && roots.iter().map(|root| machine.resolve(root)).any(|root| {
                let is_between =
                    |mount: &PathBuf| *mount != root && mount.starts_with(&root) && path.starts_with(mount);
                path.starts_with(&root) && !mounts.iter().any(is_between)
            })
    };
    let defaults = directories.data.iter().map(|data_dir| Snapshots::in_data_dir(data_dir));
    let all =
        defaults.filter(|it| machine.exists(&it.directory)).chain(directories.snapshots.iter().cloned());
    all.map(|it| Snapshots { directory: follow_link(machine, &it.directory), ..it })
        .filter(|it| machine.exists(&it.passphrase) && is_deleted(&it.passphrase, &mounts))
        .filter(|it| !is_deleted(&it.directory, &disks))
        .collect()
}

/// Where a path leads, even if a link's target is missing. The link itself may be deleted before a second run.
fn follow_link(machine: &Machine, path: &Path) -> PathBuf {
    let target = path.ancestors().find_map(|link| {
        let mut target = link.parent()?.join(machine.path(link).read_link().ok()?);
        target.extend(path.strip_prefix(link).ok()?);
        Some(target)
    });
    machine.resolve(target.as_deref().unwrap_or(path))
}

/// Returns what stays, and why. So do the `passphrases`.
pub(super) fn delete(
    machine: &Machine,
    directories: &Directories,
    passphrases: &[PathBuf],
    asked: Uninstall,
) -> anyhow::Result<Vec<String>> {
    // An agent that was started by hand may have had another directory beside the default.
    let beside: Vec<PathBuf> = directories.owned.iter().flat_map(|owned| machine.entries(owned)).collect();
    let mut storages: Vec<PathBuf> =
        directories.state.iter().chain(&beside).map(|directory| directory.join(STORAGE)).collect();
    storages.sort_unstable();
    storages.dedup();
    let used = || directories.data.union(&directories.state).filter(|directory| machine.exists(directory));
    if asked.delete_data || asked.delete_volumes {
        for directory in used().chain(&beside) {
            ensure!(
                !machine.is_locked(directory.join("litek8s.lock")),
                "a litek8s process that systemd did not start is using {}: stop it, and run this again",
                directory.display()
            );
        }
    }
    let mounts: Vec<PathBuf> = machine.mounts().into_iter().map(|mount| mount.point).collect();
    let (mut kept, mut elsewhere) = (Vec::new(), Vec::new());
    for storage in &storages {
        if machine.entries(storage) == [storage.join(TRASH)] {
            machine.remove_if_empty(storage.join(TRASH));
        }
        if asked.delete_volumes {
            let is_volume = |path: &PathBuf| {
                path.file_name().is_some_and(|name| {
                    name == TRASH
                        || name == STANDBYS
                        || VOLUME_PREFIXES.iter().any(|it| name.to_string_lossy().starts_with(it))
                })
            };
            let mounts = below(machine, storage, &mounts);
            for volume in machine.entries(storage).into_iter().filter(is_volume) {
                // The directory of a `pathPattern`.
                let is_below =
                    |path: &PathBuf| path.components().all(|part| matches!(part, Component::Normal(_)));
                if let Some(path) = machine.path(&volume).read_link().ok().filter(is_below)
                    && machine.resolve(&volume) == machine.resolve(storage).join(&path)
                    && !mounts.iter().any(|mount| mount != storage && storage.join(&path).starts_with(mount))
                {
                    remove_except(machine, &storage.join(&path), &mounts)?;
                    path.ancestors().for_each(|parent| machine.remove_if_empty(storage.join(parent)));
                }
                remove_except(machine, &volume, &mounts)?;
            }
            machine.remove_if_empty(storage);
        }
        let records = storage.with_file_name(RECORDS);
        for record in machine.entries(&records) {
            let Ok(volume) = machine.path(&record).read_link() else { continue };
            let trash = volume.with_file_name(TRASH);
            if volume.parent() != Some(storage) && (machine.exists(&volume) || machine.exists(&trash)) {
                kept.push(format!(
                    "{}: a volume in a directory that you chose; delete it yourself",
                    volume.display()
                ));
                elsewhere.extend([records.clone(), volume, trash]);
            } else if asked.delete_volumes && volume.parent() == Some(storage) {
                machine.remove(record)?;
            }
        }
        for copies in standbys_elsewhere(machine, storage) {
            kept.push(format!(
                "{}: standby copies in a directory that you chose; delete them yourself",
                copies.display()
            ));
            elsewhere.extend([storage.with_file_name(STANDBY_RECORDS), copies]);
        }
        if !machine.entries(storage).is_empty() {
            let why = if asked.delete_volumes {
                "it contains files that are not volumes"
            } else {
                "the volumes (--delete-volumes)"
            };
            kept.push(format!("{}: {why}", storage.display()));
        }
    }
    if !asked.delete_data {
        kept.extend(
            used().map(|directory| format!("{}: data and keys (--delete-data)", directory.display())),
        );
        return Ok(kept);
    }
    storages.append(&mut elsewhere);
    storages.retain(|storage| !machine.entries(storage).is_empty());
    storages.extend_from_slice(passphrases);
    for folder in beside.iter().filter(|it| REPOSITORY.iter().all(|name| machine.exists(it.join(name)))) {
        kept.push(format!("{}: a backup repository; delete it yourself", folder.display()));
        storages.push(folder.clone());
    }
    let resolved: Vec<PathBuf> = storages.iter().map(|storage| machine.resolve(storage)).collect();
    for owned in &directories.owned {
        if machine.path(owned).is_symlink() {
            kept.push(format!("{}: it is a symbolic link; delete its target yourself", owned.display()));
            continue;
        }
        let mounts = below(machine, owned, &mounts);
        let spared = [storages.clone(), below(machine, owned, &resolved), mounts.clone()].concat();
        // It may be a mount point itself.
        for entry in machine.entries(owned) {
            remove_except(machine, &entry, &spared)?;
        }
        machine.remove_if_empty(owned);
        let mounted = mounts.iter().filter(|path| *path != owned && !path.ends_with(STORAGE));
        kept.extend(mounted.map(|mount| format!("{}: it is a mount point", mount.display())));
    }
    let foreign = used().filter(|directory| !directories.is_owned(directory));
    kept.extend(foreign.map(|directory| {
        format!(
            "{}: it may hold volumes and other files too; check its contents before you delete it",
            directory.display()
        )
    }));
    Ok(kept)
}

/// The directories of the node's standby copies, other than that in `storage`.
fn standbys_elsewhere(machine: &Machine, storage: &Path) -> BTreeSet<PathBuf> {
    let folders = |record: PathBuf| {
        let text = machine.read(&record).filter(|_| record.extension().is_some_and(|it| it == "copies"))?;
        let mut record: serde_json::Value = serde_json::from_str(&text).ok()?;
        serde_json::from_value::<Vec<PathBuf>>(record.get_mut("folders")?.take()).ok()
    };
    let all =
        machine.entries(storage.with_file_name(STANDBY_RECORDS)).into_iter().filter_map(folders).flatten();
    all.filter(|folder| folder != storage)
        .map(|folder| folder.join(STANDBYS))
        .filter(|it| machine.exists(it))
        .collect()
}

/// Deletes [`CONFIG_DIR`], but for mounts and for what [`delete`] has left in it. Returns the mounts that stay.
pub(super) fn delete_config(
    machine: &Machine,
    directories: &Directories,
    passphrases: &[PathBuf],
) -> anyhow::Result<Vec<String>> {
    let config = Path::new(CONFIG_DIR);
    if machine.path(config).is_symlink() {
        machine.remove(config)?;
        return Ok(Vec::new());
    }
    let mounts: Vec<PathBuf> = machine.mounts().into_iter().map(|mount| mount.point).collect();
    let mounts = below(machine, config, &mounts);
    let storages = directories.state.iter().map(|directory| directory.join(STORAGE));
    let mut left: Vec<PathBuf> =
        directories.data.union(&directories.state).chain(passphrases).cloned().chain(storages).collect();
    left.retain(|directory| machine.exists(directory));
    let resolved: Vec<PathBuf> = left.iter().map(|directory| machine.resolve(directory)).collect();
    let spared = [left, below(machine, config, &resolved), mounts.clone()].concat();
    for entry in machine.entries(config) {
        remove_except(machine, &entry, &spared)?;
    }
    machine.remove_if_empty(config);
    let unreported = mounts.iter().filter(|mount| mount.as_path() != config && !directories.is_owned(mount));
    Ok(unreported.map(|mount| format!("{}: it is a mount point", mount.display())).collect())
}

/// Those of the `resolved` paths that are in `directory`, which may be reached through a link, beginning with it.
fn below(machine: &Machine, directory: &Path, resolved: &[PathBuf]) -> Vec<PathBuf> {
    let real = machine.resolve(directory);
    resolved
        .iter()
        .filter_map(|path| path.strip_prefix(&real).ok())
        .map(|rest| directory.join(rest))
        .collect()
}

/// Removes a tree, but for the `spared` paths and the directories that lead to them.
fn remove_except(machine: &Machine, path: &Path, spared: &[PathBuf]) -> anyhow::Result<()> {
    if !spared.iter().any(|spared| spared.starts_with(path)) {
        return machine.remove(path);
    }
    if spared.iter().any(|spared| spared == path) || machine.path(path).is_symlink() {
        return Ok(());
    }
    machine.entries(path).iter().try_for_each(|entry| remove_except(machine, entry, spared))
}
