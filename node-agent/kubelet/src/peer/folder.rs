//! A restic repository on this node's disk, in the layout of restic's local back end. No file of it is ever replaced, and
//! the folder itself is never created: its disk may be missing. Everything here blocks.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{bail, ensure};
use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use litek8s_command::output::describe_size;
use litek8s_daemon::{files, mounts};
use litek8s_protocol::local_path::is_absolute;
use serde::Serialize;

use crate::disk::entries;
use crate::machine;

pub(super) const CONFIG: &str = "config";
pub(super) const DATA: &str = "data";
/// The directory of unfinished files, which restic does not read.
const DRAFTS: &str = "tmp";
/// A draft that has not grown for this long was left by an agent that ended.
const DRAFT_TIMEOUT: Duration = Duration::from_secs(3600);
/// Data leaves a sixteenth of the disk free, or this much: more than eviction asks for, and room for `restic prune`.
const MAX_RESERVE: u64 = 5 << 29;

/// Fails unless a repository can be at `path`.
pub(crate) fn check_folder(path: &Path) -> anyhow::Result<()> {
    ensure!(path.to_str().is_some_and(is_absolute), "{} must be an absolute path without ..", path.display());
    match mounts::missing(path) {
        Some(point) => bail!("/etc/fstab has a disk for {} that is not mounted: mount it", point.display()),
        None => Ok(()),
    }
}

/// Fails with [`ErrorKind::StorageFull`] unless a file of `size` bytes may be added to the repository.
pub(crate) fn check_room(path: &Path, size: u64, is_data: bool) -> io::Result<()> {
    let disk = machine::file_system(path)?.bytes;
    let reserve = if is_data { (disk.capacity / 16).min(MAX_RESERVE) } else { 0 };
    // Some network file systems report no size.
    if disk.capacity > 0 && disk.available < reserve.saturating_add(size) {
        let (left, reserve) = (describe_size(disk.available), describe_size(reserve));
        return Err(io::Error::new(
            ErrorKind::StorageFull,
            format!("{left} are left, and {reserve} must stay free"),
        ));
    }
    Ok(())
}

/// Whether a name is that of a file of restic: the SHA-256 of its content.
pub(super) fn is_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

pub(super) struct Folder(PathBuf);

#[derive(Serialize)]
pub(super) struct Listed {
    name: String,
    size: u64,
}

impl Folder {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        check_folder(path)?;
        match path.join(CONFIG).try_exists() {
            Ok(true) => Ok(Self(path.to_owned())),
            Ok(false) => bail!("{} has no restic repository: if it is on a disk, mount that", path.display()),
            Err(error) => bail!("failed to read {}: {error}", path.display()),
        }
    }

    /// `id` [`is_id`], but for the configuration.
    pub(super) fn file(&self, kind: &str, id: &str) -> PathBuf {
        match kind {
            CONFIG => self.0.join(kind),
            DATA => self.0.join(kind).join(&id[..2]).join(id),
            _ => self.0.join(kind).join(id),
        }
    }

    pub(super) fn list(&self, kind: &str) -> io::Result<Vec<Listed>> {
        let (top, mut listed) = (self.0.join(kind), Vec::new());
        for directory in if kind == DATA { entries(top)? } else { vec![top] } {
            for path in if directory.is_file() { Vec::new() } else { entries(directory)? } {
                let Some(name) = path.file_name().and_then(|it| it.to_str()).filter(|it| is_id(it)) else {
                    continue;
                };
                match path.metadata() {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    found => listed.push(Listed { name: name.to_owned(), size: found?.len() }),
                }
            }
        }
        Ok(listed)
    }

    /// Begins a file of `size` bytes.
    pub(super) fn draft(&self, kind: &str, id: &str, size: u64) -> io::Result<Draft> {
        check_room(&self.0, size, kind == DATA)?;
        let mut random = [0; 32];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| io::Error::other("no random numbers"))?;
        let (path, wanted) = (self.0.join(DRAFTS).join(HEXLOWER.encode(&random)), self.file(kind, id));
        for directory in [parent(&path), &self.0.join(kind), parent(&wanted)] {
            match fs::DirBuilder::new().mode(files::PRIVATE_DIRECTORY).create(directory) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => created.and_then(|()| sync_name(directory))?,
            }
        }
        let file = File::options().write(true).create_new(true).mode(files::PRIVATE_FILE).open(&path)?;
        Ok(Draft { file, path, wanted, hash: Context::new(&SHA256) })
    }

    pub(super) fn remove_old_drafts(&self) {
        for path in entries(self.0.join(DRAFTS)).unwrap_or_default() {
            let age = path.metadata().and_then(|it| it.modified()).ok().and_then(|time| time.elapsed().ok());
            if age > Some(DRAFT_TIMEOUT) && path.file_name().and_then(|it| it.to_str()).is_some_and(is_id) {
                // The next grant tries again.
                drop(fs::remove_file(path));
            }
        }
    }
}

/// Dropping it removes it.
pub(super) struct Draft {
    file: File,
    path: PathBuf,
    wanted: PathBuf,
    hash: Context,
}

impl Draft {
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.file.write_all(bytes)
    }

    /// When this succeeds, content and name survive a power cut.
    pub(super) fn publish(self) -> io::Result<()> {
        if !self.wanted.ends_with(HEXLOWER.encode(self.hash.clone().finish().as_ref())) {
            return Err(io::Error::new(ErrorKind::InvalidData, "the content does not match its name"));
        }
        self.file.sync_all()?;
        match litek8s_volume::directory::rename(&self.path, &self.wanted) {
            // The answer to an earlier request was lost.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            renamed => renamed?,
        }
        sync_name(&self.wanted)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn sync_name(path: &Path) -> io::Result<()> {
    match File::open(parent(path))?.sync_all() {
        // SMB and some FUSE file systems sync no directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}
