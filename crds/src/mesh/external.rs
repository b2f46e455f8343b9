//! The [`MeshPeer`](crate::MeshPeer)s of a relay, in two annotations of its Node. Agents watch and save Nodes anyway, so
//! they need no watch of their own for these, and know them after a boot without a server.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Unreadable, by_node, read, text};

/// A peer of a relay that is no node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalPeer {
    /// Its public key.
    pub key: String,
    /// Its addresses, each with the prefix length of the network that is set aside for peers.
    pub addresses: Vec<IpNet>,
}

impl ExternalPeer {
    /// A peer with this key and these addresses.
    pub fn new(key: String, addresses: Vec<IpNet>) -> Self {
        Self { key, addresses }
    }
}

/// The annotation [`ANNOTATION_WIREGUARD_EXTERNAL_PEERS`](crate::names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExternalPeers {
    /// The peers, by the name of their MeshPeer.
    pub by_name: BTreeMap<String, ExternalPeer>,
}

impl ExternalPeers {
    /// The most peers of one relay. With the longest names and addresses they fit [`MAX_TEXT`](super::MAX_TEXT).
    pub const MAX: usize = 250;
}

impl fmt::Display for ExternalPeers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text(&self.by_name))
    }
}

impl FromStr for ExternalPeers {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        Ok(Self { by_name: by_node(text)? })
    }
}

/// The annotation [`ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS`](crate::names::ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExternalSessions {
    /// For the public key of each external peer in the relay's device: whether it has a session.
    pub by_key: BTreeMap<String, bool>,
}

impl fmt::Display for ExternalSessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text(&self.by_key))
    }
}

impl FromStr for ExternalSessions {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        Ok(Self { by_key: read(text)? })
    }
}
