//! What the running cluster says about its members and nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use serde::Deserialize;
use serde_json::Value;

/// The field manager of the file's labels. Through it, a label that leaves the file also leaves the Node.
pub(crate) const FIELD_MANAGER: &str = "litek8s-cluster-file";

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// The UID of the namespace `kube-system`, which the recovery file has too.
    pub(crate) uid: String,
    /// Whether it was restored, and waits for `litek8s restore confirm`.
    pub(crate) is_unconfirmed: bool,
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) nodes: BTreeMap<String, Node>,
}

/// A server or witness, as `litek8s server list` shows it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) role: String,
    pub(crate) live: bool,
    /// Whether the quorum is lost without it.
    pub(crate) critical: Option<bool>,
    /// Also true while a witness joins or leaves.
    pub(crate) witness: bool,
}

impl Member {
    pub(crate) fn is_healthy(&self) -> bool {
        self.live && matches!(self.role.as_str(), "leader" | "voter" | "witness")
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    pub(crate) uid: String,
    pub(crate) is_ready: bool,
    pub(crate) machine_id: String,
    /// Such as `v1.37.0+0.4.0-litek8s`.
    pub(crate) version: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// The keys of the labels that came from the file.
    pub(crate) managed_labels: BTreeSet<String>,
    pub(crate) mesh_address: Option<IpAddr>,
}

impl Node {
    pub(crate) fn of(object: &Value) -> Self {
        let (metadata, system) = (&object["metadata"], &object["status"]["nodeInfo"]);
        let ours = items(&metadata["managedFields"]).filter(|entry| entry["manager"] == FIELD_MANAGER);
        let fields =
            ours.filter_map(|entry| entry["fieldsV1"]["f:metadata"]["f:labels"].as_object()).flatten();
        let network =
            object["spec"]["podCIDR"].as_str().and_then(|cidr| cidr.split('/').next()?.parse().ok());
        Self {
            uid: text(&metadata["uid"]),
            is_ready: is_ready(object),
            machine_id: text(&system["machineID"]),
            version: text(&system["kubeletVersion"]),
            labels: serde_json::from_value(metadata["labels"].clone()).unwrap_or_default(),
            managed_labels: fields.filter_map(|(key, _)| Some(key.strip_prefix("f:")?.to_owned())).collect(),
            // The first address of its pod network.
            mesh_address: network.map(|network| match network {
                IpAddr::V4(network) => Ipv4Addr::from_bits(network.to_bits() | 1).into(),
                IpAddr::V6(network) => std::net::Ipv6Addr::from_bits(network.to_bits() | 1).into(),
            }),
        }
    }

    /// The release of its agent; `None` for a kubelet, and for the first releases, which did not name themselves.
    pub(crate) fn release(&self) -> Option<&str> {
        Some(self.version.strip_suffix("-litek8s")?.split_once('+')?.1)
    }
}

/// Whether a Node or a Pod has the condition `Ready`.
pub(crate) fn is_ready(object: &Value) -> bool {
    items(&object["status"]["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "True")
}

pub(crate) fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().map(Vec::as_slice).unwrap_or_default().iter()
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
