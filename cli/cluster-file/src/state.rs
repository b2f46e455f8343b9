//! What the running cluster says about its members and nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use serde::Deserialize;
use serde_json::Value;

use crate::file::Taint;

/// The field manager of the file's labels and objects. It tells them from those that others have set.
pub(crate) const FIELD_MANAGER: &str = "litek8s-cluster-file";
/// Annotation of a Node: the taints that come from the cluster file, and that `litek8s cluster apply` removes with their entries.
pub(crate) const MANAGED_TAINTS: &str = "litek8s.dev/cluster-file-taints";
/// Annotation of the Namespace `kube-system`: the machines that were removed while the cluster file still lists them.
pub(crate) const REMOVED: &str = "litek8s.dev/removed-machines";

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// The UID of the namespace `kube-system`, which the recovery file has too.
    pub(crate) uid: String,
    /// Whether it was restored, and waits for `litek8s restore confirm`.
    pub(crate) is_unconfirmed: bool,
    /// The names in [`REMOVED`].
    pub(crate) removed: BTreeSet<String>,
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) nodes: BTreeMap<String, Node>,
}

impl State {
    pub(crate) fn has_machine(&self, name: &str) -> bool {
        self.nodes.contains_key(name) || self.members.contains_key(name)
    }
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
    pub(crate) is_ready: bool,
    pub(crate) machine_id: String,
    /// Such as `v1.37.0+0.4.0-litek8s`.
    pub(crate) version: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// The keys of the labels that came from the file.
    pub(crate) managed_labels: BTreeSet<String>,
    pub(crate) taints: BTreeSet<Taint>,
    /// The taints that came from the file. Field managers cannot tell, because the list is atomic.
    pub(crate) managed_taints: BTreeSet<Taint>,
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
            is_ready: is_ready(object),
            machine_id: text(&system["machineID"]),
            version: text(&system["kubeletVersion"]),
            labels: serde_json::from_value(metadata["labels"].clone()).unwrap_or_default(),
            managed_labels: fields.filter_map(|(key, _)| Some(key.strip_prefix("f:")?.to_owned())).collect(),
            taints: serde_json::from_value(object["spec"]["taints"].clone()).unwrap_or_default(),
            managed_taints: listed(object, MANAGED_TAINTS).filter_map(|it| Taint::parse(it).ok()).collect(),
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

/// The items of an annotation that is a list with commas.
pub(crate) fn listed<'a>(object: &'a Value, annotation: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let list = object["metadata"]["annotations"][annotation].as_str().unwrap_or_default();
    list.split(',').filter(|item| !item.is_empty())
}

/// The value for such an annotation in a merge patch. An empty list removes the annotation.
pub(crate) fn list_value(items: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    Some(Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(",")).filter(|it| !it.is_empty())
}

pub(crate) fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().map(Vec::as_slice).unwrap_or_default().iter()
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
