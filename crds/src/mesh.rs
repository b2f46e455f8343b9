//! The annotations of Nodes through which agents and the relay router exchange the state of the WireGuard mesh.
//!
//! Anybody who can write a Node can write these annotations. They are parsed strictly and within limits, and an
//! annotation that violates them is [`Unreadable`] as a whole. They are written in sorted order, so that an unchanged
//! state gives the same text.

mod candidate;
mod external;
mod nat_class;
mod paths;
mod peer_report;
mod punch;
mod route;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

pub use candidate::{Candidate, CandidateKind, Candidates, Endpoint, InvalidEndpoint};
pub use external::{ExternalPeer, ExternalPeers, ExternalSessions};
pub use nat_class::NatClass;
pub use paths::{MappedPort, PathDetail, PathKind, PathReport, Unrouted, trusts_lan};
pub use peer_report::{DEFAULT_PEER, PathState, PeerReport, PeerReports};
pub use punch::{Punch, PunchStep, Punches};
pub use route::{InvalidRoute, Route, Routes, relays};

/// The most bytes of an annotation that is read. Kubernetes allows 256 KiB for all annotations of an object together.
pub const MAX_TEXT: usize = 64 * 1024;
/// The most bytes in the name of a Node, which is a DNS subdomain (RFC 1123).
const MAX_NAME: usize = 253;
/// The most peers an annotation lists.
const MAX_PEERS: usize = 1024;

/// An annotation that is malformed or exceeds a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreadable(String);

impl std::fmt::Display for Unreadable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unreadable {}

impl Unreadable {
    fn new(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

/// Parses a JSON value of at most [`MAX_TEXT`] bytes.
fn read<T: DeserializeOwned>(text: &str) -> Result<T, Unreadable> {
    if text.len() > MAX_TEXT {
        return Err(Unreadable::new(format!("{} bytes; the limit is {MAX_TEXT}", text.len())));
    }
    serde_json::from_str(text).map_err(|error| Unreadable::new(error.to_string()))
}

/// Parses a JSON object whose keys are the names of Nodes.
fn by_node<T: DeserializeOwned>(text: &str) -> Result<BTreeMap<String, T>, Unreadable> {
    let read: BTreeMap<String, T> = read(text)?;
    if read.len() > MAX_PEERS {
        return Err(Unreadable::new(format!("{} peers; the limit is {MAX_PEERS}", read.len())));
    }
    match read.keys().find(|name| !names_a_node(name)) {
        Some(name) => Err(Unreadable::new(format!("{name:.64?} is not a valid Node name"))),
        None => Ok(read),
    }
}

/// Whether this is a valid name of a Node, or [`DEFAULT_PEER`], which stands for all peers that are not listed.
fn names_a_node(name: &str) -> bool {
    let part = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.');
    name == DEFAULT_PEER || !name.is_empty() && name.len() <= MAX_NAME && name.bytes().all(part)
}

/// The JSON of a value whose serialization cannot fail.
fn text<T: serde::Serialize>(value: &T) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

#[cfg(test)]
mod tests;
