//! Parses a mount table in the format of `proc_pid_mountinfo(5)`. It reads no file.
//!
//! The crate `procfs` is no replacement: it leaves the escapes in paths, and fails on a path that is not UTF-8.

use std::path::PathBuf;

/// One line of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// The `mnt_id` of the files that were opened on it.
    pub id: u64,
    /// `MAJOR:MINOR` of the file system. Unlike a file's `st_dev`, it is the same in all Btrfs subvolumes.
    pub device: String,
    /// The directory of the file system that is mounted: `/`, except for bind mounts and subvolumes.
    pub root: PathBuf,
    /// The mount point.
    pub point: PathBuf,
    /// Whether mounts below it propagate to and from its peers.
    pub is_shared: bool,
    /// Whether it receives the mounts of a master.
    pub is_slave: bool,
    /// The type, such as `btrfs`.
    pub file_system: String,
    /// A block device such as `/dev/sda2`, or a name such as that of a ZFS dataset.
    pub source: String,
    /// The options of the file system, separated by commas.
    pub super_options: String,
}

/// The mounts of a table, in its order. Bytes that are not UTF-8 become U+FFFD.
pub fn parse(table: impl AsRef<[u8]>) -> Vec<Mount> {
    String::from_utf8_lossy(table.as_ref()).lines().filter_map(parse_line).collect()
}

/// The fields are `ID PARENT DEVICE ROOT POINT OPTIONS [TAG...] - TYPE SOURCE SUPER_OPTIONS`.
fn parse_line(line: &str) -> Option<Mount> {
    let (mount, file_system) = line.split_once(" - ")?;
    let (mount, mut file_system) = (Vec::from_iter(mount.split(' ')), file_system.split(' '));
    let [id, _parent, device, root, point, _options, tags @ ..] = mount.as_slice() else { return None };
    Some(Mount {
        id: id.parse().ok()?,
        device: (*device).to_owned(),
        root: unescape(root).into(),
        point: unescape(point).into(),
        is_shared: tags.iter().any(|tag| tag.starts_with("shared:")),
        is_slave: tags.iter().any(|tag| tag.starts_with("master:")),
        file_system: file_system.next()?.to_owned(),
        source: unescape(file_system.next()?),
        super_options: file_system.next()?.to_owned(),
    })
}

/// Replaces the octal escapes that the kernel's tables and fstab(5) have in common.
pub(crate) fn unescape(field: &str) -> String {
    const ESCAPES: [(&str, &str); 4] = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    ESCAPES.iter().fold(field.to_owned(), |text, (from, to)| text.replace(from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_paths_and_an_empty_source_shift_no_field() {
        let table = b"7 1 0:3 /a\\011b /my\\040-\\040disk\\134040 rw shared:1 master:2 - tmpfs  rw,size=1k\n\
            8 1 8:2 / /caf\xe9 rw - ext4 shared:x rw\n";
        let [odd, latin1] = <[Mount; 2]>::try_from(parse(table)).unwrap();
        let expected = Mount {
            id: 7,
            device: "0:3".into(),
            root: "/a\tb".into(),
            point: "/my - disk\\040".into(),
            is_shared: true,
            is_slave: true,
            file_system: "tmpfs".into(),
            source: String::new(),
            super_options: "rw,size=1k".into(),
        };
        assert_eq!(odd, expected);
        assert_eq!((latin1.id, latin1.is_shared, latin1.is_slave), (8, false, false));
    }
}
