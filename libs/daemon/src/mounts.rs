//! Whether the disk of a directory is there. One with `nofail` may be mounted after the daemons have started, or never.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::mountinfo::unescape;

pub(crate) const MOUNTS: &str = "/proc/self/mounts";
const FSTAB: &str = "/etc/fstab";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The mount point that `/etc/fstab` has for an empty or missing directory, if nothing is mounted there. Blocks.
pub fn missing(directory: &Path) -> Option<PathBuf> {
    if directory.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return None;
    }
    let read = |file| std::fs::read(file).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    first_unmounted(&std::path::absolute(directory).ok()?, &read(FSTAB)?, &read(MOUNTS)?)
}

/// Waits while the directory's disk is [`missing`].
pub async fn wait(directory: &Path) {
    let Some(mount_point) = missing(directory) else { return };
    tracing::warn!(
        directory = %directory.display(),
        "failed to open the directory: {FSTAB} has a disk for {} that is not mounted, waiting for it",
        mount_point.display()
    );
    while missing(directory).is_some() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The mount point and the file system's type of each entry of a table in the format of fstab(5).
pub fn parse(table: &str) -> impl Iterator<Item = (PathBuf, &str)> {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.trim_end().split([' ', '\t']).filter(|field| !field.is_empty()).skip(1);
        Some((unescape(fields.next()?).into(), fields.next()?))
    })
}

fn first_unmounted(directory: &Path, fstab: &str, mounts: &str) -> Option<PathBuf> {
    let directory = resolve(directory);
    let wanted = parse(fstab).map(|(point, _)| point).filter(|point| point.parent().is_some());
    let is_mounted = |point: &Path| parse(mounts).any(|(other, kind)| other == point && kind != "autofs");
    wanted.filter(|point| directory.starts_with(point)).find(|point| !is_mounted(point))
}

/// Follows the links in the part of a path that exists, and a link to a target that does not.
fn resolve(path: &Path) -> PathBuf {
    let resolved = path.ancestors().find_map(|ancestor| {
        let target = || Some(ancestor.parent()?.join(ancestor.read_link().ok()?));
        Some(ancestor.canonicalize().ok().or_else(target)?.join(path.strip_prefix(ancestor).ok()?))
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unmounted_entry_above_the_directory_is_missing() {
        let fstab = "# a /srv ext4\nUUID=1 / ext4 defaults\nb none swap sw\n\nUUID=2\t/srv/my\\040disk/  ext4 nofail\r\n";
        let links = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/srv/my disk/data", links.path().join("data")).unwrap();
        for (directory, mounts, is_missing) in [
            (Path::new("/srv/my disk/data"), "", true),
            (&links.path().join("data/agent"), "", true),
            (Path::new("/srv/my disk"), "systemd-1 /srv/my\\040disk autofs rw 0 0", true),
            (Path::new("/srv/my disk/data"), "/dev/sdb /srv/my\\040disk ext4 rw 0 0", false),
            (Path::new("/srv/my disk 2"), "", false),
        ] {
            let expected = is_missing.then(|| PathBuf::from("/srv/my disk"));
            assert_eq!(first_unmounted(directory, fstab, mounts), expected, "{directory:?} {mounts}");
        }
    }
}
