//! Encryption at rest: of Secrets in the Raft log, and of whole snapshots.
//!
//! Every member encrypts its own files with a key of its own, which never leaves it. Objects in memory, messages between
//! servers and backups are as they are without encryption. So no key has to be distributed, and members of different
//! versions or key generations work together. In a cluster from before encryption, the leader asks for the first generation
//! once every member has answered.
//!
//! This protects against reading the files, not against writing them: plaintext entries are still accepted. The log
//! also shows the names of deleted Secrets. A witness rotates last, because rotating empties the log that it keeps.
//!
//! ```text
//! secrets-encrypt rotate ─► any server ─► generation N in a ConfigMap ─► each server: new key, new files, old key deleted
//!                                                        leader ─► Raft port ─► the witness, which sees no objects
//! ```

mod cluster;
mod disk;
mod exposure;
mod keys;
mod snapshot;

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use litek8s_raft::{Config, Replica, Transport};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) use cluster::answer;
pub use cluster::{Member, ROUTE, Survey, follow, handle, handles, pending, rotate};
pub use exposure::NodeReport;
pub(crate) use keys::{REPLACED, set_damaged_keys_aside};

use disk::EncryptedDisk;

/// Delay before a failed rotation is resumed.
const RETRY: Duration = Duration::from_secs(5);

/// What a member says about its own files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The generation of the newest key; 0 if there is none.
    pub generation: u64,
    /// The id of that key, in hexadecimal.
    pub key: String,
    /// Whether log and snapshot hold no Secret in plaintext or under another key.
    pub complete: bool,
    /// Why the last attempt to get there failed.
    pub error: Option<String>,
    /// The directories of stores that were set aside, which are never rewritten.
    pub set_aside: Vec<String>,
    /// The path of the key file, without symbolic links.
    pub key_file: String,
    /// Whether that file is on another file system than the store. 0.4.0 does not report it.
    pub is_key_apart: Option<bool>,
}

/// The encryption of one member's files. Clones share it.
#[derive(Clone)]
pub struct Encryption(Arc<Inner>);

struct Inner {
    disk: Arc<EncryptedDisk>,
    transport: Option<Arc<dyn Transport>>,
    /// The highest generation that the cluster has asked for.
    wanted: watch::Sender<u64>,
    error: Mutex<Option<String>>,
    node_key: watch::Sender<Option<[u8; 32]>>,
}

impl Encryption {
    /// Opens and locks the replica's directory, and makes `config` use it through this member's keys. A new directory
    /// is encrypted from its first byte.
    ///
    /// # Errors
    /// When the directory is in use, or is encrypted with a key that is missing.
    pub fn open(config: &mut Config) -> anyhow::Result<Self> {
        let disk = Arc::new(EncryptedDisk::open(config.open_disk()?, &config.data_dir)?);
        config.disk = Some(disk.clone());
        let (transport, wanted) = (config.transport.clone(), watch::Sender::new(0));
        let node_key = watch::Sender::new(disk.keyring().node_key());
        Ok(Self(Arc::new(Inner { disk, transport, wanted, error: Mutex::default(), node_key })))
    }

    /// The key with which this machine's node encrypts the Secrets that it saves. It is derived from the member's newest
    /// key, and so changes with each rotation.
    pub fn node_key(&self) -> watch::Receiver<Option<[u8; 32]>> {
        self.0.node_key.subscribe()
    }

    /// Like `open`, but does nothing to a directory that is not encrypted.
    pub(crate) fn open_existing(config: &mut Config) -> anyhow::Result<()> {
        if config.data_dir.join("raft").join(keys::MARKER).exists() {
            Self::open(config)?;
        }
        Ok(())
    }

    /// Asks for a key of at least this generation.
    fn want(&self, generation: u64) {
        self.0
            .wanted
            .send_if_modified(|wanted| std::mem::replace(wanted, generation.max(*wanted)) < generation);
    }

    fn report(&self) -> Report {
        let keyring = self.0.disk.keyring();
        let (key_file, is_key_apart) = keyring.place();
        Report {
            generation: keyring.generation(),
            key: keyring.newest().map(|key| key.id_text()).unwrap_or_default(),
            complete: keyring.is_complete(),
            error: self.0.error.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            set_aside: keyring.set_aside(),
            key_file,
            is_key_apart,
        }
    }

    /// Rotates the key whenever a later generation is wanted, and completes a rotation that a restart interrupted.
    pub(crate) async fn rotate(&self, replica: &Replica) -> std::convert::Infallible {
        let mut wanted = self.0.wanted.subscribe();
        loop {
            let generation = *wanted.borrow_and_update();
            let error = self.reach(generation, replica).await.err().map(|error| error.to_string());
            let before = std::mem::replace(
                &mut *self.0.error.lock().unwrap_or_else(PoisonError::into_inner),
                error.clone(),
            );
            if let Some(error) = error {
                if before.as_ref() != Some(&error) {
                    tracing::warn!(
                        error,
                        retry = true,
                        "failed to encrypt the Raft log and snapshot, retrying"
                    );
                }
                tokio::time::sleep(RETRY).await;
            } else {
                // The sender lives as long as `self`.
                let _ = wanted.changed().await;
            }
        }
    }

    /// Each step is durable before the next, and all of them can be repeated.
    async fn reach(&self, generation: u64, replica: &Replica) -> io::Result<()> {
        if self.0.disk.keyring().generation() < generation {
            self.on_disk(move |disk| disk.add_key(generation)).await?;
            self.0.node_key.send_replace(self.0.disk.keyring().node_key());
            tracing::info!(generation, "encrypting the log and the snapshot with a new key");
        }
        let keyring = self.0.disk.keyring();
        if keyring.newest().is_some() && !keyring.is_complete() {
            replica.rewrite_files().await?;
            self.on_disk(EncryptedDisk::check_snapshots).await?;
            tracing::info!(
                generation = keyring.generation(),
                "the log and the snapshot have only the new key"
            );
        }
        self.on_disk(EncryptedDisk::retire_keys).await
    }

    async fn on_disk(
        &self,
        work: impl FnOnce(&EncryptedDisk) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let disk = self.0.disk.clone();
        tokio::task::spawn_blocking(move || work(&disk)).await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests;
