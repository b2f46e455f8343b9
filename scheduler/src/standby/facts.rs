//! What is known of the cluster, and the questions about nodes and copies that several decisions ask. It decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Taint;
use k8s_openapi::jiff::Timestamp;
use litek8s_podspec::Labels;
use litek8s_protocol::failover::ANNOTATION_LAN_PEERS;
use litek8s_protocol::fence::{self, ANNOTATION_RELEASED};
use litek8s_protocol::local_path::inventory::{self, Generation};
use litek8s_protocol::local_path::standby::node::{Report, Step, reports};
use serde::Deserialize;

use crate::Key;
use crate::cluster::{Cluster, replace};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::storage::Volume;

/// The taints of a node that is dead, cut off or not ready.
const SILENT_TAINTS: [&str; 2] = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"];

#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) cluster: Cluster,
    /// The standby annotation of each Namespace that has one.
    pub(super) namespaces: BTreeMap<Arc<str>, String>,
    /// The pods that have claims, in any phase.
    pub(super) pods: BTreeMap<Key, Arc<PodInfo>>,
    /// By node.
    pub(super) leases: BTreeMap<String, Lease>,
    /// By node: the others that it has seen on its LANs, separated by commas.
    lan_peers: BTreeMap<String, String>,
}

/// The Lease of a node.
#[derive(Debug, Default)]
pub(super) struct Lease {
    reports: BTreeMap<String, Report>,
    /// The UIDs of its pods that the fence has stopped for good.
    pub(super) released: BTreeSet<String>,
    pub(super) last_renewal: Option<Timestamp>,
}

impl Facts {
    /// Returns whether more than a renewal has happened.
    pub(super) fn set_node_lease(&mut self, node: &str, json: Option<&[u8]>) -> bool {
        let old = self.leases.remove(node).unwrap_or_default();
        let annotations = annotations(json);
        let released = annotations.get(ANNOTATION_RELEASED).into_iter().flat_map(|it| fence::released(it));
        let new = Lease {
            reports: reports(&annotations),
            released: released.map(str::to_owned).collect(),
            last_renewal: fence::last_renewal(&annotations),
        };
        let has_news = old.reports != new.reports || old.released != new.released;
        self.leases.extend(json.map(|_| (node.to_owned(), new)));
        has_news
    }

    pub(super) fn set_agent_lease(&mut self, node: &str, json: Option<&[u8]>) {
        replace(&mut self.lan_peers, node.to_owned(), annotations(json).get(ANNOTATION_LAN_PEERS));
    }

    /// Decides while these pods count on no node, so that they do not compete with themselves.
    pub(super) fn without<T>(&mut self, pods: &[Arc<PodInfo>], decide: impl FnOnce(&Self) -> T) -> T {
        let removed =
            Vec::from_iter(pods.iter().filter_map(|pod| Some((pod, self.cluster.remove(pod.key())?))));
        let decision = decide(self);
        for (pod, node) in removed {
            self.cluster.place(pod.clone(), &node);
        }
        decision
    }

    pub(super) fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.cluster.host(name).map(|host| host.node)
    }

    /// Whether a node exists, and is neither unreachable nor not ready.
    pub(super) fn answers(&self, node: &str) -> bool {
        self.node(node).is_some_and(|node| silence(node).is_none())
    }

    /// Since when a node that exists has not answered.
    pub(super) fn silent_since(&self, node: &str) -> Option<Timestamp> {
        Some(silence(self.node(node)?)?.time_added.as_ref()?.0)
    }

    pub(super) fn share_a_lan(&self, one: &str, other: &str) -> bool {
        let sees = |node: &str, peer| {
            self.lan_peers.get(node).is_some_and(|all| all.split(',').any(|it| it == peer))
        };
        sees(one, other) || sees(other, one)
    }

    /// What a node says of a group, unless it has been told to delete that.
    pub(super) fn report(&self, node: &str, group: &str) -> Option<&Report> {
        let assignment = self.node(node).and_then(|node| node.assignments.get(group));
        let report = self.leases.get(node)?.reports.get(group);
        report.filter(|_| assignment.is_none_or(|it| it.step != Step::Discard))
    }

    pub(super) fn has_discarded(&self, node: &str, group: &str) -> bool {
        let report = self.leases.get(node).and_then(|lease| lease.reports.get(group));
        report.is_some_and(|report| report.done == Some(Step::Discard))
    }

    /// The highest generation of a volume that a node knows of.
    pub(super) fn newest(&self, volume: &str) -> Option<&Generation> {
        inventory::newest(self.cluster.hosts().map(|host| &host.node.local_path.inventory), volume)
    }

    /// Where a volume really is, if its PersistentVolume is from a restored snapshot and names an older copy.
    pub(super) fn newer_copy(&self, volume: &Volume) -> Option<&Generation> {
        let stored = volume.generation()?;
        self.newest(volume.name()).filter(|newest| newest.supersedes(&stored))
    }

    /// Whether a volume's own node answers and has its data. Otherwise a standby may be all that is left of it.
    pub(super) fn is_intact(&self, volume: &Volume) -> bool {
        let placement = volume.placement();
        let location = placement.location();
        let is_announced = |node: &NodeInfo| node.local_path.inventory.entries.contains_key(location.path);
        self.answers(location.node)
            && (!placement.is_provisioned() || self.node(location.node).is_some_and(is_announced))
            && self.newer_copy(volume).is_none()
    }
}

fn silence(node: &NodeInfo) -> Option<&Taint> {
    node.taints.iter().find(|taint| SILENT_TAINTS.contains(&taint.key.as_str()))
}

fn annotations(json: Option<&[u8]>) -> Labels {
    #[derive(Deserialize)]
    struct Annotated {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        annotations: Labels,
    }
    let object = json.and_then(|json| serde_json::from_slice::<Annotated>(json).ok());
    object.map(|it| it.metadata.annotations).unwrap_or_default()
}
