//! What an entry of a layer asks for (OCI image specification, "Image Layer Filesystem Changeset"). Touches no file.

use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Dev, FileType};

use super::headers::Records;
use crate::error::{Result, StoreError};
use crate::stream::unreadable;

const WHITEOUT_PREFIX: &[u8] = b".wh.";
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";
/// Bookkeeping of AUFS, in old layers.
const AUFS_PREFIX: &[u8] = b".wh..wh.";
/// Attributes that would steer overlayfs or the host's security module.
const IGNORED_XATTRS: [&[u8]; 3] = [b"trusted.", b"user.overlay.", b"security.selinux"];
const MAX_PATH: usize = 4096;

pub(super) struct Entry {
    /// Relative to the root, without `.` or `..`. Empty for the root itself.
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    pub(super) attributes: Attributes,
}

pub(super) enum Kind {
    Dir,
    File {
        size: u64,
    },
    Symlink {
        target: OsString,
    },
    HardLink {
        target: PathBuf,
    },
    Special {
        file_type: FileType,
        device: Dev,
    },
    /// Deletes `path` of the layers below.
    Whiteout,
    /// Deletes all that the layers below have in the folder `path`.
    Opaque,
}

pub(super) struct Attributes {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
    /// Seconds since 1970.
    pub(super) mtime: i64,
    pub(super) xattrs: Vec<(OsString, Vec<u8>)>,
}

impl Attributes {
    /// For a folder that a layer implies but does not list: as the folder below it, else open to all.
    pub(super) fn inherit(below: Option<Metadata>) -> Self {
        let (uid, gid, mode, mtime) =
            below.map_or((0, 0, 0o755, 0), |it| (it.uid(), it.gid(), it.mode(), it.mtime()));
        Self { uid, gid, mode: mode & 0o7777, mtime, xattrs: Vec::new() }
    }

    fn parse(header: &tar::Header, records: &Records<'_>) -> Result<Self> {
        let mut xattrs = Vec::new();
        for (key, value) in records {
            if key.starts_with(b"GNU.sparse.") {
                return Err(StoreError::invalid("sparse files in PAX format are not supported"));
            }
            if let Some(name) = key.strip_prefix(b"SCHILY.xattr.")
                && !IGNORED_XATTRS.iter().any(|prefix| name.starts_with(prefix))
            {
                xattrs.push((OsStr::from_bytes(name).to_owned(), value.to_vec()));
            }
        }
        let fields = header.as_old();
        let number = |key, field| match record(records, key) {
            Some(text) => {
                String::from_utf8_lossy(text).parse().map_err(|_| StoreError::invalid("malformed PAX header"))
            }
            None => field,
        };
        Ok(Self {
            uid: id(number("uid", or_zero(header.uid(), &fields.uid))?)?,
            gid: id(number("gid", or_zero(header.gid(), &fields.gid))?)?,
            mode: or_zero(header.mode(), &fields.mode)? & 0o7777,
            mtime: header.mtime().ok().and_then(|mtime| mtime.try_into().ok()).unwrap_or(0),
            xattrs,
        })
    }
}

impl Entry {
    /// `None` for an entry that stands for no file.
    pub(super) fn parse(raw: &tar::Entry<'_, impl Read>, records: &Records<'_>) -> Result<Option<Self>> {
        if raw.header().entry_type().is_pax_global_extensions() {
            return Ok(None);
        }
        let attributes = Attributes::parse(raw.header(), records)?;
        let mut path = clean(record(records, "path").unwrap_or(&raw.path_bytes()))?;
        let name = path.file_name().unwrap_or_default().as_bytes().to_vec();
        let kind = if name == OPAQUE_WHITEOUT {
            path.pop();
            Kind::Opaque
        } else if name.starts_with(AUFS_PREFIX) {
            return Ok(None);
        } else if let Some(deleted) = name.strip_prefix(WHITEOUT_PREFIX) {
            if matches!(deleted, b"" | b"." | b"..") {
                return Err(StoreError::invalid("a whiteout must name a file"));
            }
            path.set_file_name(OsStr::from_bytes(deleted));
            Kind::Whiteout
        } else {
            Kind::parse(raw, records)?
        };
        Ok(Some(Self { path, kind, attributes }))
    }
}

impl Kind {
    fn parse(raw: &tar::Entry<'_, impl Read>, records: &Records<'_>) -> Result<Self> {
        let link = raw.link_name_bytes().unwrap_or_default();
        let link = record(records, "linkpath").unwrap_or(&link);
        let special = |file_type| {
            let number = |number: io::Result<Option<u32>>| number.ok().flatten().unwrap_or(0);
            let (major, minor) = (number(raw.header().device_major()), number(raw.header().device_minor()));
            Self::Special { file_type, device: rustix::fs::makedev(major, minor) }
        };
        Ok(match raw.header().entry_type().as_byte() {
            // Before POSIX a folder was a file with a slash.
            b'0' if raw.path_bytes().ends_with(b"/") => Self::Dir,
            b'0' | b'7' | b'S' => Self::File { size: raw.size() },
            b'1' => Self::HardLink { target: clean(link)? },
            b'2' => Self::Symlink { target: OsStr::from_bytes(link).to_owned() },
            b'3' => special(FileType::CharacterDevice),
            b'4' => special(FileType::BlockDevice),
            b'5' => Self::Dir,
            b'6' => special(FileType::Fifo),
            other => return Err(StoreError::Invalid(format!("unknown type {:?}", char::from(other)))),
        })
    }
}

fn record<'a>(records: &Records<'a>, key: &str) -> Option<&'a [u8]> {
    records.iter().rev().find(|(other, _)| *other == key.as_bytes()).map(|(_, value)| *value)
}

/// Drops a leading slash, and `.` and `..` by their spelling alone, as Docker does.
fn clean(path: &[u8]) -> Result<PathBuf> {
    if path.len() > MAX_PATH {
        return Err(StoreError::Invalid(format!("the path is longer than {MAX_PATH} bytes")));
    }
    let mut cleaned = PathBuf::new();
    for component in Path::new(OsStr::from_bytes(path)).components() {
        match component {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir if !cleaned.pop() => {
                return Err(StoreError::invalid("the path leads outside the image"));
            }
            Component::ParentDir | Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    Ok(cleaned)
}

/// A blank number is 0 to Go's reader, which is the one that images are made for.
fn or_zero<T: Default>(number: io::Result<T>, field: &[u8]) -> Result<T> {
    let is_blank = field.iter().all(|byte| matches!(byte, 0 | b' '));
    if is_blank { Ok(T::default()) } else { number.map_err(unreadable) }
}

/// A user or group ID. To `chown`, the highest means "leave as it is".
fn id(number: u64) -> Result<u32> {
    let id = u32::try_from(number).ok().filter(|id| *id != u32::MAX);
    id.ok_or_else(|| StoreError::Invalid(format!("the owner {number} is out of range")))
}
