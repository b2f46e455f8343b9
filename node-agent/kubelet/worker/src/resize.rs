//! In-place resize (KEP-1287, KEP-5419): cgroups follow the resources of the spec. Whether they fit was decided before.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::jiff::Timestamp;

use crate::spec::{Member, Role, members};
use crate::state::Sandbox;
use crate::{Action, Instance, Plan, PodState, Record};

/// The resources of a pod's containers by name.
pub(crate) type Resources = BTreeMap<String, Option<ResourceRequirements>>;

/// Limits by the name of the resource.
pub(crate) type Limits = BTreeMap<String, Quantity>;

/// The sandbox that has the resources of the spec.
pub(crate) fn sandbox_for(members: &[Member]) -> Sandbox {
    let sized = members.iter().filter(|member| member.role != Role::Ephemeral);
    Sandbox {
        resources: sized.map(|member| (member.name().to_owned(), member.spec.resources.clone())).collect(),
        pod_level: members.first().and_then(|member| member.pod_level().cloned()),
    }
}

/// The limits of a pod that a container with these resources lacks.
fn inherited_limits(pod_level: Option<&ResourceRequirements>, own: Option<&ResourceRequirements>) -> Limits {
    let own = litek8s_podspec::Resources::from_list(own.and_then(|own| own.limits.as_ref()));
    let mut limits = pod_level.and_then(|pod_level| pod_level.limits.clone()).unwrap_or_default();
    limits.retain(|name, _| own.get(name) == 0);
    limits
}

impl Member<'_> {
    pub(crate) fn inherited_limits(&self) -> Limits {
        inherited_limits(self.pod_level(), self.spec.resources.as_ref())
    }

    /// Whether the cgroup of this run differs from what the spec asks for.
    fn is_resized_since(&self, run: &Instance) -> bool {
        run.resources != self.spec.resources
            || run.inherited_limits.clone().unwrap_or_default() != self.inherited_limits()
    }
}

/// Whether a resource has changed whose `resizePolicy` is `RestartContainer`.
pub(crate) fn needs_restart(member: &Member, instance: &Instance) -> bool {
    let policies = member.spec.resize_policy.iter().flatten();
    policies.filter(|policy| policy.restart_policy == "RestartContainer").any(|policy| {
        let amounts = |resources: &Option<ResourceRequirements>| {
            let ResourceRequirements { requests, limits, .. } = resources.clone().unwrap_or_default();
            [requests, limits].map(|list| list?.remove(&policy.resource_name))
        };
        let name = &policy.resource_name;
        amounts(&member.spec.resources) != amounts(&instance.resources)
            || instance
                .inherited_limits
                .as_ref()
                .is_some_and(|had| had.get(name) != member.inherited_limits().get(name))
    })
}

impl PodState {
    /// Whether some cgroup does not have the resources of the spec yet.
    pub(crate) fn is_resizing(&self, members: &[Member]) -> bool {
        let outdated =
            |member: &Member| self.running(member.name()).is_some_and(|run| member.is_resized_since(run));
        self.termination.is_none() && (self.is_pod_cgroup_outdated(members) || members.iter().any(outdated))
    }

    fn is_pod_cgroup_outdated(&self, members: &[Member]) -> bool {
        self.sandbox.as_ref().is_some_and(|sandbox| {
            let differs = |member: &Member| {
                sandbox.resources.get(member.name()).is_some_and(|had| *had != member.spec.resources)
                    || sandbox.pod_level.as_ref() != member.pod_level()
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
            let instance = self.running(member.name()).filter(|run| member.is_resized_since(run))?;
            Some((member.name().to_owned(), instance.id.clone()))
        });
        plan.push(Action::Resize { containers: containers.collect() });
        self.transient.resizing_to = sandbox_for(members);
    }

    pub(crate) fn resized(&mut self, pod: &Pod, result: Result<(), String>, now: Timestamp) {
        self.warn(None, "ResizeError", result.as_ref().err());
        if let (Ok(()), Some(sandbox)) = (&result, &mut self.sandbox) {
            *sandbox = std::mem::take(&mut self.transient.resizing_to);
            for (name, record) in &mut self.containers {
                let Some(run) = record.running_mut() else { continue };
                if let Some(applied) = sandbox.resources.get(name) {
                    run.resources.clone_from(applied);
                }
                run.inherited_limits =
                    Some(inherited_limits(sandbox.pod_level.as_ref(), run.resources.as_ref()));
            }
            if !self.is_resizing(&members(pod)) {
                self.transient.records.push(Record::normal(None, "ResizeCompleted", "Pod resize completed"));
            }
        }
        self.transient.resize.finish(result, now);
    }
}
