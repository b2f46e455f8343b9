//! The key with which a node encrypts the Secrets that it saves, and the Node's condition that says where that key is.
//!
//! A server's node derives it from the key of the store, and has no file for it. Any other node has its own key, which the
//! TPM seals if there is one. A new pod never waits for the key.
//!
//! # Reasons: Nodes
//!
//! - `SecretsKeyReplaced`: Event for a node that made a new key for the Secrets that it saves.
//! - `ServerKey`, `Tpm`, `KeyOnDisk`: The key of the node's saved Secrets is its server's, is sealed by a TPM, or is
//!   on its disk.
//! - `NotSaved`, `KeyUnavailable`: The node saves no Secrets, or cannot get their key.

mod cipher;
mod file;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use litek8s_client::diagnostics::{Entry, Kind};
use litek8s_client::{Client, Condition, EventType, NodeStatusPart};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

pub use cipher::Key;
use file::{KeyFile, Place};

/// Condition of a Node: how the Secrets that it saves for its pods are protected.
const SECRETS_ENCRYPTED: &str = "SecretsEncrypted";
/// The pause before a key that could not be stored is made again.
const RETRY: Duration = Duration::from_secs(10);

/// The key that the server in this process has for its node. It changes with each rotation, and is `None` while the
/// store is not encrypted.
pub type ServerKey = watch::Receiver<Option<[u8; 32]>>;

/// Whether Secrets can be saved, and saved ones be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyState {
    /// The key is being read.
    Pending,
    /// They can.
    Ready(Key),
    /// The key cannot be read. It may be at the next boot, so what it has encrypted is kept.
    Unavailable,
    /// No Secret is saved.
    Off,
}

/// The node's key. It is read or made when it is first needed, so a node that saves no Secret has none.
#[derive(Clone)]
pub struct NodeKey {
    task: Task,
    running: Arc<OnceLock<AbortOnDropHandle<()>>>,
}

impl NodeKey {
    /// The condition is written only if the agent `owns_node`, and so not beside a kubelet.
    pub fn new(client: Client, state_dir: &Path, server_key: ServerKey, owns_node: bool) -> Self {
        let state = watch::Sender::new(KeyState::Pending);
        let task = Task { client, file: KeyFile::new(state_dir), server_key, owns_node, state };
        Self { task, running: Arc::default() }
    }

    /// The key, with its later changes. Needs a tokio runtime.
    pub fn state(&self) -> watch::Receiver<KeyState> {
        self.running.get_or_init(|| AbortOnDropHandle::new(tokio::spawn(self.task.clone().run())));
        self.task.state.subscribe()
    }

    /// For pods that save no Secrets.
    pub(crate) fn off(&self) -> watch::Receiver<KeyState> {
        if self.running.get().is_none() {
            self.task.report(true, "NotSaved", "the agent runs with --save-secrets=false".to_owned());
        }
        watch::channel(KeyState::Off).1
    }

    /// The own key of a node whose agent is stopped, if it has one that can be read.
    pub async fn read(state_dir: &Path) -> Option<Key> {
        Some(KeyFile::new(state_dir).load().await.ok()??.0)
    }

    /// Removes that key. Blocks.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn remove(state_dir: &Path) -> io::Result<()> {
        KeyFile::new(state_dir).remove()
    }
}

#[derive(Clone)]
struct Task {
    client: Client,
    file: KeyFile,
    server_key: ServerKey,
    owns_node: bool,
    state: watch::Sender<KeyState>,
}

impl Task {
    /// Returns when the key cannot change any more.
    async fn run(self) {
        let mut server_key = self.server_key.clone();
        if server_key.borrow().is_none() {
            self.use_own_key().await;
        }
        loop {
            let key = *server_key.borrow_and_update();
            if let Some(key) = key {
                self.state.send_replace(KeyState::Ready(Key(key)));
                self.report(true, "ServerKey", "the key is that of this machine's server".to_owned());
                self.remove_file();
            }
            if server_key.changed().await.is_err() {
                return;
            }
        }
    }

    async fn use_own_key(&self) {
        let found = match self.file.load().await {
            Ok(found) => found,
            Err(cause) => self.recover(&cause).await,
        };
        if let Some((key, _)) = found {
            self.state.send_replace(KeyState::Ready(key));
        }
        let place = match found {
            Some((_, true)) => Place::Tpm,
            // The machine may have got a TPM since.
            Some((key, false)) => self.file.seal(key).await,
            None => self.create().await,
        };
        let path = self.file.path().display();
        match place {
            Place::Tpm => self.report(true, "Tpm", format!("the key is sealed by the TPM, in {path}")),
            Place::Disk(why) => {
                self.report(true, "KeyOnDisk", format!("the key is in {path}, because {why}"))
            }
        }
    }

    /// Gives the key up only once a server can supply the Secrets again: a TPM that fails now may work at the next boot.
    async fn recover(&self, cause: &str) -> Option<(Key, bool)> {
        self.state.send_replace(KeyState::Unavailable);
        let path = self.file.path().display();
        let message = format!(
            "{cause}. Pods that use Secrets or tokens wait for a server, and the node then makes a new key. Nothing is lost"
        );
        tracing::warn!(%path, "failed to read the key of the saved Secrets: {message}");
        let diagnosis = self.client.diagnostics().slot();
        diagnosis.set([Entry::failed(Kind::Checkpoint, &path, message)]);
        // The client keeps the sender.
        drop(self.client.node().wait_for(Option::is_some).await);
        let found = self.file.load().await;
        if found.is_err() {
            // A kubelet's events have the Node's name as its UID, and kubectl finds them by that.
            let (kind, name) = (Some("Node".to_owned()), Some(self.client.node_name().to_owned()));
            let node = ObjectReference { kind, uid: name.clone(), name, ..ObjectReference::default() };
            let message = format!("The node replaces {path}, and saves its pods' Secrets again: {cause}");
            self.client.recorder().record(node, EventType::Warning, "SecretsKeyReplaced", message);
        }
        found.ok().flatten()
    }

    /// A key is used only after it is on the disk.
    async fn create(&self) -> Place {
        let mut is_reported = false;
        loop {
            match self.file.create().await {
                Ok((key, place)) => {
                    self.state.send_replace(KeyState::Ready(key));
                    return place;
                }
                Err(error) if !std::mem::replace(&mut is_reported, true) => {
                    self.state.send_replace(KeyState::Unavailable);
                    let message = format!("failed to write {}: {error}", self.file.path().display());
                    tracing::warn!(retry = true, "{message}; no Secret is saved meanwhile");
                    self.report(false, "KeyUnavailable", message);
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    fn remove_file(&self) {
        if let Err(error) = self.file.remove() {
            tracing::warn!(path = %self.file.path().display(), %error, "failed to remove a key that is no longer used, continuing");
        }
    }

    fn report(&self, holds: bool, reason: &str, message: String) {
        if self.owns_node {
            let conditions = vec![Condition::new(SECRETS_ENCRYPTED, holds, reason, message)];
            self.client
                .node_status()
                .set("node-key", NodeStatusPart { conditions, ..NodeStatusPart::default() });
        }
    }
}
