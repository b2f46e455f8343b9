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
    /// Sorted by name, so that a search can begin at any position and looks nothing up.
    nodes: Vec<Entry>,
    /// The number of `nodes` that have an image, by each of its names.
    image_holders: BTreeMap<String, usize>,
    /// The pods on nodes that do not exist, by the node's name. No load is empty.
    without_node: BTreeMap<Arc<str>, Load>,
    /// The node of each pod that counts on one.
    placements: BTreeMap<Key, String>,
    /// The number of those pods that have pod affinity or anti-affinity.
    pods_with_affinity: usize,
    /// Those pods by their labels.
    pub(crate) groups: LabelGroups,
}

#[derive(Debug)]
struct Entry {
    name: Arc<str>,
    node: Arc<NodeInfo>,
    load: Load,
}

impl Entry {
    fn host(&self) -> Host<'_> {
        Host { node: &self.node, load: &self.load }
    }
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
        let old = match (self.position(&name), node.cloned()) {
            (Ok(at), Some(node)) => Some(std::mem::replace(&mut self.nodes[at].node, node)),
            (Ok(at), None) => {
                let Entry { node, load, .. } = self.nodes.remove(at);
                if !load.pods.is_empty() {
                    self.without_node.insert(name, load);
                }
                Some(node)
            }
            (Err(at), Some(node)) => {
                let load = self.without_node.remove(&name).unwrap_or_default();
                self.nodes.insert(at, Entry { name, node, load });
                None
            }
            (Err(_), None) => None,
        };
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

    /// Where a node is in `nodes`, or would be.
    fn position(&self, name: &str) -> Result<usize, usize> {
        self.nodes.binary_search_by(|entry| (*entry.name).cmp(name))
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The number of nodes that have an image.
    pub(crate) fn image_holders(&self, image: &str) -> usize {
        self.image_holders.get(image).copied().unwrap_or(0)
    }

    /// All nodes, by name.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = Host<'_>> {
        self.nodes.iter().map(Entry::host)
    }

    /// All nodes, beginning with the one at this position by name.
    pub(crate) fn hosts_from(&self, first: usize) -> impl Iterator<Item = Host<'_>> {
        let (before, after) = self.nodes.split_at(first.min(self.nodes.len()));
        after.iter().chain(before).map(Entry::host)
    }

    /// The nodes with pods that may attract or repel `pod`.
    pub(crate) fn hosts_with_affinity(&self, pod: &PodInfo) -> impl Iterator<Item = Host<'_>> + use<'_> {
        let has_terms = pod.affinity.is_some();
        let nodes: &[Entry] = if has_terms || self.pods_with_affinity > 0 { &self.nodes } else { &[] };
        let may_matter = move |load: &Load| load.has_affinity || (has_terms && !load.pods.is_empty());
        nodes.iter().filter(move |entry| may_matter(&entry.load)).map(Entry::host)
    }

    pub(crate) fn host(&self, name: &str) -> Option<Host<'_>> {
        self.position(name).ok().map(|at| self.nodes[at].host())
    }

    fn load_mut(&mut self, node: &str) -> &mut Load {
        match self.position(node) {
            Ok(at) => &mut self.nodes[at].load,
            Err(_) => self.without_node.entry(node.into()).or_default(),
        }
    }

    /// All pods that count on a node.
    pub(crate) fn pods(&self) -> impl Iterator<Item = &PodInfo> {
        let loads = self.nodes.iter().map(|entry| &entry.load).chain(self.without_node.values());
        loads.flat_map(|load| load.pods.values()).map(|pod| &**pod)
    }

    /// The node on which a pod counts, and the revision of the pod that does.
    pub(crate) fn placement(&self, key: &Key) -> Option<(&str, &Arc<PodInfo>)> {
        let node = self.placements.get(key)?;
        let load = self.host(node).map(|host| host.load).or_else(|| self.without_node.get(node.as_str()))?;
        Some((node, load.pods.get(key)?))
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
            self.pods_with_affinity += usize::from(pod.affinity.is_some());
        }
        self.groups.add(&pod, node);
        let load = self.load_mut(node);
        if !counts_alike {
            load.count_in(&pod);
        }
        if let Some(old) = load.pods.insert(pod.key().clone(), pod) {
            self.groups.remove(&old, node);
        }
    }

    /// Stops counting a pod, and returns the node on which it counted.
    pub(crate) fn remove(&mut self, key: &Key) -> Option<String> {
        let node = self.placements.remove(key)?;
        let load = self.load_mut(&node);
        let pod = load.pods.remove(key);
        load.recount();
        if load.pods.is_empty() {
            self.without_node.remove(node.as_str());
        }
        if let Some(pod) = pod {
            self.groups.remove(&pod, &node);
            self.pods_with_affinity -= usize::from(pod.affinity.is_some());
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
