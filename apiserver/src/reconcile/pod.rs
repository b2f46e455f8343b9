//! The fields of a pod that controllers need. The rest is not parsed.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::time::seconds_after;
use litek8s_store::Object;
use serde::Deserialize;
use serde_json::{Map, Value};

/// A pod with its parsed fields.
#[derive(Debug, Clone)]
pub(super) struct Pod<'a> {
    pub(super) object: &'a Arc<Object>,
    /// The parsed part of the spec.
    pub(super) spec: Spec,
    /// The parsed part of the status.
    pub(super) status: Status,
    /// `controller.kubernetes.io/pod-deletion-cost`.
    pub(super) deletion_cost: i64,
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize, Default)]
#[serde(default)]
struct Wire {
    metadata: WireMeta,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Deserialize, Default)]
#[serde(default)]
struct WireMeta {
    annotations: Option<BTreeMap<String, String>>,
}

/// The parsed part of a pod's spec.
#[derive(Debug, Clone, Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Spec {
    /// The node it is bound to; empty before it is scheduled.
    pub(super) node_name: String,
    /// `spec.affinity`.
    pub(super) affinity: Option<Map<String, Value>>,
}

/// The parsed part of a pod's status.
#[derive(Debug, Clone, Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    /// `Pending`, `Running`, `Succeeded`, `Failed`, `Unknown`.
    pub(super) phase: String,
    pub(super) conditions: Option<Vec<PodCondition>>,
    container_statuses: Option<Vec<Container>>,
    init_container_statuses: Option<Vec<Container>>,
}

/// A condition of a pod.
#[derive(Debug, Clone, Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodCondition {
    /// The type.
    #[serde(rename = "type")]
    pub(super) ty: String,
    /// `True`, `False` or `Unknown`.
    pub(super) status: String,
    last_transition_time: Option<String>,
}

/// The status of a container.
#[derive(Debug, Clone, Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Container {
    pub(super) name: String,
    /// How often it was restarted.
    pub(super) restart_count: i64,
    state: State,
}

#[derive(Debug, Clone, Deserialize, Default)]
#[serde(default)]
struct State {
    terminated: Option<Terminated>,
}

#[derive(Debug, Clone, Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Terminated {
    exit_code: i64,
    finished_at: Option<String>,
}

impl Container {
    /// The exit code, if it has terminated.
    pub(super) fn exit_code(&self) -> Option<i64> {
        self.state.terminated.as_ref().map(|end| end.exit_code)
    }

    fn finished_at(&self) -> Option<Timestamp> {
        self.state.terminated.as_ref()?.finished_at.as_ref()?.parse().ok()
    }
}

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

impl<'a> Pod<'a> {
    /// Reads a pod.
    pub(super) fn read(object: &'a Arc<Object>) -> Self {
        let wire: Wire = serde_json::from_slice(&object.json).unwrap_or_default();
        let annotations = wire.metadata.annotations.unwrap_or_default();
        let deletion_cost = annotations.get(DELETION_COST).and_then(|cost| cost.parse().ok()).unwrap_or(0);
        Self { object, spec: wire.spec, status: wire.status, deletion_cost, annotations }
    }

    /// Whether it has ended, successfully or not.
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Whether it counts towards the wanted replicas: it has not ended and is not being deleted.
    pub(super) fn is_active(&self) -> bool {
        !self.is_finished() && !self.object.meta.is_terminating()
    }

    fn readiness(&self) -> Option<&PodCondition> {
        self.status.conditions.iter().flatten().find(|condition| condition.ty == "Ready")
    }

    fn ready(&self) -> Option<&PodCondition> {
        self.readiness().filter(|condition| condition.status == "True")
    }

    /// The status of its containers.
    pub(super) fn containers(&self) -> impl Iterator<Item = &Container> {
        self.status.container_statuses.iter().flatten()
    }

    /// The status of its init containers.
    pub(super) fn init_containers(&self) -> impl Iterator<Item = &Container> {
        self.status.init_container_statuses.iter().flatten()
    }

    /// When it was created.
    pub(super) fn created(&self) -> Option<Timestamp> {
        self.object.meta.creation_timestamp.as_deref()?.parse().ok()
    }

    /// When it ended: when its last container terminated or, if that is unknown, when it stopped being ready or was
    /// deleted.
    pub(super) fn finished_at(&self) -> Option<Timestamp> {
        let meta = &self.object.meta;
        let ends: Option<Vec<Timestamp>> = self.containers().map(Container::finished_at).collect();
        let stopped = || {
            let unready = self.readiness().filter(|condition| condition.status == "False")?;
            unready.last_transition_time.as_ref()?.parse().ok()
        };
        let deleted = || {
            let end: Timestamp = meta.deletion_timestamp.as_deref()?.parse().ok()?;
            let grace = meta.deletion_grace_period_seconds.unwrap_or(0);
            end.checked_sub(SignedDuration::from_secs(grace)).ok()
        };
        let ended = ends.and_then(|ends| ends.into_iter().max());
        ended.or_else(stopped).or_else(deleted).or_else(|| self.created())
    }

    /// Whether the condition `Ready` is `True`.
    pub(super) fn is_ready(&self) -> bool {
        self.ready().is_some()
    }

    /// Since when it has been ready.
    pub(super) fn ready_since(&self) -> Option<Timestamp> {
        self.ready()?.last_transition_time.as_ref()?.parse().ok()
    }

    /// The time from which it counts as available, having been ready for `seconds`. `None` while it is not ready.
    pub(super) fn available_from(&self, seconds: i64) -> Option<Timestamp> {
        self.ready()?;
        if seconds <= 0 {
            return Some(Timestamp::MIN);
        }
        Some(seconds_after(self.ready_since()?, seconds))
    }

    /// The highest restart count of its containers.
    pub(super) fn restarts(&self) -> i64 {
        self.containers().map(|container| container.restart_count).max().unwrap_or(0)
    }
}
