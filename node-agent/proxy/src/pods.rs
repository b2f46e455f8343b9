//! The namespaces of this node's pods. An external IP takes the connections of its own namespace only. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use litek8s_client::Change;
use litek8s_podspec::is_terminal;
use serde::{Deserialize, Serialize};

use crate::inputs::OwnPods;

/// The unfinished pods in this node's pod network, by UID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pods(BTreeMap<String, PodInfo>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PodInfo {
    namespace: String,
    /// Those in its status.
    addresses: Vec<IpAddr>,
}

impl Pods {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes in a change, and returns whether it matters.
    pub(crate) fn apply(&mut self, change: Change<Pod>) -> bool {
        let uid = |pod: &Pod| pod.metadata.uid.clone().unwrap_or_default();
        let (uid, info) = match change {
            Change::Listed(all) => {
                let listed = all.iter().filter_map(|pod| Some((uid(pod), PodInfo::of(pod)?))).collect();
                return std::mem::replace(&mut self.0, listed) != self.0;
            }
            Change::Applied(pod) => (uid(&pod), PodInfo::of(&pod)),
            Change::Deleted(pod) => (uid(&pod), None),
        };
        let changed = self.0.remove(&uid) != info;
        self.0.extend(info.map(|info| (uid, info)));
        changed
    }

    /// The addresses of a namespace's pods, sorted. `attached` is newer than their statuses: it has a pod's address
    /// before its first packet, and says when another pod has got it.
    pub(crate) fn addresses(&self, namespace: &str, attached: Option<&OwnPods>) -> Arc<[IpAddr]> {
        let is_member = |pod: &&PodInfo| pod.namespace == namespace;
        let known =
            attached.into_iter().flatten().filter(|(_, uid)| self.0.get(*uid).filter(is_member).is_some());
        let is_unknown = |ip: &&IpAddr| attached.and_then(|all| all.get(*ip)).is_none_or(String::is_empty);
        let reported = self.0.values().filter(is_member).flat_map(|pod| &pod.addresses).filter(is_unknown);
        let mut all = Vec::from_iter(known.map(|(ip, _)| *ip).chain(reported.copied()));
        all.sort_unstable();
        all.dedup();
        all.into()
    }
}

impl PodInfo {
    fn of(pod: &Pod) -> Option<Self> {
        if is_terminal(pod) || pod.spec.as_ref()?.host_network == Some(true) {
            return None;
        }
        let listed = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
        let addresses = listed.filter_map(|one| one.ip.parse().ok()).collect();
        Some(Self { namespace: pod.metadata.namespace.clone()?, addresses })
    }
}
