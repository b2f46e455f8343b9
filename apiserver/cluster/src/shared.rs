//! The secrets that all servers of a cluster share: CA keys, the ServiceAccount key and the join tokens. Whoever has
//! them controls the cluster. They are files of mode 0600 below the data directory and are sent to a server that joins.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::{files, text};

use crate::cluster_key::ClusterKey;
use crate::protocol::SERVER_TOKEN_USER;

/// The files, by their path below the data directory of a joining server.
pub(crate) const SHARED: [&str; 7] = [
    "pki/ca.crt",
    "pki/ca.key",
    "pki/front-proxy-ca.crt",
    "pki/front-proxy-ca.key",
    "pki/service-account.key",
    SERVER_TOKEN,
    AGENT_TOKEN,
];
/// The file of the token that servers join with.
pub const SERVER_TOKEN: &str = "server-token";
/// The file of the token that agents join with.
pub const AGENT_TOKEN: &str = "agent-token";

/// These files on this server.
#[derive(Debug, Default)]
pub struct Shared {
    pub(crate) data_dir: PathBuf,
    paths: BTreeMap<&'static str, PathBuf>,
    key: Mutex<Option<ClusterKey>>,
    /// The permanent join tokens, as the files have them.
    tokens: Mutex<Vec<JoinToken>>,
    /// Whether the files are yet to be compared with the cluster's records.
    unrecorded: AtomicBool,
}

/// A shared file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SharedFileError {
    /// It is missing or unreadable.
    #[error("{}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// It cannot be replaced.
    #[error("write {}: {error}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
}

impl Shared {
    /// The files below `data_dir`, except for the tokens, whose paths are set on the command line.
    pub fn new(data_dir: &Path, server_token: PathBuf, agent_token: PathBuf) -> Self {
        let mut paths: BTreeMap<_, _> = SHARED.into_iter().map(|name| (name, data_dir.join(name))).collect();
        paths.insert(SERVER_TOKEN, server_token);
        paths.insert(AGENT_TOKEN, agent_token);
        Self { data_dir: data_dir.to_owned(), paths, ..Self::default() }
    }

    /// The server's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// With the tokens that the files have at the start.
    pub fn with_tokens(self, tokens: Vec<JoinToken>) -> Self {
        Self { tokens: Mutex::new(tokens), unrecorded: true.into(), ..self }
    }

    /// The key that seals the secrets of the servers in the store.
    pub fn key(&self) -> io::Result<ClusterKey> {
        let mut cached = self.key.lock().unwrap_or_else(PoisonError::into_inner);
        match &*cached {
            Some(key) => Ok(key.clone()),
            None => ClusterKey::read(&self.data_dir).map(|key| cached.insert(key).clone()),
        }
    }

    /// Seals with `key` from now on. The caller writes its file.
    pub fn replace_key(&self, key: ClusterKey) {
        *self.key.lock().unwrap_or_else(PoisonError::into_inner) = Some(key);
    }

    /// The tokens in the files.
    pub fn tokens(&self) -> Vec<JoinToken> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Writes the files of the tokens for which `newer` has another.
    pub fn update_tokens(
        &self,
        newer: impl Fn(&JoinToken) -> Option<JoinToken>,
    ) -> Result<(), SharedFileError> {
        for token in self.tokens.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            let name = if token.user() == SERVER_TOKEN_USER { SERVER_TOKEN } else { AGENT_TOKEN };
            let Some((new, path)) = newer(token).filter(|new| new != token).zip(self.paths.get(name)) else {
                continue;
            };
            let written = files::write_private(path, format!("{}\n", new.reveal()).as_bytes());
            written.map_err(|error| SharedFileError::Write { path: path.clone(), error })?;
            tracing::info!(path = %path.display(), "wrote the cluster's new token");
            *token = new;
        }
        Ok(())
    }

    /// Whether the files were compared with the cluster's records since the start.
    pub fn is_recorded(&self) -> bool {
        !self.unrecorded.load(Ordering::Relaxed)
    }

    /// Notes that they were.
    pub fn set_recorded(&self) {
        self.unrecorded.store(false, Ordering::Relaxed);
    }

    /// The contents by name. The error names the missing or unreadable file.
    pub fn read(&self) -> Result<BTreeMap<String, String>, SharedFileError> {
        let read = |(name, path): (&&str, &PathBuf)| match text::read(path) {
            Ok(text) => Ok(((*name).to_owned(), text)),
            Err(error) => Err(SharedFileError::Read { path: path.clone(), error }),
        };
        self.paths.iter().map(read).collect()
    }
}
