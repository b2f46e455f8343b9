//! The file format of backups: the whole cluster in one file, encrypted with a passphrase. It has all objects and the
//! secrets that all servers share, so whoever has the file and the passphrase can run the cluster on any machine and at
//! any address. The file is written and read in pieces, whatever its size.
//!
//! | bytes | what |
//! |---|---|
//! | 0..8 | `lk8sbkup` |
//! | 8..12 | version, little-endian |
//! | 12..28 | salt of PBKDF2-HMAC-SHA-256 |
//! | 28.. | the encrypted content, in [`sealed`] pieces |
//!
//! The content is a line of JSON with the shared files, followed by the store's snapshot.

pub(crate) mod sealed;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek, Write};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use aws_lc_rs::{pbkdf2, rand};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use litek8s_daemon::files::{Draft, PRIVATE_FILE};
use litek8s_raft::{Opened, Replica};
use serde::{Deserialize, Serialize};

use crate::cluster_key::{CERTIFICATES, ClusterKey};
use crate::shared::{Shared, SharedFileError};
use sealed::{Key, Opening, Sealing};

const MAGIC: &[u8; 8] = b"lk8sbkup";
const VERSION: u32 = 2;
const SALT: usize = 16;
const HEADER: usize = 12 + SALT;
/// The number of iterations that OWASP recommends for PBKDF2-HMAC-SHA-256.
const ROUNDS: NonZeroU32 = match NonZeroU32::new(600_000) {
    Some(rounds) => rounds,
    None => NonZeroU32::MIN,
};

#[derive(Serialize, Deserialize)]
struct Head {
    files: BTreeMap<String, String>,
}

/// Why a server cannot provide the content of a backup now.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    /// The store has no current snapshot, for example because there is no quorum.
    #[error(transparent)]
    Store(litek8s_raft::ExportError),
    /// The cluster's key cannot be read.
    #[error(transparent)]
    Key(io::Error),
    /// This server does not have the key that seals the records in the store.
    #[error("{}", .0.message)]
    OutdatedKey(Box<litek8s_machinery::status::Status>),
    /// One of the other shared files cannot be read.
    #[error(transparent)]
    File(#[from] SharedFileError),
    /// The shared files cannot be encoded.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The content of a backup of everything that was acknowledged before this call. The snapshot is read from the disk as
/// the caller reads it.
pub async fn content(replica: &Replica, shared: &Shared) -> Result<Box<dyn Read + Send>, ContentError> {
    let key = ClusterKey::read(&shared.data_dir).map_err(ContentError::Key)?;
    let snapshot = replica.export().await.map_err(ContentError::Store)?;
    let head = head(shared)?;
    // The key among the files has to open the records in the snapshot.
    key.check_current(&CERTIFICATES.read(&replica.view()))
        .map_err(|status| ContentError::OutdatedKey(status.into()))?;
    Ok(Box::new(Cursor::new(head).chain(snapshot)))
}

/// Writes a backup into an unlinked file of the data directory, and verifies its checksum. Returns the file, at its
/// beginning, and its length.
///
/// # Errors
/// Without a quorum, and when the file would take space that the store needs.
pub async fn temporary(
    replica: &Replica,
    shared: &Shared,
    passphrase: String,
) -> anyhow::Result<(File, u64)> {
    let has_room = replica.disk_status().headroom.is_none_or(|bytes| bytes > replica.snapshot_size());
    ensure!(has_room, "the disk of {} is nearly full: free up some space", shared.data_dir.display());
    let mut content = content(replica, shared).await?;
    let (head, directory) = (new_header()?, shared.data_dir.clone());
    let write = move || {
        let path = directory.join(format!("backup-{}", BASE64_URL_SAFE_NO_PAD.encode(&head[12..])));
        let mut file = litek8s_daemon::platform::create_private(&path)?;
        std::fs::remove_file(&path)?;
        let key = key(&head, &passphrase)?;
        file.write_all(&head)?;
        let mut sealing = Sealing::new(&file, key.clone());
        io::copy(&mut content, &mut sealing)?;
        sealing.finish()?.rewind()?;
        litek8s_raft::check(Box::new(parts(file.try_clone()?, &key)?.1))?;
        file.rewind()?;
        let length = file.metadata()?.len();
        anyhow::Ok((file, length))
    };
    tokio::task::spawn_blocking(write)
        .await?
        .with_context(|| format!("write in {}", shared.data_dir.display()))
}

/// The first line of the content.
pub(crate) fn head(shared: &Shared) -> Result<Vec<u8>, ContentError> {
    let mut head = serde_json::to_vec(&Head { files: shared.read()? })?;
    head.push(b'\n');
    Ok(head)
}

/// Writes a backup. It encrypts what is written into it. The file, with mode 0600, appears only when it is complete.
pub struct Saving {
    to: Sealing<Draft>,
    key: Key,
}

impl Saving {
    /// Starts a backup that will be at `path`.
    pub fn begin(path: &Path, passphrase: &str) -> anyhow::Result<Self> {
        let head = new_header()?;
        let key = key(&head, passphrase)?;
        let begin = || {
            let mut file = Draft::create(path, PRIVATE_FILE)?;
            file.write_all(&head)?;
            Ok::<_, io::Error>(file)
        };
        let file = begin().with_context(|| format!("write {}", path.display()))?;
        Ok(Self { to: Sealing::new(file, key.clone()), key })
    }

    /// Completes the backup and has `check` read all of it. Only then does it replace an existing file.
    pub fn finish<T>(self, check: impl FnOnce(&Backup) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let file = self.to.finish()?;
        let checked =
            Backup::of(file.path(), self.key).map_err(anyhow::Error::from).and_then(|backup| check(&backup));
        let checked = checked.context("the file that was just written cannot be read back")?;
        file.publish()?;
        Ok(checked)
    }
}

impl Write for Saving {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// A backup that was opened for reading.
pub struct Backup {
    path: PathBuf,
    key: Key,
    /// The files that all servers share, by path relative to the data directory.
    pub(crate) files: BTreeMap<String, String>,
}

impl Backup {
    /// Opens the backup at `path`.
    pub(crate) fn open(path: &Path, passphrase: &str) -> anyhow::Result<Self> {
        let open = || {
            let mut head = [0; HEADER];
            File::open(path)?.read_exact(&mut head)?;
            if head[..8] != MAGIC[..] {
                return Err(invalid("not a litek8s cluster snapshot"));
            }
            if head[8..12] != VERSION.to_le_bytes() {
                return Err(invalid("this version of litek8s does not support the snapshot's format"));
            }
            Self::of(path, key(&head, passphrase)?)
        };
        open().with_context(|| format!("read {}", path.display()))
    }

    fn of(path: &Path, key: Key) -> io::Result<Self> {
        let (head, _) = parts(File::open(path)?, &key)?;
        let Head { files } = serde_json::from_slice(&head)?;
        Ok(Self { path: path.to_owned(), key, files })
    }

    /// Opens the snapshot of the store, from its beginning.
    pub fn snapshot(&self) -> Opened {
        let (_, snapshot) = parts(File::open(&self.path)?, &self.key)?;
        Ok(Box::new(snapshot))
    }
}

/// The line of JSON, and a reader of what follows it.
fn parts(mut file: File, key: &Key) -> io::Result<(Vec<u8>, impl Read + Send + use<>)> {
    file.read_exact(&mut [0; HEADER])?;
    let mut content = BufReader::new(Opening::new(file, key.clone()));
    let mut head = Vec::new();
    content.read_until(b'\n', &mut head)?;
    Ok((head, content))
}

/// A header with a new salt.
fn new_header() -> anyhow::Result<[u8; HEADER]> {
    let mut head = [0; HEADER];
    head[..8].copy_from_slice(MAGIC);
    head[8..12].copy_from_slice(&VERSION.to_le_bytes());
    rand::fill(&mut head[12..]).ok().context("failed to get random bytes")?;
    Ok(head)
}

/// Derives the key of a file from the passphrase and the salt in the file's header.
fn key(head: &[u8; HEADER], passphrase: &str) -> io::Result<Key> {
    let mut key = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, &head[12..], passphrase.as_bytes(), &mut key);
    Key::new(&key)
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_comes_back_with_its_passphrase_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.snap");
        let mut saving = Saving::begin(&path, "correct horse").unwrap();
        let content = b"{\"files\":{\"pki/ca.key\":\"secret\\ntext\"}}\n\nsnap\n";
        saving.write_all(content).unwrap();
        assert!(saving.finish::<()>(|_| anyhow::bail!("no")).is_err() && !path.exists());
        let mut saving = Saving::begin(&path, "correct horse").unwrap();
        saving.write_all(content).unwrap();
        saving.finish(|_| Ok(())).unwrap();
        let file = std::fs::read(&path).unwrap();
        assert!(!file.windows(6).any(|bytes| bytes == b"secret"));
        let read = Backup::open(&path, "correct horse").unwrap();
        assert_eq!(read.files, BTreeMap::from([("pki/ca.key".to_owned(), "secret\ntext".to_owned())]));
        let mut snapshot = Vec::new();
        read.snapshot().unwrap().read_to_end(&mut snapshot).unwrap();
        assert_eq!(snapshot, b"\nsnap\n");
        assert!(Backup::open(&path, "battery staple").is_err());
        for at in [0, 9, 13, HEADER, file.len() - 1] {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert!(Backup::open(&path, "correct horse").is_err(), "byte {at}");
        }
        std::fs::write(&path, &file[..20]).unwrap();
        assert!(Backup::open(&path, "correct horse").is_err());
    }
}
