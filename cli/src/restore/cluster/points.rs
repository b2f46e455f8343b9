//! The restore points of a cluster: the snapshots in its repository, and those that a server keeps in its data directory.

use std::path::{Path, PathBuf};

use anyhow::Result;
use k8s_openapi::jiff::Timestamp;
use litek8s_command::output::{self, columns, describe_age, describe_size};

use super::repository::Backups;
use crate::repository::catalog::moment;

/// The time in a name such as `NAME-20260301T030000Z.snap`.
pub(super) fn time_of(file: &Path) -> Option<Timestamp> {
    file.file_name()?.to_str()?.strip_suffix(".snap")?.rsplit_once('-')?.1.parse().ok()
}

/// The server's own snapshots, the oldest first.
pub(super) fn files(data_dir: &Path) -> Vec<(Timestamp, PathBuf)> {
    let paths =
        data_dir.join("snapshots").read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files = Vec::from_iter(paths.filter_map(|path| Some((time_of(&path)?, path))));
    files.sort();
    files
}

/// A warning if one of the server's own snapshots is newer than the `chosen` one.
pub(super) fn newer_file(data_dir: &Path, chosen: Option<Timestamp>) -> Option<String> {
    let (time, path) = files(data_dir).pop().filter(|(time, _)| Some(*time) > chosen)?;
    Some(format!(
        "this machine has a newer snapshot, from {time:.0}; to use it, pass --snapshot {}",
        path.display()
    ))
}

pub(super) fn print(repositories: &[Backups], files: &[(Timestamp, PathBuf)]) -> Result<()> {
    let mut points = Vec::new();
    for Backups { catalog, location, .. } in repositories {
        let place = if repositories.len() > 1 { format!(" in {location}") } else { String::new() };
        for backup in catalog.backups.iter().filter(|it| it.tags.server) {
            let restored = i64::try_from(backup.tags.timeline).ok().filter(|second| *second > 0);
            let restored = restored.and_then(|second| Timestamp::from_second(second).ok());
            let source = match (catalog.other_owner(backup), restored) {
                (Some(owner), _) => format!("backup of {owner}"),
                (None, Some(time)) => format!("backup, after the restore of {time:.0}"),
                (None, None) => "backup".to_owned(),
            };
            points.push((
                moment(backup),
                backup.tags.bytes,
                source + &place,
                format!("--point {:.8}", backup.id),
            ));
        }
    }
    for (time, path) in files {
        let bytes = path.metadata().map_or(0, |found| found.len());
        points.push((*time, bytes, "snapshot file".to_owned(), format!("--snapshot {}", path.display())));
    }
    points.sort();
    let rows = points.into_iter().rev().map(|(time, bytes, source, flag)| {
        let age = describe_age(Timestamp::now().duration_since(time).try_into().unwrap_or_default());
        [format!("{time:.0}"), age, describe_size(bytes), source, flag]
    });
    Ok(output::print(columns(["TIME", "AGE", "SIZE", "SOURCE", "RESTORE WITH"], rows))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_snapshot_of_the_server_is_a_warning() {
        let directory = tempfile::tempdir().unwrap();
        let snapshots = directory.path().join("snapshots");
        std::fs::create_dir(&snapshots).unwrap();
        let names = [
            "a-20260301T030000Z.snap",
            "a-before-upgrade-20260302T030000Z.snap",
            "a-20260303T030000Z.snap.7.tmp",
        ];
        for name in names {
            std::fs::write(snapshots.join(name), "").unwrap();
        }
        let warning = |chosen: &str| newer_file(directory.path(), time_of(Path::new(chosen)));
        assert!(warning(names[0]).unwrap().ends_with(names[1]));
        assert_eq!(warning(names[1]), None);
    }
}
