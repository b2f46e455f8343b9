//! The scheduler's picture of the cluster. A pod counts on a node from the moment it is chosen for it until it has
//! finished or is gone; a terminating pod still counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_podspec::{Labels, Resources};

use crate::label_groups::LabelGroups;
use crate::node::NodeInfo;
use crate::object::Budget;
use crate::pod::PodInfo;
use crate::services::Services;
use crate::storage::Storage;
use crate::{Key, Kind};

/// All that a scheduling cycle reads.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) namespaces: BTreeMap<Arc<str>, Labels>,
    pub(crate) budgets: BTreeMap<Key, Arc<Budget>>,
    pub(crate) services: Services,
    /// The selectors of controllers.
    pub(crate) selectors: BTreeMap<(Kind, Key), LabelSelector>,
    pub(crate) storage: Storage,
    /// Pending pods for which preemption made room, with their nodes.
    pub(crate) nominated: BTreeMap<Key, (String, Arc<PodInfo>)>,
    pub(crate) nodes: BTreeMap<Arc<str>, Arc<NodeInfo>>,
    /// The number of `nodes` that have an image, by each of its names.
    image_holders: BTreeMap<String, usize>,
    /// By the name of the node, which need not exist.
    loads: BTreeMap<String, Load>,
    /// The node of each pod in `loads`.
    placements: BTreeMap<Key, String>,
    no_load: Load,
    /// The pods in `loads` by their labels.
    pub(crate) groups: LabelGroups,
}

/// The pods on one node.
#[derive(Debug, Default)]
pub(crate) struct Load {
    pods: BTreeMap<Key, Arc<PodInfo>>,
    pub(crate) requests: Resources,
    pub(crate) scored_requests: Resources,
    /// Whether one of them has pod affinity or anti-affinity.
    pub(crate) has_affinity: bool,
}

/// A node with its pods.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Host<'a> {
    pub(crate) node: &'a NodeInfo,
    pub(crate) load: &'a Load,
}

impl<'a> Host<'a> {
    pub(crate) fn pods(self) -> impl ExactSizeIterator<Item = &'a PodInfo> {
        self.load.pods.values().map(|pod| &**pod)
    }

    /// The number of its pods for which `matches` holds.
    pub(crate) fn count(self, matches: impl Fn(&PodInfo) -> bool) -> i64 {
        self.pods().map(|pod| i64::from(matches(pod))).sum()
    }
}

impl Load {
    fn count_in(&mut self, pod: &PodInfo) {
        self.requests.add(&pod.requests);
        self.scored_requests.add(&pod.scored_requests);
        self.has_affinity |= pod.affinity.is_some();
    }

    /// Sums are not reduced but made again: one that has saturated cannot be reduced.
    fn recount(&mut self) {
        let pods = std::mem::take(self).pods;
        pods.values().for_each(|pod| self.count_in(pod));
        self.pods = pods;
    }
}

impl Cluster {
    /// Inserts, replaces or removes a node, and returns the old one.
    pub(crate) fn set_node(&mut self, name: Arc<str>, node: Option<&Arc<NodeInfo>>) -> Option<Arc<NodeInfo>> {
        let old = replace(&mut self.nodes, name, node);
        for image in node.iter().flat_map(|node| node.images.keys()) {
            *self.image_holders.entry(image.clone()).or_default() += 1;
        }
        for image in old.iter().flat_map(|old| old.images.keys()) {
            match self.image_holders.get_mut(image) {
                Some(count) if *count > 1 => *count -= 1,
                Some(_) | None => _ = self.image_holders.remove(image),
            }
        }
        old
    }

    /// The number of nodes that have an image.
    pub(crate) fn image_holders(&self, image: &str) -> usize {
        self.image_holders.get(image).copied().unwrap_or(0)
    }

    /// All nodes, by name.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = Host<'_>> {
        self.nodes.values().map(|node| self.with_load(node))
    }

    /// All nodes, beginning with the one at this position by name.
    pub(crate) fn hosts_from(&self, first: usize) -> impl Iterator<Item = Host<'_>> {
        let nodes = self.nodes.values().skip(first).chain(self.nodes.values().take(first));
        nodes.map(|node| self.with_load(node))
    }

    /// The nodes with pods that may attract or repel `pod`.
    pub(crate) fn hosts_with_affinity(&self, pod: &PodInfo) -> impl Iterator<Item = Host<'_>> + use<'_> {
        let has_terms = pod.affinity.is_some();
        let loads = self.loads.iter().filter(move |(_, load)| has_terms || load.has_affinity);
        loads.filter_map(|(name, load)| Some(Host { node: self.nodes.get(name.as_str())?, load }))
    }

    pub(crate) fn host(&self, name: &str) -> Option<Host<'_>> {
        self.nodes.get(name).map(|node| self.with_load(node))
    }

    fn with_load<'a>(&'a self, node: &'a NodeInfo) -> Host<'a> {
        Host { node, load: self.loads.get(node.name()).unwrap_or(&self.no_load) }
    }

    /// All pods that count on a node.
    pub(crate) fn pods(&self) -> impl Iterator<Item = &PodInfo> {
        self.loads.values().flat_map(|load| load.pods.values()).map(|pod| &**pod)
    }

    /// The node on which a pod counts, and the revision of the pod that does.
    pub(crate) fn placement(&self, key: &Key) -> Option<(&str, &Arc<PodInfo>)> {
        let node = self.placements.get(key)?;
        Some((node, self.loads.get(node)?.pods.get(key)?))
    }

    /// Counts a pod on a node, and no longer where it counted before.
    pub(crate) fn place(&mut self, pod: Arc<PodInfo>, node: &str) {
        let counts_alike = self.placement(pod.key()).is_some_and(|(old_node, old)| {
            old_node == node
                && (&old.requests, &old.scored_requests) == (&pod.requests, &pod.scored_requests)
                && old.affinity.is_some() == pod.affinity.is_some()
        });
        if !counts_alike {
            self.remove(pod.key());
            self.placements.insert(pod.key().clone(), node.to_owned());
        }
        let load = self.loads.entry(node.to_owned()).or_default();
        if !counts_alike {
            load.count_in(&pod);
        }
        self.groups.add(&pod, node);
        if let Some(old) = load.pods.insert(pod.key().clone(), pod) {
            self.groups.remove(&old, node);
        }
    }

    /// Stops counting a pod, and returns the node on which it counted.
    pub(crate) fn remove(&mut self, key: &Key) -> Option<String> {
        let node = self.placements.remove(key)?;
        let load = self.loads.get_mut(&node)?;
        if let Some(pod) = load.pods.remove(key) {
            self.groups.remove(&pod, &node);
        }
        load.recount();
        if load.pods.is_empty() {
            self.loads.remove(&node);
        }
        Some(node)
    }
}

/// Inserts, replaces or removes an entry, and returns the old one.
pub(crate) fn replace<K: Ord, V: Clone>(map: &mut BTreeMap<K, V>, key: K, value: Option<&V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value.clone()),
        None => map.remove(&key),
    }
}
