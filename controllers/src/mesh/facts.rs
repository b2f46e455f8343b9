//! What the mesh controller knows about a node.

use std::collections::BTreeMap;

use ipnet::IpNet;
use litek8s_crds::{PathReport, PeerReports, Routes};

/// The kind and quality of the nodes' paths, by the name of the node that reports them.
pub type PathReports = BTreeMap<String, PathReport>;

/// One node, read from its Node object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeFact {
    /// Its name.
    pub name: String,
    /// When its Node was created, in seconds since the Unix epoch: of two nodes with the same key, the older one keeps
    /// it.
    pub created: i64,
    /// Its WireGuard public key; a node without one is not in the mesh.
    pub key: Option<String>,
    /// Its pod networks.
    pub pod_cidrs: Vec<IpNet>,
    /// Whether it may forward traffic between other nodes.
    pub relay: bool,
    /// Its reports on which peers it reaches directly.
    pub reports: PeerReports,
    /// The routes that were last written for it.
    pub routes: Routes,
}
