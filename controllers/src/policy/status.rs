//! Writes the status of policies: a NetworkPolicyStatus for each NetworkPolicy, a condition in each
//! ClusterNetworkPolicy, and Events for problems.
//!
//! Every change of a pod makes its policies pending for some milliseconds. So statuses are written in rounds with a
//! pause between them, and only where they differ then. No pod waits for a status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, Client, Resource, ResourceExt};
use litek8s_client::{EventType, Recorder, Selector};
use litek8s_crds::policy::{
    CONDITION_ENFORCED, ClusterNetworkPolicy, Enforcement, NetworkPolicyStatus, NetworkPolicyStatusSpec,
    PolicyRef,
};
use litek8s_daemon::backoff::Backoff;
use litek8s_policy_compiler::{Compiler, Problem};
use serde_json::json;

use super::decode::Decoded;
use super::inbox::{Inbox, Input, Requests};
use super::inputs::Policies;
use super::metrics::PolicyMetrics;
use super::report::PolicyReport;
use crate::runtime::{self, Trigger, Watches, brief, condition};

/// From the first change to the round that writes it.
const DELAY: Duration = Duration::from_millis(200);
/// How many statuses are written at once.
const CONCURRENCY: usize = 4;

type Request = BoxFuture<'static, kube::Result<()>>;

pub(super) struct Statuses {
    client: Client,
    manager: String,
    metrics: PolicyMetrics,
    recorder: Recorder,
    stored: Inbox<NetworkPolicyStatus>,
    requests: Requests<(PolicyRef, kube::Result<()>)>,
    /// The policies whose status may be outdated.
    dirty: BTreeSet<PolicyRef>,
    due: Option<Instant>,
    backoff: Backoff,
    /// The last report of each policy, with the policy's UID.
    reports: BTreeMap<PolicyRef, (String, PolicyReport)>,
}

impl Statuses {
    pub(super) fn new(watches: &Watches, manager: &str, metrics: PolicyMetrics, trigger: &Trigger) -> Self {
        Self {
            client: watches.client(),
            manager: manager.to_owned(),
            metrics,
            recorder: runtime::recorder(watches),
            stored: Inbox::subscribe(watches, Selector::all(), trigger),
            requests: Requests::new(trigger, CONCURRENCY),
            dirty: BTreeSet::new(),
            due: None,
            backoff: Backoff::default(),
            reports: BTreeMap::new(),
        }
    }

    /// Notes that these policies have changed.
    pub(super) fn mark(&mut self, policies: impl IntoIterator<Item = PolicyRef>) {
        self.dirty.extend(policies);
    }

    /// Starts a round if one is due. Returns when the next one is.
    pub(super) fn write(
        &mut self,
        compiler: &mut Compiler,
        policies: &Policies,
        now: Instant,
    ) -> Option<Instant> {
        for Input::Applied(status) | Input::Deleted(status) in self.stored.take() {
            self.dirty.insert(PolicyRef { namespace: status.namespace(), name: status.name_any() });
        }
        for (policy, result) in self.requests.take() {
            self.backoff.note(&policy.to_string(), result.is_ok(), now);
            if let Err(error) = result {
                tracing::warn!(
                    %policy,
                    error = brief(&error),
                    retry = true,
                    "failed to write the status of a policy, retrying"
                );
                self.metrics.wrote(0, 1);
                self.dirty.insert(policy);
            }
        }
        self.dirty.append(&mut compiler.take_status_changes());
        if self.dirty.is_empty() || !self.requests.is_idle() || !self.stored.is_synced() {
            return None;
        }
        if *self.due.get_or_insert(now + DELAY) > now {
            return self.due;
        }
        for policy in std::mem::take(&mut self.dirty) {
            if self.backoff.holds(&policy.to_string(), now) {
                self.dirty.insert(policy);
            } else if let Some(request) = self.update(&policy, compiler, policies) {
                self.requests.spawn(request.map(|result| (policy, result)));
            } else {
                self.backoff.note(&policy.to_string(), true, now);
            }
        }
        self.metrics.reported(self.reports.iter().map(|(policy, (_, report))| (policy, report)));
        self.due = (!self.dirty.is_empty()).then(|| now + DELAY);
        self.due
    }

    /// The request that brings the status of a policy up to date, if it needs one.
    fn update(
        &mut self,
        policy: &PolicyRef,
        compiler: &mut Compiler,
        policies: &Policies,
    ) -> Option<Request> {
        let Some((uid, generation)) = policies.known.get(policy) else {
            self.reports.remove(policy);
            return self.delete(policy);
        };
        let mut status = compiler.status(policy);
        // The compiler may have had a stand-in, whose problem is not the user's.
        if let (Some(status), Some(error)) = (&mut status, policies.decode_error(policy)) {
            let message = format!("spec: {error}; the policy allows nothing");
            status.problems = vec![Problem { reason: "Invalid", message }];
        }
        let report = PolicyReport::of(status.as_ref());
        let (object, now) = (reference(policy, uid), Timestamp::now());
        let before = self.reports.insert(policy.clone(), (uid.clone(), report.clone()));
        let warned =
            before.filter(|(old, _)| old == uid).map(|(_, report)| report.warnings).unwrap_or_default();
        for (reason, message) in report.warnings.iter().filter(|warning| !warned.contains(warning)).cloned() {
            self.recorder.record(object.clone(), EventType::Warning, reason, message);
        }
        match &policy.namespace {
            Some(namespace) => self.of_namespaced(namespace, object, *generation, report, now),
            None => self.of_cluster(policies, object, *generation, &report, now),
        }
    }

    fn of_namespaced(
        &self,
        namespace: &str,
        policy: ObjectReference,
        policy_generation: i64,
        report: PolicyReport,
        now: Timestamp,
    ) -> Option<Request> {
        let name = policy.name?;
        let stored = self.stored.cache.get(namespace, &name);
        let before = stored.as_ref().and_then(|stored| stored.status.as_ref());
        let before = before.map(|status| status.conditions.as_slice()).unwrap_or_default();
        let conditions = vec![condition(CONDITION_ENFORCED, &report.verdict, None, before, now)];
        let mut wanted = NetworkPolicyStatus::new(&name, NetworkPolicyStatusSpec { policy_generation });
        wanted.status = Some(Enforcement { nodes: report.nodes, pods: report.pods, conditions });
        wanted.metadata.owner_references = Some(vec![OwnerReference {
            api_version: policy.api_version?,
            kind: policy.kind?,
            name: name.clone(),
            uid: policy.uid?,
            ..OwnerReference::default()
        }]);
        let content =
            |it: &NetworkPolicyStatus| (it.spec.clone(), it.status.clone(), it.owner_references().to_vec());
        if stored.is_some_and(|stored| content(&stored) == content(&wanted)) {
            return None;
        }
        let api = Api::<NetworkPolicyStatus>::namespaced(self.client.clone(), namespace);
        let parameters = PatchParams::apply(&self.manager).force();
        Some(async move { settled(api.patch(&name, &parameters, &Patch::Apply(&wanted)).await) }.boxed())
    }

    fn of_cluster(
        &self,
        policies: &Policies,
        policy: ObjectReference,
        generation: i64,
        report: &PolicyReport,
        now: Timestamp,
    ) -> Option<Request> {
        let name = policy.name?;
        // The cache may already have a new policy of this name, which the report is not about.
        let cached = policies.cluster.as_ref()?.cache.get("", &name).filter(|it| it.uid() == policy.uid)?;
        let before = match &*cached {
            Decoded::Readable(stored) => stored.status.clone().unwrap_or_default().conditions,
            // Its conditions are unknown, so each write would cause the next. It gets the Event.
            Decoded::Unreadable(_) => return None,
        };
        let wanted = condition(CONDITION_ENFORCED, &report.verdict, Some(generation), &before, now);
        if before.contains(&wanted) {
            return None;
        }
        let patch = json!({"apiVersion": policy.api_version, "kind": policy.kind,
            "metadata": {"name": name, "resourceVersion": cached.resource_version()},
            "status": {"conditions": [wanted]}});
        let api = Api::<ClusterNetworkPolicy>::all(self.client.clone());
        let parameters = PatchParams::apply(&self.manager).force();
        Some(
            async move { settled(api.patch_status(&name, &parameters, &Patch::Apply(&patch)).await) }.boxed(),
        )
    }

    /// The garbage collector would delete it too, unless the policy was deleted with `--cascade=orphan`.
    fn delete(&self, policy: &PolicyRef) -> Option<Request> {
        let (namespace, name) = (policy.namespace.as_deref()?, policy.name.clone());
        self.stored.cache.get(namespace, &name)?;
        let api = Api::<NetworkPolicyStatus>::namespaced(self.client.clone(), namespace);
        Some(async move { settled(api.delete(&name, &DeleteParams::default()).await) }.boxed())
    }
}

/// Takes for a success what only says that the policy or its namespace is going: the watch will report that.
fn settled<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status))
            if status.is_not_found()
                || status.is_conflict()
                || status.message.contains("being terminated") =>
        {
            Ok(())
        }
        other => other.map(drop),
    }
}

fn reference(policy: &PolicyRef, uid: &str) -> ObjectReference {
    let (api_version, kind) = match policy.namespace {
        Some(_) => (NetworkPolicy::api_version(&()), NetworkPolicy::kind(&())),
        None => (ClusterNetworkPolicy::api_version(&()), ClusterNetworkPolicy::kind(&())),
    };
    ObjectReference {
        api_version: Some(api_version.into_owned()),
        kind: Some(kind.into_owned()),
        namespace: policy.namespace.clone(),
        name: Some(policy.name.clone()),
        uid: Some(uid.to_owned()),
        ..ObjectReference::default()
    }
}
