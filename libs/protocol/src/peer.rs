//! The tickets by which one node's agent reaches another's.
//!
//! Whoever may `create` `nodes/proxy` asks the serving node for a [`Ticket`], and hands it to the node that is to connect.
//! Nodes lack that right, so none gets at another's files by itself.

use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// `POST` below `nodes/NAME/proxy/`, with a [`Grant`]: the answer is a [`Ticket`].
pub const GRANT_PATH: &str = "peers/grant";

/// A request for a ticket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The node that gets the ticket, which ends when that leaves the cluster.
    pub holder: String,
    /// What it may do.
    pub purpose: Purpose,
}

impl Grant {
    /// From its parts.
    pub fn new(holder: impl Into<String>, purpose: Purpose) -> Self {
        Self { holder: holder.into(), purpose }
    }
}

/// The one thing that a ticket allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Purpose {
    /// To read and lock a restic repository.
    ReadRepository {
        /// Its folder.
        path: String,
    },
    /// To read and lock a restic repository, and to add files to it.
    AppendRepository {
        /// Its folder.
        path: String,
    },
    /// To open TCP connections to the server of a remote repository, and to nothing else.
    ReachRepository {
        /// As restic takes it.
        location: String,
    },
    /// To copy a `local-path` volume.
    ReadVolume {
        /// Its [entry](crate::local_path::entry), or its imported directory.
        path: String,
        /// Its claim, as `NAMESPACE/NAME`.
        claim: String,
    },
}

/// All that is needed to connect. It is a secret, and valid for 15 minutes after its last use, while its agent runs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The node that has granted it.
    pub node: String,
    /// Its kubelet's port, the preferred address first.
    pub addresses: Vec<SocketAddr>,
    /// The only certificate to accept there, in PEM.
    pub certificate: String,
    /// The password of each request.
    pub token: String,
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket").field("node", &self.node).finish_non_exhaustive()
    }
}
