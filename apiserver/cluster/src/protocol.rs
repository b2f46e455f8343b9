//! The paths and messages by which machines join a cluster and administrators manage its servers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::features;
use crate::record::Data;

/// The path of the CA certificate. It needs no authentication; a joining machine verifies the certificate by the hash
/// in its token.
pub const CA_PATH: &str = "/v1-litek8s/ca";
/// The path of the list of servers, which agents and load balancers keep.
pub const SERVERS_PATH: &str = "/v1-litek8s/servers";
/// The path of a snapshot of the whole cluster, for backups.
pub const SNAPSHOT_PATH: &str = "/v1-litek8s/servers/:snapshot";
/// The path at which a witness whose certificate has expired gets a new one, with a [`WitnessRenewal`].
pub const WITNESS_RENEWAL_PATH: &str = "/v1-litek8s/witness-certificate";
/// The last path segment of the list of members. The colon keeps it apart from the names of servers.
pub const MEMBERS: &str = ":members";
/// The user in the token for joining servers.
pub const SERVER_TOKEN_USER: &str = "server";
/// The user that the bearer of that token is authenticated as.
pub const SERVER_JOINER: &str = "system:litek8s:joining-server";

/// The setting for the interval of heartbeats.
pub const HEARTBEAT: &str = "raft-heartbeat-ms";

/// The cluster's settings by the name of their flag, as on a command line.
pub type Settings = Data;

/// The server that wants to join.
#[derive(Debug, Serialize, Deserialize)]
pub struct Candidate {
    /// Its name.
    pub name: String,
    /// The address and port at which the other servers reach it.
    pub address: String,
    /// Its Raft node id; `None` before it was given one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Whether it wants to be a witness, which votes but keeps no state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// The certificate signing request of a witness, in PEM. A witness gets a certificate instead of the shared files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// The [`features`] of its version.
    #[serde(default)]
    pub features: String,
}

impl Candidate {
    /// A server that has no node id yet.
    pub fn new(name: &str, address: &str) -> Self {
        let (name, address) = (name.to_owned(), address.to_owned());
        Self { name, address, id: None, witness: false, request: None, features: features::known() }
    }
}

/// The request of a witness that can no longer present its certificate in TLS. The answer has the new `certificate`.
#[derive(Debug, Serialize, Deserialize)]
pub struct WitnessRenewal {
    /// The expired certificate, in PEM.
    pub certificate: String,
    /// A certificate signing request for the same key, in PEM. Its signature proves that the witness has that key.
    pub request: String,
}

/// What a joining server receives.
#[derive(Serialize, Deserialize)]
pub struct Admission {
    /// The id of the cluster, in hexadecimal.
    pub cluster: String,
    /// Its Raft node id.
    pub id: String,
    /// The files that all servers share, by path relative to the data directory; empty for a witness.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// The certificate of a witness, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// The cluster's settings, as far as they are known.
    #[serde(default)]
    pub settings: Settings,
}
