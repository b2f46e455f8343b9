//! The best of the nodes on which a pod may run. Each score is between 0 and 100, and has kube-scheduler's weight.
//!
//! Unlike in kube-scheduler, a tie goes to the node with the fewest pods, and then to the first name. The
//! room for a new local volume weighs as much as a preferred affinity, because that volume will keep its pod on the node.

use k8s_openapi::api::core::v1::PodSpec;
use litek8s_podspec::{self as podspec, CPU, MEMORY, Resources};

use crate::cluster::{Cluster, Host};
use crate::filter::Filter;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::{affinity, spread};

pub(crate) const MAX_SCORE: f64 = 100.0;
const MIB: f64 = 1024.0 * 1024.0;
/// Images smaller than this are not worth a detour.
const MIN_IMAGE_BYTES: f64 = 23.0 * MIB;
/// This much per container gives the full score.
const MAX_IMAGE_BYTES: f64 = 1000.0 * MIB;

/// The host with the highest weighted sum; among equals that with the fewest pods, then the first by name.
pub(crate) fn best<'a>(filter: &Filter<'_>, hosts: &[Host<'a>]) -> Option<Host<'a>> {
    if hosts.len() <= 1 {
        return hosts.first().copied();
    }
    let Filter { cluster, pod, spec, .. } = *filter;
    let each = |score: &dyn Fn(Host<'_>) -> f64| hosts.iter().map(|host| score(*host)).collect::<Vec<_>>();
    let preferences = affinity::preferences(cluster, pod);
    let images = images(cluster, spec);
    let taints = relative_to_highest(each(&|host| soft_taints(spec, host.node)));
    let scores = [
        (3.0, taints.into_iter().map(|score| MAX_SCORE - score).collect()),
        (2.0, relative_to_highest(each(&|host| preferred_node(spec, host.node)))),
        (2.0, spread::scores(cluster, pod, spec, hosts)),
        (2.0, relative_to_range(each(&|host| preferences.sum(host.node) as f64))),
        (2.0, relative_to_highest(filter.volumes.room(hosts))),
        (1.0, each(&|host| least_allocated(pod, host))),
        (1.0, each(&|host| balance(pod, host))),
        (1.0, each(&|host| image_locality(&images, host.node))),
    ];
    let total = |index: usize| scores.iter().map(|(weight, scores)| weight * scores[index]).sum::<f64>();
    let ranked = hosts.iter().enumerate().map(|(index, host)| (total(index), *host));
    let best =
        ranked.min_by(|(one, a), (other, b)| other.total_cmp(one).then(a.pods().len().cmp(&b.pods().len())));
    best.map(|(_, host)| host)
}

fn relative_to_highest(values: Vec<f64>) -> Vec<f64> {
    let highest = values.iter().copied().fold(0.0, f64::max);
    values.into_iter().map(|value| if highest > 0.0 { MAX_SCORE * value / highest } else { 0.0 }).collect()
}

fn relative_to_range(values: Vec<f64>) -> Vec<f64> {
    let lowest = values.iter().copied().fold(f64::INFINITY, f64::min);
    relative_to_highest(values.into_iter().map(|value| value - lowest).collect())
}

fn soft_taints(spec: &PodSpec, node: &NodeInfo) -> f64 {
    podspec::untolerated(spec, &node.taints, &["PreferNoSchedule"]).count() as f64
}

fn preferred_node(spec: &PodSpec, node: &NodeInfo) -> f64 {
    let affinity = spec.affinity.iter().flat_map(|affinity| &affinity.node_affinity);
    let terms = affinity.flat_map(|it| &it.preferred_during_scheduling_ignored_during_execution).flatten();
    let met = terms.filter(|term| podspec::matches_node_term(&term.preference, &node.identity));
    met.map(|term| f64::from(term.weight)).sum()
}

/// The shares of CPU and memory that would be requested on a node; full where it has none.
fn shares(node: &NodeInfo, present: &Resources, added: &Resources) -> [f64; 2] {
    [CPU, MEMORY].map(|name| match node.allocatable.get(name) {
        ..=0 => 1.0,
        allocatable => ((present.get(name) as f64 + added.get(name) as f64) / allocatable as f64).min(1.0),
    })
}

fn least_allocated(pod: &PodInfo, host: Host<'_>) -> f64 {
    let [cpu, memory] = shares(host.node, &host.load.scored_requests, &pod.scored_requests);
    MAX_SCORE * (1.0 - (cpu + memory) / 2.0)
}

/// Prefers a node whose CPU and memory would be used in equal shares. A pod without requests changes neither.
fn balance(pod: &PodInfo, host: Host<'_>) -> f64 {
    if pod.requests.cpu() == 0 && pod.requests.memory() == 0 {
        return 0.0;
    }
    let [cpu, memory] = shares(host.node, &host.load.requests, &pod.requests);
    MAX_SCORE * (1.0 - (cpu - memory).abs() / 2.0)
}

/// The image of each container, with the share of the nodes that have it. An image that few nodes have counts for
/// little, or all of its pods would gather there.
fn images(cluster: &Cluster, spec: &PodSpec) -> Vec<(String, f64)> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let with_share = |name: String| {
        let holders = cluster.image_holders(&name);
        (name, holders as f64 / cluster.node_count() as f64)
    };
    containers.filter_map(|container| container.image.as_deref()).map(full_name).map(with_share).collect()
}

fn image_locality(images: &[(String, f64)], node: &NodeInfo) -> f64 {
    let present: f64 =
        images.iter().filter_map(|(name, share)| Some(*node.images.get(name)? as f64 * share)).sum();
    let most = MAX_IMAGE_BYTES * images.len().max(1) as f64;
    MAX_SCORE * (present.clamp(MIN_IMAGE_BYTES, most) - MIN_IMAGE_BYTES) / (most - MIN_IMAGE_BYTES)
}

/// The name under which nodes list an image: `nginx` is `docker.io/library/nginx:latest`.
fn full_name(image: &str) -> String {
    let registry = match image.split_once('/') {
        None => "docker.io/library/",
        Some((first, _)) if first == "localhost" || first.contains(['.', ':']) => "",
        Some(_) => "docker.io/",
    };
    let has_version = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
    format!("{registry}{image}{}", if has_version { "" } else { ":latest" })
}
