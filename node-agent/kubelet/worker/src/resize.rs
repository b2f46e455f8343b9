//! In-place resize (KEP-1287): cgroups follow the resources of the spec. Whether they fit was decided before.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::jiff::Timestamp;

use crate::spec::{Member, Role, members};
use crate::{Action, Instance, Plan, PodState, Record};

/// The resources of a pod's containers by name.
pub(crate) type Resources = BTreeMap<String, Option<ResourceRequirements>>;

pub(crate) fn resources(members: &[Member]) -> Resources {
    let sized = members.iter().filter(|member| member.role != Role::Ephemeral);
    sized.map(|member| (member.name().to_owned(), member.spec.resources.clone())).collect()
}

/// Whether a resource has changed whose `resizePolicy` is `RestartContainer`.
pub(crate) fn needs_restart(member: &Member, instance: &Instance) -> bool {
    let policies = member.spec.resize_policy.iter().flatten();
    policies.filter(|policy| policy.restart_policy == "RestartContainer").any(|policy| {
        let amounts = |resources: &Option<ResourceRequirements>| {
            let ResourceRequirements { requests, limits, .. } = resources.clone().unwrap_or_default();
            [requests, limits].map(|list| list?.remove(&policy.resource_name))
        };
        amounts(&member.spec.resources) != amounts(&instance.resources)
    })
}

impl PodState {
    /// Whether some cgroup does not have the resources of the spec yet.
    pub(crate) fn is_resizing(&self, members: &[Member]) -> bool {
        let outdated = |member: &Member| {
            self.running(member.name()).is_some_and(|run| run.resources != member.spec.resources)
        };
        self.termination.is_none() && (self.is_pod_cgroup_outdated(members) || members.iter().any(outdated))
    }

    fn is_pod_cgroup_outdated(&self, members: &[Member]) -> bool {
        self.sandbox.as_ref().is_some_and(|sandbox| {
            let differs = |member: &Member| {
                sandbox.resources.get(member.name()).is_some_and(|had| *had != member.spec.resources)
            };
            members.iter().any(differs)
        })
    }

    pub(crate) fn sync_resize(&mut self, members: &[Member], plan: &mut Plan, now: Timestamp) {
        if !self.is_resizing(members) {
            self.transient.resize.error = None;
            return;
        }
        // The pod's cgroup cannot shrink below a container that is still to be replaced.
        let settled = self.containers.values().all(|record| {
            record.starting.is_none() && record.running().is_none_or(|instance| instance.stop.is_none())
        });
        if !settled || !self.transient.resize.begin(plan, now) {
            return;
        }
        let containers = members.iter().filter_map(|member| {
            let instance =
                self.running(member.name()).filter(|run| run.resources != member.spec.resources)?;
            Some((member.name().to_owned(), instance.id.clone()))
        });
        plan.push(Action::Resize { containers: containers.collect() });
        self.transient.resizing_to = resources(members);
    }

    pub(crate) fn resized(&mut self, pod: &Pod, result: Result<(), String>, now: Timestamp) {
        self.warn(None, "ResizeError", result.as_ref().err());
        if let (Ok(()), Some(sandbox)) = (&result, &mut self.sandbox) {
            sandbox.resources = std::mem::take(&mut self.transient.resizing_to);
            for (name, record) in &mut self.containers {
                if let (Some(instance), Some(applied)) = (record.running_mut(), sandbox.resources.get(name)) {
                    instance.resources.clone_from(applied);
                }
            }
            if !self.is_resizing(&members(pod)) {
                self.transient.records.push(Record::normal(None, "ResizeCompleted", "Pod resize completed"));
            }
        }
        self.transient.resize.finish(result, now);
    }
}
