//! Whether a group's pods could run on a node if its volumes were there. The scheduler's own filters answer.

use super::facts::Facts;
use super::group::Group;
use crate::filter::{Filter, Rejection};
use crate::pod::{ClaimUse, PodInfo};

/// The filters of the pods that run, wait, or are about to be replaced.
pub(super) struct Fit<'a> {
    facts: &'a Facts,
    group: &'a Group,
    filters: Vec<Filter<'a>>,
}

impl<'a> Fit<'a> {
    /// A pod that can run nowhere, as for lack of another claim, says nothing about any node.
    pub(super) fn new(facts: &'a Facts, group: &'a Group) -> Self {
        let is_ignored = |used: &ClaimUse| used.template.is_some() || node_of(facts, used).is_some();
        let filter =
            |pod: &'a PodInfo| Filter::ignoring(&facts.cluster, pod, pod.spec.as_ref()?, &is_ignored).ok();
        let pods = group.pods.iter().filter(|pod| !pod.terminal || pod.terminating);
        Self { facts, group, filters: pods.filter_map(|pod| filter(pod)).collect() }
    }

    /// Leaves out all local volumes, also those without a standby.
    pub(super) fn check(&self, node: &str) -> Result<(), Rejection> {
        let Some(host) = self.facts.cluster.host(node) else { return Ok(()) };
        let mut elsewhere = self.filters.iter().filter(|it| it.pod.node.as_deref() != Some(node));
        elsewhere.try_for_each(|filter| filter.check(host, &[]))
    }

    /// Why the pods could not start on the standby's node.
    pub(super) fn obstacle(&self, node: &str) -> Option<String> {
        let is_left_behind = |used: &&ClaimUse| {
            used.template.is_none()
                && node_of(self.facts, used).is_some_and(|own| own != node)
                && self.group.members.iter().all(|member| member.key != used.key)
        };
        if let Some(used) = self.filters.iter().flat_map(|it| &it.pod.claims).find(is_left_behind) {
            return Some(format!(
                "the pod cannot move to {node}, because it also uses the local volume of {}: give that PVC a standby too",
                used.key
            ));
        }
        let reasons = self.check(node).err()?.reasons.join(", ");
        Some(format!("the pod cannot run on {node}: {reasons}"))
    }
}

/// The node of a claim's `local-path` volume.
fn node_of<'a>(facts: &'a Facts, used: &ClaimUse) -> Option<&'a str> {
    let storage = &facts.cluster.storage;
    let volume = storage.volumes.get(storage.claims.get(&used.key)?.volume.as_deref()?)?;
    crate::binder::local_path::node_of(volume)
}
