//! The placed pods that are not terminating, counted by their labels and their nodes. The replicas of a workload are one
//! group, so counting the pods of a selector costs nothing for the other pods of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_podspec::{Labels, matches_labels};

use crate::pod::PodInfo;

#[derive(Debug, Default)]
pub(crate) struct LabelGroups {
    namespaces: BTreeMap<Arc<str>, Groups>,
}

/// The groups of one namespace.
#[derive(Debug, Default)]
struct Groups {
    /// The number of pods on each node.
    counts: BTreeMap<Arc<Labels>, BTreeMap<String, i64>>,
    /// By `key=value`.
    by_label: BTreeMap<String, BTreeSet<Arc<Labels>>>,
}

fn pairs(labels: &Labels) -> impl Iterator<Item = String> {
    labels.iter().map(|(key, value)| format!("{key}={value}"))
}

impl LabelGroups {
    pub(crate) fn add(&mut self, pod: &PodInfo, node: &str) {
        if pod.terminating {
            return;
        }
        let groups = self.namespaces.entry(pod.key().namespace.clone()).or_default();
        if !groups.counts.contains_key(&pod.labels) {
            let labels = Arc::new(pod.labels.clone());
            for pair in pairs(&labels) {
                groups.by_label.entry(pair).or_default().insert(labels.clone());
            }
            groups.counts.insert(labels, BTreeMap::new());
        }
        if let Some(nodes) = groups.counts.get_mut(&pod.labels) {
            *nodes.entry(node.to_owned()).or_default() += 1;
        }
    }

    /// Undoes [`add`](Self::add) with the same arguments.
    pub(crate) fn remove(&mut self, pod: &PodInfo, node: &str) {
        let Some(groups) = self.namespaces.get_mut(pod.namespace()).filter(|_| !pod.terminating) else {
            return;
        };
        let Some(nodes) = groups.counts.get_mut(&pod.labels) else { return };
        match nodes.get_mut(node) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(nodes.remove(node)),
        }
        if !nodes.is_empty() {
            return;
        }
        groups.counts.remove(&pod.labels);
        for pair in pairs(&pod.labels) {
            if groups.by_label.get_mut(&pair).is_some_and(|all| all.remove(&pod.labels) && all.is_empty()) {
                groups.by_label.remove(&pair);
            }
        }
        if groups.counts.is_empty() {
            self.namespaces.remove(pod.namespace());
        }
    }

    /// Nodes with a number of pods that all selectors match. A node may occur several times.
    pub(crate) fn selected(&self, namespace: &str, selectors: &[&LabelSelector]) -> Vec<(&str, i64)> {
        let Some(groups) = self.namespaces.get(namespace) else { return Vec::new() };
        let required = selectors.iter().flat_map(|selector| &selector.match_labels).flat_map(pairs);
        let rarest =
            required.map(|pair| groups.by_label.get(&pair)).min_by_key(|all| all.map_or(0, BTreeSet::len));
        let candidates: Vec<&Arc<Labels>> = match rarest {
            Some(rarest) => rarest.into_iter().flatten().collect(),
            None => groups.counts.keys().collect(),
        };
        let matching =
            candidates.into_iter().filter(|labels| selectors.iter().all(|it| matches_labels(it, labels)));
        let nodes = matching.filter_map(|labels| groups.counts.get(labels)).flatten();
        nodes.map(|(node, count)| (node.as_str(), *count)).collect()
    }
}
