//! The kind and quality of a node's paths: the annotation
//! [`ANNOTATION_WIREGUARD_PATHS`](crate::names::ANNOTATION_WIREGUARD_PATHS).
//!
//! Unknown fields are ignored, so that later releases can add some.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::{Unreadable, read, text};
use crate::names;

/// How packets travel between two nodes that need no relay. The best kind comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PathKind {
    /// Unencrypted, on a trusted LAN.
    Routed,
    /// WireGuard on a network that both nodes are attached to.
    Lan,
    /// WireGuard through routers, with or without NAT.
    Udp,
    /// WireGuard through the public address of the router that both nodes are behind.
    Hairpin,
    /// WireGuard inside a TLS connection to the API server's port.
    Tls,
    /// A kind that a later release has added.
    #[serde(other)]
    Unknown,
}

/// Why two nodes on a trusted LAN use WireGuard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Unrouted {
    /// This node's firewall has dropped connections that arrived unencrypted.
    Firewall,
    /// Unencrypted probes are not answered.
    #[serde(other)]
    Unanswered,
}

/// What a node reports about its direct path to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathDetail {
    /// The kind of path.
    pub kind: PathKind,
    /// The round trip time in milliseconds, plus penalties for loss and for TLS. It is reported only for relays, and only
    /// if there are several to choose from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<u32>,
    /// Why plain routing is not used, although both nodes are on a trusted LAN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unrouted: Option<Unrouted>,
}

impl PathDetail {
    /// A path of which only the kind is known.
    pub fn new(kind: PathKind) -> Self {
        Self { kind, cost: None, unrouted: None }
    }
}

/// A port that the node's router forwards to WireGuard on request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedPort {
    /// The router's external port.
    pub port: u16,
    /// The public address that the router claims to have. There may be another NAT in front of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}

impl MappedPort {
    /// A mapping of this external port and address.
    pub fn new(port: u16, address: Option<IpAddr>) -> Self {
        Self { port, address }
    }
}

/// The whole annotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathReport {
    /// The UDP port on which the node's WireGuard device listens.
    pub port: u16,
    /// The router's mapping for that port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mapped: Option<MappedPort>,
    /// The path that worked last, by the name of the peer. [`PeerReports`](crate::PeerReports) say whether it still does. In a
    /// large mesh, ordinary WireGuard paths are left out.
    #[serde(default)]
    pub peers: BTreeMap<String, PathDetail>,
}

impl PathReport {
    /// The report of a node with this WireGuard port.
    pub fn new(port: u16, mapped: Option<MappedPort>, peers: BTreeMap<String, PathDetail>) -> Self {
        Self { port, mapped, peers }
    }

    /// The report in a Node; `None` if it is missing or unreadable.
    pub fn of(node: &Node) -> Option<Self> {
        node.annotations().get(names::ANNOTATION_WIREGUARD_PATHS)?.parse().ok()
    }
}

impl fmt::Display for PathReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text(self))
    }
}

impl FromStr for PathReport {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        read(text)
    }
}

/// Whether a Node with these labels accepts unencrypted pod traffic from its neighbours.
pub fn trusts_lan(labels: &BTreeMap<String, String>) -> bool {
    labels.get(names::LABEL_TRUSTED_LAN).is_some_and(|value| value == "true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_a_later_release_is_read() {
        let text =
            r#"{"port":51820,"new":1,"peers":{"a":{"kind":"quic","cost":7,"new":1},"b":{"kind":"tls"}}}"#;
        let report: PathReport = text.parse().unwrap();
        assert_eq!((report.peers["a"].kind, report.peers["a"].cost), (PathKind::Unknown, Some(7)));
        assert_eq!(report.peers["b"], PathDetail::new(PathKind::Tls));
        assert_eq!(report.to_string().parse(), Ok(report));
    }
}
