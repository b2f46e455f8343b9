//! What attribution and the clients of gateways read in a pod of this node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_client::{Client, Selector};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LocalPod {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) host_network: bool,
    /// As in its status.
    pub(crate) addresses: Vec<IpAddr>,
    /// Whether its kubelet says that it has no sandbox. The addresses are then those of the former one.
    #[serde(skip)]
    lacks_sandbox: bool,
}

impl LocalPod {
    /// With its UID; `None` for a pod that has finished, because another may have its addresses.
    pub(crate) fn of(pod: &Pod) -> Option<(String, Self)> {
        let status = pod.status.as_ref();
        if matches!(status.and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed")) {
            return None;
        }
        let addresses = status.and_then(|status| status.pod_ips.as_ref()).into_iter().flatten();
        let mut conditions = status.and_then(|status| status.conditions.as_ref()).into_iter().flatten();
        let local = Self {
            lacks_sandbox: conditions
                .any(|one| one.type_ == "PodReadyToStartContainers" && one.status == "False"),
            namespace: pod.namespace()?,
            name: pod.name_any(),
            labels: pod.labels().clone(),
            host_network: pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true)),
            addresses: addresses.filter_map(|address| address.ip.parse().ok()).collect(),
        };
        Some((pod.uid()?, local))
    }

    /// Whether it may have an address that its status lacks.
    pub(crate) fn is_starting(&self) -> bool {
        !self.host_network && (self.addresses.is_empty() || self.lacks_sandbox)
    }
}

pub(crate) fn pods_of_node(client: &Client) -> Selector {
    Selector::all().fields(&format!("spec.nodeName={}", client.node_name()))
}
