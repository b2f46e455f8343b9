//! The request of `litek8s revoke-machine`, and its answer. The API server plans a revocation and carries it out.

mod stored;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use stored::{Machine, Revocation, Stage};

/// The path of the requests. The colon keeps it apart from the names of servers.
pub const PATH: &str = "/v1-litek8s/servers/:revocation";

/// What the command asks for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// The lost machines; none to ask about the last revocation.
    pub names: BTreeSet<String>,
    /// Whether to replace the servers' keys even if only nodes are lost.
    pub all_keys: bool,
    /// Replaces [`Revocation::grace_seconds`].
    pub grace_seconds: Option<u32>,
    /// The nodes that are not waited for.
    pub skipped: BTreeSet<String>,
    /// Whether to plan only.
    pub dry_run: bool,
}

/// The answer to a [`Request`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The planned, running or finished revocation.
    pub revocation: Revocation,
    /// What keeps the present stage from ending.
    pub waiting: Option<String>,
    /// The Secrets that the owner has to change.
    pub secrets: BTreeSet<String>,
    /// The Secret of the backups, as `NAMESPACE/NAME`.
    pub backup_secret: Option<String>,
    /// The nodes that have not confirmed the end of the old CA.
    pub unconfirmed: Vec<String>,
    /// By machine: the claims `NAMESPACE/NAME` whose local volumes are on it.
    #[serde(default)]
    pub claims: BTreeMap<String, BTreeSet<String>>,
}
