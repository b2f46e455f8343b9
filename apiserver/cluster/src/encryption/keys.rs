//! A member's keys, and the two files that describe them.
//!
//! `secrets-encryption/keys.json` holds the keys, in a directory of its own so that it can be on another medium.
//! `raft/encryption` names the keys that the files beside it need, so that a missing key is never taken for damage.
//!
//! Every log entry and snapshot is encrypted with a key of its own: the HMAC-SHA-256 of its header.
//!
//! | bytes | header |
//! |---|---|
//! | 0..8 | `lk8sseal` |
//! | 8..12 | version, little-endian |
//! | 12..20 | id of the member's key |
//! | 20..36 | random |

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use aws_lc_rs::{hmac, rand};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use litek8s_daemon::files;
use litek8s_raft::disk::{Disk, TEMPORARY};
use serde::{Deserialize, Serialize};

use crate::backup::sealed;

const DIRECTORY: &str = "secrets-encryption";
const FILE: &str = "keys.json";
/// The folder of a data directory with the stores that a reset or restore has replaced.
pub(crate) const REPLACED: &str = "replaced";
/// The name of the marker among the replica's files.
pub(super) const MARKER: &str = "encryption";

pub(super) const MAGIC: &[u8; 8] = b"lk8sseal";
const VERSION: u32 = 1;
pub(super) const HEADER: usize = 36;
const ID: std::ops::Range<usize> = 12..20;

/// The first bytes of an encrypted log entry or snapshot.
pub(super) type Header = [u8; HEADER];

/// A key of this member. It has no `Debug`, so that it cannot get into a log.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Key {
    generation: u64,
    /// 256 random bits in base64. The text itself is the key.
    secret: String,
}

impl Key {
    fn generate(generation: u64) -> io::Result<Self> {
        let mut secret = [0; 32];
        fill(&mut secret)?;
        Ok(Self { generation, secret: BASE64_STANDARD.encode(secret) })
    }

    fn derive(&self, input: &[u8]) -> [u8; 32] {
        let mut derived = [0; 32];
        derived.copy_from_slice(
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes()), input).as_ref(),
        );
        derived
    }

    fn id(&self) -> [u8; 8] {
        let [a, b, c, d, e, f, g, h, ..] = self.derive(b"id");
        [a, b, c, d, e, f, g, h]
    }

    pub(super) fn id_text(&self) -> String {
        format!("{:016x}", u64::from_be_bytes(self.id()))
    }

    /// Whether this key is the one that `header` names.
    pub(super) fn made(&self, header: &Header) -> bool {
        header[ID] == self.id()
    }

    /// The header and the key of a new entry or snapshot.
    pub(super) fn begin(&self) -> io::Result<(Header, sealed::Key)> {
        let mut header = [0; HEADER];
        header[..8].copy_from_slice(MAGIC);
        header[8..12].copy_from_slice(&VERSION.to_le_bytes());
        header[ID].copy_from_slice(&self.id());
        fill(&mut header[ID.end..])?;
        Ok((header, sealed::Key::new(&self.derive(&header))?))
    }
}

fn fill(bytes: &mut [u8]) -> io::Result<()> {
    rand::fill(bytes).map_err(|_| io::Error::other("failed to get random bytes"))
}

#[cfg(target_os = "linux")]
fn device(path: &Path) -> Option<u64> {
    Some(std::os::unix::fs::MetadataExt::dev(&path.metadata().ok()?))
}

/// No member runs there.
#[cfg(not(target_os = "linux"))]
fn device(_: &Path) -> Option<u64> {
    None
}

#[derive(Default, Serialize, Deserialize)]
struct KeyFile {
    keys: Vec<Key>,
}

/// Appends `suffix` to the name of a key file that cannot be parsed, so that a new store gets a new one.
pub(crate) fn set_damaged_keys_aside(data_dir: &Path, suffix: &str) -> io::Result<()> {
    let path = data_dir.join(DIRECTORY).join(FILE);
    if std::fs::read(&path).is_ok_and(|bytes| serde_json::from_slice::<KeyFile>(&bytes).is_err()) {
        std::fs::rename(&path, path.with_file_name(format!("{FILE}.{suffix}")))?;
    }
    Ok(())
}

/// What the replica's files may hold.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    /// The ids of keys.
    keys: Vec<String>,
    plaintext: bool,
}

/// The keys of a member. A change returns a new keyring, after it is durable.
#[derive(Clone)]
pub(super) struct Keyring {
    data_dir: PathBuf,
    /// The newest is last; none while the member does not encrypt.
    keys: Vec<Key>,
    marker: Marker,
}

impl Keyring {
    /// Reads the keys, or creates the first if `disk` is empty. An unchanged directory is not written to.
    pub(super) fn open(disk: &dyn Disk, data_dir: &Path) -> anyhow::Result<Self> {
        let (path, store) = (data_dir.join(DIRECTORY).join(FILE), data_dir.join("raft"));
        let next_step = format!(
            "Restore the key file. If it is lost, run `litek8s server reset --data-dir {0}` and join \
             the other servers again. If there are no other servers, restore a snapshot with \
             `litek8s restore cluster --snapshot FILE --data-dir {0}`",
            data_dir.display()
        );
        let text = files::read_if_exists(&path).with_context(|| format!("read {}", path.display()))?;
        // The parser's message may quote the file.
        let file = text.map_or(Some(KeyFile::default()), |text| serde_json::from_str(&text).ok());
        let KeyFile { keys } = file.with_context(|| format!("{} is damaged. {next_step}", path.display()))?;
        let names = disk.list().with_context(|| format!("list {}", store.display()))?;
        let is_new = names.iter().all(|name| name == MARKER || name.ends_with(TEMPORARY));
        let ids: Vec<String> = keys.iter().map(Key::id_text).collect();
        let found = match names.iter().any(|name| name == MARKER) && !is_new {
            true => {
                serde_json::from_slice::<Marker>(&disk.read(MARKER).context("read raft/encryption")?).ok()
            }
            false => None,
        };
        if let Some(marker) = &found {
            let missing = marker.keys.iter().find(|id| !ids.contains(id)).map_or("", String::as_str);
            let (store, path) = (store.display(), path.display());
            ensure!(
                missing.is_empty(),
                "{store} is encrypted, and its key {missing} is not in {path}. {next_step}"
            );
        }
        // Without a marker, or after a crash between the two files, the replica's files may hold anything.
        let marker = found.filter(|marker| marker.keys.last() == ids.last());
        let is_marked = marker.is_some();
        let marker = marker.unwrap_or(Marker { keys: ids, plaintext: true });
        let keyring = Self { data_dir: data_dir.to_owned(), keys, marker };
        let opened = match (is_new, keyring.keys.is_empty()) {
            (true, true) => keyring.with_key(1, disk).and_then(|keyring| keyring.completed(disk)),
            (true, false) => keyring.completed(disk),
            (false, false) if !is_marked => keyring.save_marker(disk).map(|()| keyring),
            (false, _) => Ok(keyring),
        };
        opened.with_context(|| format!("failed to set up the encryption key in {}", path.display()))
    }

    /// The key that encrypts.
    pub(super) fn newest(&self) -> Option<&Key> {
        self.keys.last()
    }

    pub(super) fn generation(&self) -> u64 {
        self.newest().map_or(0, |key| key.generation)
    }

    pub(super) fn node_key(&self) -> Option<[u8; 32]> {
        self.newest().map(|key| key.derive(b"node"))
    }

    /// The real path of the key file, and whether it is on another file system than the replica's files.
    pub(super) fn place(&self) -> (String, Option<bool>) {
        let path = self.data_dir.join(DIRECTORY).join(FILE);
        let devices = device(&path).zip(device(&self.data_dir.join("raft")));
        (path.canonicalize().unwrap_or(path).display().to_string(), devices.map(|(key, data)| key != data))
    }

    /// Whether the replica's files need the newest key only, and hold no Secret in plaintext.
    pub(super) fn is_complete(&self) -> bool {
        !self.marker.plaintext && self.marker.keys.len() == 1
    }

    /// The key that decrypts what follows `header`.
    pub(super) fn resume(&self, header: &Header) -> io::Result<sealed::Key> {
        if header[8..12] != VERSION.to_le_bytes() {
            return Err(io::Error::other("it was encrypted by a later version of this program"));
        }
        let key = self.keys.iter().rev().find(|key| key.made(header));
        let unknown =
            || io::Error::new(io::ErrorKind::InvalidData, format!("its key is not in {DIRECTORY}/{FILE}"));
        sealed::Key::new(&key.ok_or_else(unknown)?.derive(header))
    }

    /// Adds a key.
    pub(super) fn with_key(&self, generation: u64, disk: &dyn Disk) -> io::Result<Self> {
        let (mut next, key) = (self.clone(), Key::generate(generation)?);
        next.marker.keys.push(key.id_text());
        next.keys.push(key);
        next.save_keys()?;
        next.save_marker(disk)?;
        Ok(next)
    }

    /// Records that only the newest key is in use, and deletes the others unless a store that was set aside may need
    /// them.
    pub(super) fn completed(&self, disk: &dyn Disk) -> io::Result<Self> {
        let Some(newest) = self.newest() else { return Ok(self.clone()) };
        let mut next =
            Self { marker: Marker { keys: vec![newest.id_text()], plaintext: false }, ..self.clone() };
        if next.marker != self.marker {
            next.save_marker(disk)?;
        }
        if self.keys.len() > 1 && self.set_aside().is_empty() {
            next.keys = vec![newest.clone()];
            next.save_keys()?;
        }
        Ok(next)
    }

    /// The paths of `raft.damaged`, `raft.superseded` and `replaced`, if they exist.
    pub(super) fn set_aside(&self) -> Vec<String> {
        let entries = std::fs::read_dir(&self.data_dir).into_iter().flatten().flatten();
        let aside = entries.filter(|entry| {
            entry.file_name() == REPLACED || entry.file_name().to_string_lossy().starts_with("raft.")
        });
        aside.map(|entry| entry.path().display().to_string()).collect()
    }

    fn save_keys(&self) -> io::Result<()> {
        let directory = self.data_dir.join(DIRECTORY);
        files::private_directory(&directory)?;
        // The directory's own name must be durable before anything depends on the key.
        std::fs::File::open(&self.data_dir)?.sync_all()?;
        files::write_private(
            &directory.join(FILE),
            &serde_json::to_vec(&KeyFile { keys: self.keys.clone() })?,
        )
    }

    fn save_marker(&self, disk: &dyn Disk) -> io::Result<()> {
        disk.replace(MARKER, &serde_json::to_vec(&self.marker)?)
    }
}
