//! The requests of `litek8s certificate`, and their answer. The API server makes the changes and answers.

pub mod confirmation;

use std::time::{Duration, SystemTime};

use litek8s_daemon::pki;
use serde::{Deserialize, Serialize};

/// The path below that of the servers. The colon keeps it apart from the names of servers.
pub const CERTIFICATES: &str = ":certificates";
/// A certificate that ends this soon was not renewed in time.
const SOON: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The body of a POST.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
pub enum Change {
    /// Renews the servers' keys and certificates.
    Rotate,
    /// Revokes the certificates that were issued so far.
    Revoke {
        /// To whom they were issued.
        user: String,
    },
    /// Signs with a new CA, and still trusts the old one.
    BeginCaRotation,
    /// Stops trusting the old CA.
    FinishCaRotation {
        /// Whether to do so although some nodes have no new certificate.
        force: bool,
    },
}

/// The answer to all requests of `litek8s certificate`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Whether a rotation of the CA has begun and is not finished.
    pub rotating: bool,
    /// Whether `litek8s revoke-machine` is replacing the CA, and so finishes the rotation.
    #[serde(default)]
    pub revoking: bool,
    /// Whether the CA is being replaced because of its age, so that the servers finish the rotation.
    #[serde(default)]
    pub renewing: bool,
    /// The certificates of CAs, members and nodes.
    pub rows: Vec<Row>,
    /// The users whose earlier certificates are revoked.
    pub revoked: Vec<String>,
}

/// One certificate.
#[derive(Debug, Serialize, Deserialize)]
pub struct Row {
    /// The kind of its holder.
    pub holder: Holder,
    /// The name of its holder.
    pub name: String,
    /// The day on which it expires, if it was seen.
    pub expires: Option<String>,
    /// Whether it expires within 30 days, or has expired. False for a CA that has a successor.
    pub expires_soon: bool,
    /// Whether it has expired.
    #[serde(default)]
    pub expired: bool,
    /// Whether it was seen, and is the result of the last change that concerns its holder.
    pub current: bool,
}

/// Whose certificate it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Holder {
    /// A certificate authority.
    Ca,
    /// An API server.
    Server,
    /// A witness.
    Witness,
    /// A node.
    Node,
}

impl Holder {
    /// The kind in lowercase, as in `server`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ca => "ca",
            Self::Server => "server",
            Self::Witness => "witness",
            Self::Node => "node",
        }
    }
}

impl Row {
    /// `seen` has the certificate's epoch and end, and `epoch` is that of the last change that concerns its holder.
    pub fn new(
        holder: Holder,
        name: String,
        seen: Option<(u32, SystemTime)>,
        epoch: u32,
        now: SystemTime,
    ) -> Self {
        Self {
            holder,
            name,
            expires: seen.map(|(_, end)| pki::date(end)),
            expires_soon: seen.is_some_and(|(_, end)| end < now + SOON),
            expired: seen.is_some_and(|(_, end)| end < now),
            current: seen.is_some_and(|(seen, _)| seen >= epoch),
        }
    }
}

impl Report {
    /// Those that are not known to have applied the last change, as in `server b, node n`.
    pub fn pending(&self, holders: &[Holder]) -> Option<String> {
        let pending = self.rows.iter().filter(|row| !row.current && holders.contains(&row.holder));
        let names: Vec<String> = pending.map(|row| format!("{} {}", row.holder.name(), row.name)).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }
}
