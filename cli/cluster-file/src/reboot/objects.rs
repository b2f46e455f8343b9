//! The objects that decide whether a machine can be rebooted, and whether the cluster has recovered from that.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use litek8s_doctor::inspect::current_status;
use litek8s_doctor::inspect::objects::{controller, key, node_condition};
use litek8s_protocol::local_path::standby::State;
use serde::de::DeserializeOwned;

use crate::api::Api;
use crate::state;

#[derive(Debug, Default)]
pub(super) struct Objects {
    pub(super) nodes: Vec<Node>,
    /// Without the pods that have finished.
    pub(super) pods: Vec<Pod>,
    pub(super) volumes: Vec<PersistentVolume>,
    pub(super) budgets: Vec<PodDisruptionBudget>,
}

impl Objects {
    pub(super) async fn read(api: &Api) -> Result<Self> {
        let (nodes, mut pods, volumes, budgets) = tokio::try_join!(
            list(api, "/api/v1/nodes"),
            list::<Pod>(api, "/api/v1/pods"),
            list(api, "/api/v1/persistentvolumes"),
            list(api, "/apis/policy/v1/poddisruptionbudgets"),
        )?;
        pods.retain(|pod| !litek8s_podspec::is_terminal(pod));
        Ok(Self { nodes, pods, volumes, budgets })
    }

    /// The Node with this name, if it exists and is ready. A witness, for example, has no Node.
    pub(super) fn ready_node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name_any() == name).filter(|node| is_ready(node))
    }

    pub(super) fn pods_on<'a>(&'a self, node: &str) -> Vec<&'a Pod> {
        self.pods.iter().filter(|pod| node_of(pod) == Some(node)).collect()
    }
}

async fn list<K: DeserializeOwned>(api: &Api, path: &str) -> Result<Vec<K>> {
    let list = api.get(path).await?;
    let items: Result<_, _> = state::items(&list["items"]).map(litek8s_codec::decode_value).collect();
    items.with_context(|| format!("failed to read {path}"))
}

pub(super) fn is_ready(node: &Node) -> bool {
    node_condition(node, "Ready").is_some_and(|condition| condition.status == "True")
}

pub(super) fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}

pub(super) fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

pub(super) fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

pub(super) fn is_controlled_by(pod: &Pod, kind: &str) -> bool {
    controller(&pod.metadata).is_some_and(|owner| owner.kind == kind)
}

/// The pod's controller, as in `StatefulSet shop/db`, or else the pod itself.
pub(super) fn workload(pod: &Pod) -> String {
    match controller(&pod.metadata) {
        Some(owner) => format!("{} {}/{}", owner.kind, pod.namespace().unwrap_or_default(), owner.name),
        None => format!("Pod {}", key(pod)),
    }
}

/// The node of the volume's standby, if that keeps up and could take over.
pub(super) fn usable_standby(volume: &PersistentVolume) -> Option<String> {
    let status = current_status(volume)?;
    (matches!(status.state, State::Idle | State::Following) && status.obstacle.is_empty())
        .then_some(status.node)
}
