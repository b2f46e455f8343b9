//! Which pods leave a node before its reboot, and which stay. Pure.
//!
//! A pod that stays is stopped by the shutdown, and starts again at the boot. Evicting it would only make its outage
//! longer, and a pod without a controller would be gone for good.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, PodSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use litek8s_doctor::inspect::bound_claim;
use litek8s_doctor::inspect::objects::{is_pod_ready, key};
use litek8s_podspec::{matches_labels, matches_node, matches_node_selector, untolerated};
use litek8s_protocol::backup::name_some;
use litek8s_protocol::fence;

use super::objects::{Objects, is_controlled_by, is_cordoned, is_ready, node_of, usable_standby};

/// The pods of a node, except for those of DaemonSets.
pub(super) struct Departure<'a> {
    node: &'a str,
    /// Why no pod leaves, if that is because of the node.
    obstacle: Option<&'static str>,
    pub(super) leaving: Vec<&'a Pod>,
    staying: Vec<&'a Pod>,
    /// The budgets that would forbid the reboot even if all their pods were healthy.
    pub(super) unattainable: BTreeSet<String>,
}

impl<'a> Departure<'a> {
    /// With `has_cordoned`, the node's cordon is this run's, and ends after the reboot.
    pub(super) fn of(objects: &'a Objects, node: &'a str, has_cordoned: bool) -> Self {
        let obstacle = match objects.nodes.iter().find(|it| it.name_any() == node) {
            Some(it) if !is_ready(it) => Some("it is not Ready, so no pod is moved"),
            // A pod that finds no other node could not come back.
            Some(it) if is_cordoned(it) && !has_cordoned => Some("it stays cordoned, and no pod is moved"),
            Some(_) | None => None,
        };
        let pods = objects.pods_on(node).into_iter().filter(|pod| !is_controlled_by(pod, "DaemonSet"));
        let (mut leaving, mut staying): (Vec<_>, Vec<_>) =
            pods.partition(|pod| obstacle.is_none() && can_move(objects, pod));
        let is_unattainable = |budget: &&PodDisruptionBudget| {
            let status = budget.status.as_ref();
            let spare =
                status.map_or(0, |it| it.expected_pods.unwrap_or(0) - it.desired_healthy.unwrap_or(0));
            // The pods that leave do so one after the other.
            let needed = healthy_under(budget, &staying).max(healthy_under(budget, &leaving).min(1));
            needed > spare.max(0)
        };
        let unattainable = Vec::from_iter(objects.budgets.iter().filter(is_unattainable));
        staying.extend(leaving.extract_if(.., |pod| unattainable.iter().any(|budget| covers(budget, pod))));
        Self { node, obstacle, leaving, staying, unattainable: unattainable.into_iter().map(key).collect() }
    }

    pub(super) fn check_budgets(&self, are_ignored: bool) -> Result<()> {
        ensure!(
            are_ignored || self.unattainable.is_empty(),
            "the PodDisruptionBudget {} can never allow a reboot of {}. Add replicas on other nodes, or pass \
             --ignore-budgets to let its pods stop with the machine",
            name_some(&self.unattainable),
            self.node
        );
        Ok(())
    }

    /// For the plan.
    pub(super) fn describe(&self) -> Vec<String> {
        let names = |pods: &[&Pod]| {
            Some(name_some(&pods.iter().copied().map(key).collect())).filter(|it| !it.is_empty())
        };
        let leaving = names(&self.leaving).map(|names| format!("move {names}"));
        let staying = names(&self.staying).map(|names| format!("stop {names} until it is back"));
        let steps =
            Vec::from_iter(self.obstacle.map(str::to_owned).into_iter().chain(leaving).chain(staying));
        if steps.is_empty() { vec!["no pod to move".to_owned()] } else { steps }
    }
}

/// The budgets that do not allow the node's remaining pods to stop now.
pub(super) fn exhausted_budgets(objects: &Objects, node: &str) -> BTreeSet<String> {
    let mut pods = objects.pods_on(node);
    pods.retain(|pod| !is_controlled_by(pod, "DaemonSet"));
    let allowed = |budget: &PodDisruptionBudget| {
        budget.status.as_ref().and_then(|it| it.disruptions_allowed).unwrap_or(0)
    };
    objects.budgets.iter().filter(|budget| healthy_under(budget, &pods) > allowed(budget)).map(key).collect()
}

/// The pods whose fences would take the reboot for a failure. Those on the node would fail over and lose their last
/// writes. While the API pauses, no node can renew its lease, so all fenced pods would be killed.
pub(super) fn fenced<'a>(objects: &'a Objects, node: &str, pauses_api: bool) -> Vec<&'a Pod> {
    let is_affected = |host: &str| (pauses_api || host == node) && objects.ready_node(host).is_some();
    objects
        .pods
        .iter()
        .filter(|pod| fence::is_requested(pod) && node_of(pod).is_some_and(is_affected))
        .collect()
}

fn covers(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    budget.namespace() == pod.namespace() && selector.is_some_and(|it| matches_labels(it, pod.labels()))
}

fn healthy_under(budget: &PodDisruptionBudget, pods: &[&Pod]) -> i32 {
    pods.iter().filter(|pod| is_pod_ready(pod) && covers(budget, pod)).count().try_into().unwrap_or(i32::MAX)
}

/// Whether another node may take the pod's replacement. Only the scheduler knows whether it has the room.
fn can_move(objects: &Objects, pod: &Pod) -> bool {
    let Some(spec) = pod.spec.as_ref().filter(|_| fence::is_replaceable(pod)) else { return false };
    let claims = spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    let namespace = pod.namespace().unwrap_or_default();
    let claims = BTreeSet::from_iter(claims.map(|claim| format!("{namespace}/{}", claim.claim_name)));
    let volumes =
        objects.volumes.iter().filter(|it| bound_claim(it).is_some_and(|claim| claims.contains(&claim)));
    let volumes = Vec::from_iter(volumes);
    let mut others = objects.nodes.iter().filter(|node| node.metadata.name != spec.node_name);
    others.any(|node| accepts(node, spec) && volumes.iter().all(|volume| is_available(volume, node)))
}

fn accepts(node: &Node, spec: &PodSpec) -> bool {
    let taints = node.spec.as_ref().and_then(|it| it.taints.as_deref()).unwrap_or_default();
    let is_tolerated = untolerated(spec, taints, &["NoSchedule", "NoExecute"]).next().is_none();
    is_ready(node) && !is_cordoned(node) && is_tolerated && matches_node(spec, node)
}

fn is_available(volume: &PersistentVolume, node: &Node) -> bool {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.is_none_or(|it| matches_node_selector(it, node))
        || usable_standby(volume) == Some(node.name_any())
}
