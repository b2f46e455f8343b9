//! Writes the files of a ConfigMap, Secret, downward API or projected volume so that a reader sees all old or all new
//! ones. The layout is upstream's, because programs that reload their configuration watch for just these events:
//!
//! ```text
//! ..2026_01_02_15_04_05.123456789/conf/app.toml
//! ..data -> ..2026_01_02_15_04_05.123456789       replaced by renaming ..data_tmp
//! conf   -> ..data/conf
//! ```
//!
//! Containers mount these volumes read-only, so paths are safe here. Nothing is synced: after a crash the files differ
//! from the payload, and are written again.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown, symlink};
use std::path::{Component, Path, PathBuf};

use crate::error::{Context, DiskError};
use crate::fs_group::FsGroup;
use crate::quota::Quota;
use crate::{directory, sub_path};

const DATA: &str = "..data";
const NEW_DATA: &str = "..data_tmp";

/// One file of a volume.
#[derive(Clone, PartialEq, Eq)]
pub struct ProjectedFile {
    /// Its content.
    pub data: Vec<u8>,
    /// Its permissions, before `fsGroup` adds to them.
    pub mode: u32,
    /// Its owner, if not the agent's user.
    pub owner: Option<u32>,
}

impl std::fmt::Debug for ProjectedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes, mode {:o}, owner {:?}", self.data.len(), self.mode, self.owner)
    }
}

/// The files of a volume by relative path.
pub type Payload = BTreeMap<String, ProjectedFile>;

type Files<'a> = BTreeMap<PathBuf, &'a ProjectedFile>;

/// Makes `payload` the content of the directory `volume`, and says whether it was another before.
///
/// After an error the old content is still whole.
pub fn write(volume: &Path, payload: &Payload, group: Option<FsGroup>) -> Result<bool, DiskError> {
    write_within(volume, payload, group, None)
}

/// Like [`write()`], if the new version fits into `quota` beside the old one. An unchanged payload needs no space.
pub fn write_within(
    volume: &Path,
    payload: &Payload,
    group: Option<FsGroup>,
    quota: Option<&mut Quota>,
) -> Result<bool, DiskError> {
    let files = payload.iter().map(|(path, file)| Ok((clean(path)?, file)));
    let files = files.collect::<Result<Files<'_>, DiskError>>()?;
    let current = fs::read_link(volume.join(DATA)).ok();
    let current = current.filter(|name| holds(&volume.join(name), &files, group).unwrap_or(false));
    let changed = current.is_none();
    let version = match current {
        Some(version) => version,
        None => {
            if let Some(quota) = quota {
                // At most: an inode for each component of each path, and one for the link to its first.
                let inodes = files.keys().map(|path| path.iter().count() + 1).sum();
                quota.reserve(files.values().map(|file| file.data.len()), inodes)?;
            }
            publish(volume, &files, group).context("write", volume)?
        }
    };
    link_and_prune(volume, &files, &version).context("write", volume)?;
    Ok(changed)
}

/// Whether some payload was ever written to `volume` in whole.
pub fn is_written(volume: &Path) -> bool {
    volume.join(DATA).exists()
}

fn clean(path: &str) -> Result<PathBuf, DiskError> {
    sub_path::validate(path)?;
    let cleaned: PathBuf = Path::new(path).components().filter(|part| *part != Component::CurDir).collect();
    let rule = match cleaned.as_os_str().as_encoded_bytes() {
        [] => "must not be empty",
        [b'.', b'.', ..] => "must not start with '..'",
        _ => return Ok(cleaned),
    };
    Err(DiskError::InvalidPath { path: path.to_owned(), rule })
}

fn mode_of(file: &ProjectedFile, group: Option<FsGroup>) -> u32 {
    group.map_or(file.mode, |group| group.file_mode(file.mode)) & 0o777
}

/// Whether `version` has these files and no others but mount points, which a new version would unmount in containers.
fn holds(version: &Path, files: &Files<'_>, group: Option<FsGroup>) -> io::Result<bool> {
    let (mut found, mut directories) = (0, vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(version.join(&directory))? {
            let entry = entry?;
            let (path, metadata) = (directory.join(entry.file_name()), entry.metadata()?);
            if metadata.is_dir() {
                directories.push(path);
                continue;
            }
            let Some(file) = files.get(&path) else {
                if metadata.mode() & 0o777 == 0 && metadata.len() == 0 {
                    continue;
                }
                return Ok(false);
            };
            if metadata.mode() & 0o777 != mode_of(file, group) || fs::read(entry.path())? != file.data {
                return Ok(false);
            }
            found += 1;
        }
    }
    Ok(found == files.len())
}

/// Writes a new version, and points `..data` at it.
fn publish(volume: &Path, files: &Files<'_>, group: Option<FsGroup>) -> io::Result<PathBuf> {
    let name = PathBuf::from(jiff::Timestamp::now().strftime("..%Y_%m_%d_%H_%M_%S.%N").to_string());
    let (version, link) = (volume.join(&name), volume.join(NEW_DATA));
    directory::create(&version, 0o755, group)?;
    let _ = fs::remove_file(&link);
    let published = write_files(&version, files, group)
        .and_then(|()| symlink(&name, &link))
        .and_then(|()| fs::rename(&link, volume.join(DATA)));
    if published.is_err() {
        // On a full disk every attempt would leave one behind.
        let _ = fs::remove_dir_all(&version);
    }
    published.map(|()| name)
}

fn write_files(version: &Path, files: &Files<'_>, group: Option<FsGroup>) -> io::Result<()> {
    let parents: BTreeSet<&Path> = files.keys().flat_map(|path| path.ancestors().skip(1)).collect();
    for parent in parents.into_iter().filter(|parent| !parent.as_os_str().is_empty()) {
        directory::create(&version.join(parent), 0o755, group)?;
    }
    for (path, file) in files {
        let mut new = File::create_new(version.join(path))?;
        fchown(&new, file.owner, group.map(|group| group.gid))?;
        new.set_permissions(Permissions::from_mode(mode_of(file, group)))?;
        new.write_all(&file.data)?;
    }
    Ok(())
}

/// Links the top-level names, and removes other links and versions. Mount points stay.
fn link_and_prune(volume: &Path, files: &Files<'_>, version: &Path) -> io::Result<()> {
    let names: BTreeSet<&OsStr> = files.keys().filter_map(|path| path.iter().next()).collect();
    for name in &names {
        match symlink(Path::new(DATA).join(name), volume.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result?,
        }
    }
    for entry in fs::read_dir(volume)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        if kind.is_symlink() && name != DATA && !names.contains(name.as_os_str()) {
            fs::remove_file(entry.path())?;
        } else if kind.is_dir() && name.as_encoded_bytes().starts_with(b"..") && name != version {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}
