//! The input of a controller's decision, and the dispatch from each subject to its controller's `decide`.

use jiff::{SignedDuration, Timestamp};
use litek8s_store::View;

use super::action::{Decision, Failed};
use super::index::Index;
use super::subject::{Duty, Subject};
use super::{
    cron_job, daemon_set, deployment, disruption, endpoint_slice, endpoints, job, mirroring, node,
    pod_garbage, protection, replica_set, resource_quota, secret, stateful_set, taint_eviction,
};
use crate::api::registry::Table;
use crate::service_account::Issuer;

/// The facts on which a decision is based.
pub(super) struct Facts<'a> {
    /// The state of the store.
    pub(super) view: &'a View,
    /// The served resources.
    pub(super) table: &'a Table,
    /// The cluster's CA certificate, in PEM.
    pub(super) ca: &'a str,
    /// Signs ServiceAccount tokens; `None` while the clock cannot be right.
    pub(super) issuer: Option<&'a Issuer>,
    /// The index of selectors and orphans, at the same revision as `view`.
    pub(super) index: &'a Index,
    /// How long a node may be silent before its readiness counts as unknown.
    pub(super) node_grace: SignedDuration,
    /// The current time.
    pub(super) now: Timestamp,
    /// The refused write of this round, if there was one; then only the status is updated.
    pub(super) failed: Option<&'a Failed>,
}

/// The writes that a subject needs now. Applying them changes the state, so the same writes are not decided again.
pub(super) fn decide(facts: &Facts<'_>, subject: &Subject) -> Decision {
    let object = facts.view.get(&subject.key());
    match (subject.duty, object) {
        (Duty::Endpoints, _) => endpoints::decide(facts, subject, object),
        (Duty::EndpointSliceMirroring, _) => mirroring::decide(facts, subject, object),
        (Duty::ReplicationController | Duty::ReplicaSet, Some(object)) => {
            replica_set::decide(facts, subject.duty.kind(), object)
        }
        (Duty::Deployment, Some(object)) => deployment::decide(facts, object),
        (Duty::EndpointSlice, Some(object)) => endpoint_slice::decide(facts, object),
        (Duty::Node, Some(object)) => node::decide(facts, object),
        (Duty::TaintEviction, Some(object)) => taint_eviction::decide(facts, object),
        (Duty::PodGarbage, Some(object)) => pod_garbage::decide(facts, object),
        (Duty::ClaimProtection, Some(object)) => protection::of_claim(facts, object),
        (Duty::VolumeProtection, Some(object)) => protection::of_volume(object),
        (Duty::ResourceQuota, Some(object)) => resource_quota::decide(facts, object),
        (Duty::Secret, Some(object)) => secret::decide(facts, object),
        (Duty::Disruption, Some(object)) => disruption::decide(facts, object),
        (Duty::StatefulSet, Some(object)) => stateful_set::decide(facts, object),
        (Duty::DaemonSet, Some(object)) => daemon_set::decide(facts, object),
        (Duty::Job, Some(object)) => job::decide(facts, object),
        (Duty::JobPod, Some(object)) => job::let_go(facts, object),
        (Duty::CronJob, Some(object)) => cron_job::decide(facts, object),
        (_, None) => Decision::nothing(),
    }
}
