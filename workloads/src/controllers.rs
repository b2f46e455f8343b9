//! The table of controllers. A new controller is one entry and its `decide`.

use std::sync::Arc;

use litek8s_store::{Object, ObjectKey, View};

use crate::action::Decision;
use crate::facts::Facts;
use crate::index::{Change, Index};
use crate::kind::Kind;
use crate::triggers::{self, Trigger};
use crate::{
    cron_job, daemon_set, deployment, disruption, endpoint_slice, endpoints, job, mirroring, node,
    pod_garbage, protection, replica_set, resource_quota, secret, stateful_set, taint_eviction,
};

type Decide = fn(&Facts<'_>, &Arc<Object>) -> Decision;

/// One controller. Its keys are those of the objects of its `kind`.
pub struct Controller {
    /// Its name in logs.
    pub name: &'static str,
    /// Its ServiceAccount in kube-system, as in kube-controller-manager.
    pub account: &'static str,
    /// The kind of object that it manages.
    pub kind: Kind,
    /// The kinds of which its objects are the controlling owners.
    owns: &'static [Kind],
    /// Whether its objects adopt orphans of those kinds that their selector matches.
    adopts: bool,
    /// The key to sync for an object, if that is not the object's own key for all of `kind`.
    key_for: Option<fn(Kind, &Object) -> Option<ObjectKey>>,
    /// The key to sync for an object only when no changes are known, because its owner's deletion may have been missed.
    leftover_key: fn(Kind, &Object) -> Option<ObjectKey>,
    /// The keys that a change concerns besides those of `key_for`.
    trigger: fn(&Trigger<'_>, &mut Vec<ObjectKey>),
    decide: Decide,
    /// The decision for a key without an object.
    decide_deleted: fn(&Facts<'_>, &ObjectKey) -> Decision,
}

const fn controller(name: &'static str, account: &'static str, kind: Kind, decide: Decide) -> Controller {
    Controller {
        name,
        account,
        kind,
        owns: &[],
        adopts: false,
        key_for: None,
        leftover_key: |_, _| None,
        trigger: |_, _| {},
        decide,
        decide_deleted: |_, _| Decision::nothing(),
    }
}

/// All controllers.
pub const CONTROLLERS: &[Controller] = &[
    Controller {
        owns: &[Kind::Pod],
        adopts: true,
        ..controller(
            "replicationcontroller",
            "replication-controller",
            Kind::ReplicationController,
            |facts, set| replica_set::decide(facts, Kind::ReplicationController, set),
        )
    },
    Controller {
        owns: &[Kind::Pod],
        adopts: true,
        trigger: triggers::replica_sets,
        ..controller("replicaset", "replicaset-controller", Kind::ReplicaSet, |facts, set| {
            replica_set::decide(facts, Kind::ReplicaSet, set)
        })
    },
    Controller {
        owns: &[Kind::ReplicaSet],
        adopts: true,
        trigger: triggers::deployments,
        ..controller("deployment", "deployment-controller", Kind::Deployment, deployment::decide)
    },
    Controller {
        owns: &[Kind::EndpointSlice],
        trigger: triggers::services,
        ..controller("endpointslice", "endpointslice-controller", Kind::Service, endpoint_slice::decide)
    },
    Controller {
        leftover_key: endpoints::leftover_key,
        trigger: triggers::endpoints,
        decide_deleted: |facts, key| endpoints::decide(facts, key, None),
        ..controller("endpoints", "endpoint-controller", Kind::Service, |facts, service| {
            endpoints::decide(facts, &service.key, Some(service))
        })
    },
    Controller {
        owns: &[Kind::EndpointSlice],
        trigger: triggers::mirrored_endpoints,
        decide_deleted: |facts, key| mirroring::decide(facts, key, None),
        ..controller(
            "endpointslice-mirroring",
            "endpointslicemirroring-controller",
            Kind::Endpoints,
            |facts, it| mirroring::decide(facts, &it.key, Some(it)),
        )
    },
    Controller {
        trigger: triggers::budgets,
        ..controller("disruption", "disruption-controller", Kind::PodDisruptionBudget, disruption::decide)
    },
    Controller {
        owns: &[Kind::Pod, Kind::ControllerRevision],
        adopts: true,
        trigger: triggers::stateful_sets,
        ..controller("statefulset", "statefulset-controller", Kind::StatefulSet, stateful_set::decide)
    },
    Controller {
        owns: &[Kind::Pod, Kind::ControllerRevision],
        adopts: true,
        trigger: triggers::daemon_sets,
        ..controller("daemonset", "daemon-set-controller", Kind::DaemonSet, daemon_set::decide)
    },
    Controller {
        owns: &[Kind::Pod],
        adopts: true,
        ..controller("job", "job-controller", Kind::Job, job::decide)
    },
    Controller {
        key_for: Some(|kind, pod| (kind == Kind::Pod && job::is_tracked(pod)).then(|| pod.key.clone())),
        ..controller("job-orphan-pods", "job-controller", Kind::Pod, job::let_go)
    },
    Controller {
        owns: &[Kind::Job],
        ..controller("cronjob", "cronjob-controller", Kind::CronJob, cron_job::decide)
    },
    Controller {
        trigger: triggers::quotas,
        ..controller("resourcequota", "resourcequota-controller", Kind::ResourceQuota, resource_quota::decide)
    },
    Controller {
        trigger: triggers::secrets,
        ..controller("tokens", "tokens-controller", Kind::Secret, secret::decide)
    },
    Controller {
        trigger: triggers::nodes,
        ..controller("node-lifecycle", "node-controller", Kind::Node, node::decide)
    },
    Controller {
        trigger: triggers::pods_on_node,
        ..controller("taint-eviction", "node-controller", Kind::Pod, taint_eviction::decide)
    },
    Controller {
        trigger: triggers::pod_garbage,
        ..controller("pod-garbage-collector", "pod-garbage-collector", Kind::Pod, pod_garbage::decide)
    },
    Controller {
        trigger: triggers::claims,
        ..controller(
            "pvc-protection",
            "pvc-protection-controller",
            Kind::PersistentVolumeClaim,
            protection::of_claim,
        )
    },
    controller("pv-protection", "pv-protection-controller", Kind::PersistentVolume, |_, volume| {
        protection::of_volume(volume)
    }),
];

impl Controller {
    /// The keys to sync when no changes are known.
    pub fn list(&self, view: &View) -> Vec<ObjectKey> {
        let kinds = view.resources().filter_map(|(resource, _)| Kind::of_resource(resource));
        let objects =
            kinds.flat_map(|kind| view.list(kind.resource(), None).map(move |object| (kind, object)));
        objects
            .filter_map(|(kind, object)| {
                self.key_for(kind, object).or_else(|| (self.leftover_key)(kind, object))
            })
            .collect()
    }

    /// The keys to sync after a change that `index` has just returned. `view` may be newer.
    pub fn on_change(&self, view: &View, index: &Index, change: &Change<'_>) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        if let Some(kind) = change.kind {
            keys.extend(self.key_for(kind, &change.event.object));
            for object in change.states().filter(|_| self.owns.contains(&kind)) {
                if object.meta.controller().is_some() {
                    keys.extend(triggers::owner(view, object, self.kind).map(|owner| owner.key.clone()));
                } else if self.adopts {
                    keys.extend(index.selecting(self.kind, object));
                }
            }
        }
        (self.trigger)(&Trigger { view, index, change }, &mut keys);
        keys
    }

    /// The writes that a key needs now. Applying them changes the state, so the same writes are not decided again.
    pub fn decide(&self, facts: &Facts<'_>, key: &ObjectKey) -> Decision {
        match facts.view.get(key) {
            Some(object) => (self.decide)(facts, object),
            None => (self.decide_deleted)(facts, key),
        }
    }

    fn key_for(&self, kind: Kind, object: &Object) -> Option<ObjectKey> {
        match self.key_for {
            Some(key_for) => key_for(kind, object),
            None => (kind == self.kind).then(|| object.key.clone()),
        }
    }
}

/// Whether the objects of a kind select others by labels.
pub(crate) fn has_selector(kind: Kind) -> bool {
    matches!(kind, Kind::Service | Kind::PodDisruptionBudget)
        || CONTROLLERS.iter().any(|controller| controller.kind == kind && controller.adopts)
}

/// Whether a controller adopts the orphans of a kind.
pub(crate) fn is_adoptable(kind: Kind) -> bool {
    CONTROLLERS.iter().any(|controller| controller.adopts && controller.owns.contains(&kind))
}
