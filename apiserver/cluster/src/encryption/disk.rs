//! The replica's directory behind this member's keys. Snapshots are encrypted as a whole. In the log, only the entries
//! that can have a Secret's values are, with all their metadata. What is not encrypted is read as it is.

use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use litek8s_raft::disk::{Disk, DiskFile, Space};
use litek8s_store::{Command, Entry};

use super::keys::{HEADER, Keyring, MAGIC, MARKER};
use super::snapshot;
use crate::backup::sealed::TAG;

pub(super) struct EncryptedDisk {
    disk: Arc<dyn Disk>,
    /// Only the task that rotates replaces it.
    keyring: RwLock<Arc<Keyring>>,
}

impl EncryptedDisk {
    pub(super) fn open(disk: Arc<dyn Disk>, data_dir: &Path) -> anyhow::Result<Self> {
        let keyring = RwLock::new(Arc::new(Keyring::open(disk.as_ref(), data_dir)?));
        Ok(Self { disk, keyring })
    }

    pub(super) fn keyring(&self) -> Arc<Keyring> {
        self.keyring.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn replace_keyring(&self, keyring: Keyring) {
        *self.keyring.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keyring);
    }

    /// Encrypts with a new key from now on.
    pub(super) fn add_key(&self, generation: u64) -> io::Result<()> {
        self.keyring().with_key(generation, self.disk.as_ref()).map(|keyring| self.replace_keyring(keyring))
    }

    /// Fails unless every snapshot, finished or not, has the newest key.
    pub(super) fn check_snapshots(&self) -> io::Result<()> {
        let keyring = self.keyring();
        for name in self.disk.list()?.iter().filter(|name| is_snapshot(name)) {
            let header = snapshot::header(self.disk.open(name)?.as_ref())?;
            if !header.zip(keyring.newest()).is_some_and(|(header, key)| key.made(&header)) {
                return Err(io::Error::other(format!("{name} does not have the new key yet")));
            }
        }
        Ok(())
    }

    /// Gives up all keys but the newest. The caller knows that no file needs them.
    pub(super) fn retire_keys(&self) -> io::Result<()> {
        self.keyring().completed(self.disk.as_ref()).map(|keyring| self.replace_keyring(keyring))
    }
}

/// The replica's own snapshots, and those that another server is sending.
fn is_snapshot(name: &str) -> bool {
    name.starts_with("snapshot") || name.starts_with("arriving-")
}

/// Beside Secrets, the resources that quote what a container has printed: the output of a hook or a probe in an Event, the
/// termination message in a pod's status, and both in the Notification's.
const CONFIDENTIAL: [(&str, &str); 5] = [
    ("", "secrets"),
    ("", "events"),
    ("events.k8s.io", "events"),
    ("", "pods"),
    ("litek8s.dev", "notifications"),
];

fn is_confidential(command: &Command) -> bool {
    match command {
        Command::Create { key, .. } | Command::Update { key, .. } => {
            CONFIDENTIAL.contains(&(&*key.resource.group, &*key.resource.resource))
        }
        Command::Delete { .. } => false,
        Command::Batch(commands) => commands.iter().any(is_confidential),
    }
}

impl Disk for EncryptedDisk {
    fn seal(&self, entry: Bytes) -> io::Result<Bytes> {
        let keyring = self.keyring();
        let is_harmless = || Entry::decode(entry.clone()).is_ok_and(|entry| !is_confidential(&entry.command));
        let Some(key) = keyring.newest().filter(|_| !is_harmless()) else { return Ok(entry) };
        let (header, key) = key.begin()?;
        let mut sealed = Vec::with_capacity(HEADER + entry.len() + TAG);
        sealed.extend_from_slice(&header);
        sealed.extend_from_slice(&entry);
        key.seal_from(HEADER, 0, true, &mut sealed)?;
        Ok(sealed.into())
    }

    fn unseal(&self, stored: Bytes) -> io::Result<Bytes> {
        // A plain entry begins with its version, which is a small number.
        let sealed = stored.split_first_chunk::<HEADER>().filter(|(header, _)| header.starts_with(MAGIC));
        let Some((header, piece)) = sealed else { return Ok(stored) };
        let mut piece = piece.to_vec();
        self.keyring().resume(header)?.open(0, true, &mut piece)?;
        Ok(piece.into())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = self.disk.open(name)?;
        let header = if is_snapshot(name) { snapshot::header(file.as_ref())? } else { None };
        let Some(header) = header else { return Ok(file) };
        Ok(Box::new(snapshot::Reader::new(file, self.keyring().resume(&header)?)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let (file, keyring) = (self.disk.create(name)?, self.keyring());
        let Some(key) = keyring.newest().filter(|_| is_snapshot(name)) else { return Ok(file) };
        let writer = snapshot::Writer::new(file, key).inspect_err(|_| drop(self.disk.remove(name)))?;
        Ok(Box::new(writer))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = self.disk.list()?;
        names.retain(|name| name != MARKER);
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.disk.sync_directory()
    }

    fn release(&self) {
        self.disk.release();
    }

    fn written(&self, name: &str) -> Option<SystemTime> {
        self.disk.written(name)
    }

    fn space(&self) -> Option<Space> {
        self.disk.space()
    }

    fn has_descriptors(&self) -> bool {
        self.disk.has_descriptors()
    }

    fn delay(&self) -> Duration {
        self.disk.delay()
    }
}
