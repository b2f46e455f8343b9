//! The fields of a pod that controllers need. The index parses them once for each revision.

mod parse;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::time::seconds_after;
use litek8s_store::Object;
use serde::Deserialize;

/// The age at which a DaemonSet or a StatefulSet replaces a failed pod.
const MIN_FAILED_AGE: SignedDuration = SignedDuration::from_secs(10);

/// A stored pod with its summary.
#[derive(Debug, Clone)]
pub(crate) struct Pod<'a> {
    pub(crate) object: &'a Arc<Object>,
    summary: Arc<Summary>,
}

/// The parsed fields of one revision of a pod.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The node it is bound to; empty before it is scheduled.
    pub(crate) node_name: String,
    /// Before it is scheduled, the only node that its affinity allows.
    pub(crate) pinned_to: Option<String>,
    pub(crate) phase: Phase,
    /// Whether its node has failed it for a reason of its own, at admission or by eviction.
    pub(crate) is_rejected: bool,
    /// The condition `Ready`, if its status is `True` or `False`, and when that began.
    readiness: Option<(bool, Option<Timestamp>)>,
    /// Whether it was ready when its node was found dead or cut off, and the kubelet has not reported since.
    pub(crate) was_ready_at_cut_off: bool,
    /// Whether it is marked as a pod that never runs twice.
    pub(crate) is_single_instance: bool,
    /// The pod for which it was created as a stand-in.
    pub(crate) stand_in_for: Option<Box<str>>,
    /// Whether the condition `DisruptionTarget` is `True`.
    pub(crate) is_disruption_target: bool,
    /// `controller.kubernetes.io/pod-deletion-cost`.
    pub(crate) deletion_cost: i64,
    /// The highest restart count of its containers.
    pub(crate) restarts: i64,
    /// When its last container terminated, if all have.
    containers_ended: Option<Timestamp>,
    pub(crate) addresses: Vec<IpAddr>,
    /// `spec.hostname` and `spec.subdomain`, if it has both.
    pub(crate) dns_name: Option<(String, String)>,
    /// The named ports of its containers and sidecars.
    pub(crate) ports: Vec<NamedPort>,
    /// The PersistentVolumeClaims of its volumes.
    pub(crate) claims: Vec<String>,
    /// Whether its deletion loses files.
    pub(crate) has_empty_dir: bool,
    /// What only a Job asks for; `None` for the pods of others.
    job: Option<Box<JobDetails>>,
}

/// `status.phase`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Phase {
    Pending,
    Running,
    Succeeded,
    Failed,
    Unknown,
    /// None of these.
    #[default]
    #[serde(other)]
    Unset,
}

impl Phase {
    /// How far an active pod has come; pods with a lower rank are deleted first.
    pub(crate) fn rank(self) -> u8 {
        match self {
            Self::Running => 2,
            Self::Unknown => 1,
            Self::Pending | Self::Succeeded | Self::Failed | Self::Unset => 0,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NamedPort {
    pub(crate) name: String,
    pub(crate) protocol: String,
    pub(crate) number: i64,
}

#[derive(Debug)]
struct JobDetails {
    /// Those that begin with `batch.kubernetes.io/`.
    annotations: BTreeMap<String, String>,
    conditions: Vec<PodCondition>,
    /// Containers, then init containers.
    containers: Vec<Container>,
}

/// A condition of a pod.
#[derive(Debug)]
pub(crate) struct PodCondition {
    pub(crate) ty: String,
    /// `True`, `False` or `Unknown`.
    pub(crate) status: String,
}

/// The status of a container.
#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) restart_count: i64,
    /// Set if it has terminated.
    pub(crate) exit_code: Option<i64>,
}

impl Summary {
    /// The node it is bound to.
    pub(crate) fn node(&self) -> Option<&str> {
        Some(self.node_name.as_str()).filter(|name| !name.is_empty())
    }

    /// Whether it has ended, successfully or not.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Succeeded | Phase::Failed)
    }

    /// Whether the condition `Ready` is `True`.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.readiness, Some((true, _)))
    }

    /// When the condition `Ready` last changed.
    pub(crate) fn readiness_since(&self) -> Option<Timestamp> {
        self.readiness?.1
    }

    /// Since when it has been ready.
    pub(crate) fn ready_since(&self) -> Option<Timestamp> {
        self.readiness_since().filter(|_| self.is_ready())
    }

    /// The time from which it counts as available, having been ready for `seconds`. `None` while it is not ready.
    pub(crate) fn available_from(&self, seconds: i64) -> Option<Timestamp> {
        if self.is_ready() && seconds <= 0 {
            return Some(Timestamp::MIN);
        }
        Some(seconds_after(self.ready_since()?, seconds))
    }

    /// An annotation of the Job controller on a Job's pod.
    pub(crate) fn job_annotation(&self, name: &str) -> Option<&String> {
        self.job.as_ref()?.annotations.get(name)
    }

    /// The conditions of a Job's pod.
    pub(crate) fn job_conditions(&self) -> impl Iterator<Item = &PodCondition> {
        self.job.iter().flat_map(|job| &job.conditions)
    }

    /// The containers and init containers of a Job's pod.
    pub(crate) fn job_containers(&self) -> impl Iterator<Item = &Container> {
        self.job.iter().flat_map(|job| &job.containers)
    }
}

impl Deref for Pod<'_> {
    type Target = Summary;

    fn deref(&self) -> &Summary {
        &self.summary
    }
}

impl<'a> Pod<'a> {
    pub(crate) fn new(object: &'a Arc<Object>, summary: Arc<Summary>) -> Self {
        Self { object, summary }
    }

    /// Whether it counts towards the wanted replicas: it has not ended and is not being deleted.
    pub(crate) fn is_active(&self) -> bool {
        !self.is_finished() && !self.object.meta.is_terminating()
    }

    /// The name that a pod has in common with its stand-ins, which count as one replica with it.
    pub(crate) fn replica_name(&self) -> &str {
        self.stand_in_for.as_deref().unwrap_or(&self.object.key.name)
    }

    /// When it was created.
    pub(crate) fn created(&self) -> Option<Timestamp> {
        self.object.meta.creation_timestamp.as_deref()?.parse().ok()
    }

    /// Until when it stays after it has failed, so that a node that rejects pods does not get a new one at once.
    pub(crate) fn kept_until(&self, now: Timestamp) -> Option<Timestamp> {
        self.created()?.checked_add(MIN_FAILED_AGE).ok().filter(|at| *at > now)
    }

    /// When it ended: when its last container terminated or, if that is unknown, when it stopped being ready or was
    /// deleted.
    pub(crate) fn finished_at(&self) -> Option<Timestamp> {
        let meta = &self.object.meta;
        let stopped = self.readiness_since().filter(|_| !self.is_ready());
        let deleted = || {
            let end: Timestamp = meta.deletion_timestamp.as_deref()?.parse().ok()?;
            let grace = meta.deletion_grace_period_seconds.unwrap_or(0);
            end.checked_sub(SignedDuration::from_secs(grace)).ok()
        };
        self.containers_ended.or(stopped).or_else(deleted).or_else(|| self.created())
    }
}
