//! What was healthy before a machine's turn, and so must be healthy again before the next one's. Pure.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use litek8s_doctor::inspect::objects::{is_pod_ready, pod_condition};
use litek8s_doctor::inspect::{bound_claim, current_status};
use litek8s_protocol::local_path::standby::State;
use serde::{Deserialize, Serialize};

use super::objects::{Objects, is_controlled_by, is_terminating, usable_standby, workload};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Baseline {
    pub(super) members: BTreeSet<String>,
    pub(super) nodes: BTreeSet<String>,
    /// The workloads that had a pod on the machine, each with the number of its ready pods on all nodes.
    workloads: BTreeMap<String, usize>,
    /// The IDs of the machine's containers. After the boot, a status that still has one of them is outdated.
    containers: BTreeSet<String>,
    /// The PVCs whose standby could take over.
    standbys: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// A replacement for which no other node has room may wait for the machine.
    Draining,
    Rebooted,
}

impl Baseline {
    pub(super) fn new(
        objects: &Objects,
        node: &str,
        members: BTreeSet<String>,
        nodes: BTreeSet<String>,
    ) -> Self {
        let mut own = objects.pods_on(node);
        // A Job's pods end by themselves.
        own.retain(|pod| objects.ready_node(node).is_some() && !is_controlled_by(pod, "Job"));
        let mut workloads = BTreeMap::from_iter(own.iter().map(|pod| (workload(pod), 0)));
        for pod in objects.pods.iter().filter(|pod| is_serving(pod)) {
            workloads.entry(workload(pod)).and_modify(|ready| *ready += 1);
        }
        let containers = own.iter().filter_map(|pod| first_container(pod)).cloned().collect();
        Self { members, nodes, workloads, containers, standbys: with_standby(objects) }
    }

    /// The workloads that have fewer ready pods than before, and a pod that is not ready. So one that was scaled down or
    /// deleted meanwhile lacks nothing.
    pub(super) fn lacking(&self, objects: &Objects, phase: Phase) -> BTreeSet<String> {
        let counts = |pod: &Pod| match phase {
            Phase::Draining => is_serving(pod) || pod_condition(pod, "PodScheduled", "False").is_some(),
            Phase::Rebooted => {
                is_serving(pod) && first_container(pod).is_none_or(|id| !self.containers.contains(id))
            }
        };
        let mut tallies = BTreeMap::<String, (usize, usize)>::new();
        for pod in &objects.pods {
            let (counted, all) = tallies.entry(workload(pod)).or_default();
            (*counted, *all) = (*counted + usize::from(counts(pod)), *all + 1);
        }
        let lacks = |(name, (counted, all)): (String, (usize, usize))| {
            (counted < all.min(*self.workloads.get(&name)?)).then_some(name)
        };
        tallies.into_iter().filter_map(lacks).collect()
    }

    /// The PVCs that the phase waits for: before the reboot for a handover, and afterwards for the standby to catch up.
    pub(super) fn unsettled_claims(&self, objects: &Objects, phase: Phase) -> BTreeSet<String> {
        let unsettled = objects.volumes.iter().filter(|volume| {
            current_status(volume).is_some_and(|status| match phase {
                Phase::Draining => status.state == State::Switching,
                Phase::Rebooted => !matches!(status.state, State::Idle | State::Following),
            })
        });
        unsettled.filter_map(bound_claim).filter(|claim| self.standbys.contains(claim)).collect()
    }
}

fn with_standby(objects: &Objects) -> BTreeSet<String> {
    objects.volumes.iter().filter(|volume| usable_standby(volume).is_some()).filter_map(bound_claim).collect()
}

fn is_serving(pod: &Pod) -> bool {
    is_pod_ready(pod) && !is_terminating(pod)
}

fn first_container(pod: &Pod) -> Option<&String> {
    pod.status.as_ref()?.container_statuses.as_ref()?.first()?.container_id.as_ref()
}
