//! Workloads that cannot create their pods, lack ready ones, or have given up. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `FailedCreate`: The workload's controller cannot create a pod.
//! - `PodsFail`: Not all of the workload's pods are ready.
//! - `NoPodWanted`: The workload is scaled to zero, is suspended, or has a schedule that matches no date.

mod failed;
mod rollouts;

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::objects::{controller, is_pod_ready, pod_state, title};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, Service};
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use litek8s_podspec::is_terminal;

use crate::events::{Warnings, fix_for};
use crate::runtime::placement;
use crate::{Area, Finding, Report, Severity, Snapshot};

/// By the words with which the API refuses a pod.
const CREATION_FIXES: [(&str, &str); 7] = [
    ("exceeded quota", "raise the ResourceQuota, or lower the pod's requests and limits"),
    ("failed quota", "give every container the requests and limits that the ResourceQuota counts"),
    ("service account", "create the ServiceAccount, or correct serviceAccountName"),
    (
        "PodSecurity",
        "change the template's securityContext, or the namespace's label pod-security.kubernetes.io/enforce",
    ),
    ("usage per", "keep the pod's resources within the namespace's LimitRange"),
    ("Class", "create that class, or remove its name from the template"),
    ("failed calling webhook", "start the webhook's pods, or delete its configuration"),
];

/// An object of any kind that keeps a number of pods running.
pub(crate) struct Workload<'a> {
    pub(crate) title: String,
    pub(crate) metadata: &'a ObjectMeta,
    pub(crate) wanted: usize,
    /// Those that have not finished.
    pub(crate) pods: Vec<&'a Pod>,
    failed: Vec<&'a Pod>,
    pub(crate) template: Option<&'a PodTemplateSpec>,
    /// The message of its condition `ReplicaFailure`.
    refusal: Option<&'a str>,
    /// Whether its nodes decide how many pods it wants.
    is_per_node: bool,
}

impl<'a> Workload<'a> {
    fn new<K: Resource<DynamicType = ()>>(
        object: &'a K,
        wanted: Option<i32>,
        template: impl Into<Option<&'a PodTemplateSpec>>,
    ) -> Self {
        let (wanted, template) = (usize::try_from(wanted.unwrap_or(1)).unwrap_or(0), template.into());
        Self {
            title: title(object),
            metadata: object.meta(),
            wanted,
            pods: Vec::new(),
            failed: Vec::new(),
            template,
            refusal: None,
            is_per_node: false,
        }
    }

    /// If it wants no pod: why, and the fix.
    pub(crate) fn idleness(&self) -> (&'static str, &'static str) {
        match self.is_per_node {
            true => (
                "no node matches its nodeSelector, affinity and tolerations",
                "compare these settings with the nodes' labels and taints",
            ),
            false => ("it is scaled to 0 replicas", "scale it up"),
        }
    }

    /// Whether a Service selects the pods that it makes.
    pub(crate) fn backs(&self, service: &Service) -> bool {
        let labels = self.template.and_then(|template| template.metadata.as_ref()?.labels.as_ref());
        self.metadata.namespace == service.metadata.namespace
            && labels.is_some_and(|labels| selects(service, labels))
    }
}

/// Whether a Service has a selector that matches these labels.
pub(crate) fn selects(service: &Service, labels: &BTreeMap<String, String>) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|all| {
        !all.is_empty() && all.iter().all(|(label, value)| labels.get(label) == Some(value))
    })
}

/// All workloads. A Deployment stands for its ReplicaSets.
pub(crate) fn all(cluster: &Snapshot) -> Vec<Workload<'_>> {
    let mut all = Vec::new();
    for one in cluster.deployments.iter() {
        let mut conditions = one.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let failure = conditions.find(|found| {
            found.type_.as_deref() == Some("ReplicaFailure") && found.status.as_deref() == Some("True")
        });
        let refusal = failure.and_then(|found| found.message.as_deref());
        all.push(Workload { refusal, ..Workload::new(one, one.spec.replicas, &one.spec.template) });
    }
    let mut deployment_of: BTreeMap<&str, &str> = BTreeMap::new();
    for one in cluster.replica_sets.iter() {
        match controller(&one.metadata).filter(|owner| owner.kind == "Deployment") {
            Some(owner) => {
                deployment_of.extend(one.metadata.uid.as_deref().map(|uid| (uid, owner.uid.as_str())))
            }
            None => all.push(Workload::new(one, one.spec.replicas, &one.spec.template)),
        }
    }
    all.extend(
        cluster.stateful_sets.iter().map(|one| Workload::new(one, one.spec.replicas, &one.spec.template)),
    );
    for one in cluster.daemon_sets.iter() {
        let wanted = one.status.as_ref().map(|status| status.desired_number_scheduled);
        all.push(Workload { is_per_node: true, ..Workload::new(one, wanted, &one.spec.template) });
    }
    for one in cluster.jobs.iter() {
        let is_active =
            ["Complete", "Failed", "Suspended"].iter().all(|kind| job_condition(one, kind).is_none());
        all.push(Workload::new(one, Some(i32::from(is_active)), None::<&PodTemplateSpec>));
    }
    let mut pods: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
    for pod in cluster.pods.iter().filter(|pod| pod_state(pod) != "Succeeded") {
        if let Some(owner) = controller(&pod.metadata).map(|owner| owner.uid.as_str()) {
            pods.entry(deployment_of.get(owner).copied().unwrap_or(owner)).or_default().push(pod);
        }
    }
    for workload in &mut all {
        let own = pods.remove(workload.metadata.uid.as_deref().unwrap_or_default()).unwrap_or_default();
        (workload.failed, workload.pods) = own.into_iter().partition(|pod| is_terminal(pod));
    }
    all
}

/// Runs after the check of the pods, whose findings it refers to.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    if cluster.pods.complete().is_err() {
        return;
    }
    report.need(&cluster.deployments, Area::Runtime, "Deployments");
    report.need(&cluster.replica_sets, Area::Runtime, "ReplicaSets");
    report.need(&cluster.stateful_sets, Area::Runtime, "StatefulSets");
    report.need(&cluster.daemon_sets, Area::Runtime, "DaemonSets");
    report.need(&cluster.jobs, Area::Runtime, "Jobs");
    report.need(&cluster.cron_jobs, Area::Runtime, "CronJobs");
    let (warnings, failing) = (Warnings::of(cluster), report.failing());
    let all = all(cluster);
    for workload in &all {
        let found = refused(workload, &warnings)
            .or_else(|| unknown_node(cluster, workload))
            .or_else(|| failed::replaced_again(cluster, workload));
        if let (None, Some((finding, pod))) = (&found, rollouts::blocked(cluster, workload, &failing)) {
            report.follow(&pod, &workload.title);
            report.add(finding);
            continue;
        }
        let found = found.or_else(|| degraded(cluster, workload, &failing));
        if let (None, Some(problem)) = (&found, failed::retried(cluster, workload)) {
            report.add_problem(problem);
        }
        report.findings.extend(found.or_else(|| rollouts::stalled(cluster, workload)));
        if workload.wanted == 0 && workload.template.is_some() {
            report.chain_only.push(idle(cluster, workload));
        }
    }
    failed::check_jobs(cluster, &all, report);
    let cron_jobs = cluster.cron_jobs.iter().filter(|one| one.spec.suspend == Some(true)).map(title);
    let jobs = cluster.jobs.iter().filter(|one| job_condition(one, "Suspended").is_some()).map(title);
    for object in cron_jobs.chain(jobs) {
        let cure = "set suspend: false";
        report.chain_only.push(warning(&object, "NoPodWanted", "it is suspended", cure));
    }
}

fn warning(object: &str, reason: &str, message: &str, cure: &str) -> Finding {
    Finding::new(Severity::Warning, Area::Runtime, object, reason, message).with_cure(cure)
}

fn idle(cluster: &Snapshot, workload: &Workload<'_>) -> Finding {
    let (cause, cure) = workload.idleness();
    let spec = workload.template.and_then(|template| template.spec.as_ref()).filter(|_| workload.is_per_node);
    match spec
        .map(|spec| placement::explain_daemon_set(cluster, spec))
        .filter(|(detail, _)| !detail.is_empty())
    {
        Some((detail, fix)) => warning(&workload.title, "NoPodWanted", &format!("{cause}.{detail}"), &fix),
        None => warning(&workload.title, "NoPodWanted", cause, cure),
    }
}

fn refused(workload: &Workload<'_>, warnings: &Warnings<'_>) -> Option<Finding> {
    // A pod that was created since shows that the refusal has ended.
    let created = workload.pods.iter().filter_map(|pod| Some(pod.creation_timestamp()?.0)).max();
    let event = warnings
        .newest_since(workload.metadata, &["FailedCreate"], created)
        .filter(|_| workload.pods.len() < workload.wanted);
    let message = workload.refusal.or(event.map(|(_, message)| message))?;
    let cure = fix_for(message, &CREATION_FIXES).unwrap_or_default();
    Some(warning(&workload.title, "FailedCreate", message, cure))
}

/// Its pods are deleted and made again before they are old enough for a finding of their own.
fn unknown_node(cluster: &Snapshot, workload: &Workload<'_>) -> Option<Finding> {
    let node = workload.template?.spec.as_ref()?.node_name.as_deref().filter(|node| !node.is_empty())?;
    let cure = "compare the template's nodeName with the output of `kubectl get nodes`";
    (workload.wanted > 0 && cluster.nodes.complete().is_ok() && cluster.nodes.named("", node).is_none())
        .then(|| warning(&workload.title, "NotScheduled", &format!("there is no Node {node}"), cure))
}

/// Only ever an effect: a workload whose pods are just starting is well.
fn degraded(cluster: &Snapshot, workload: &Workload<'_>, failing: &BTreeSet<String>) -> Option<Finding> {
    let cause = workload.pods.iter().map(|pod| title(*pod)).find(|pod| failing.contains(pod))?;
    let ready =
        workload.pods.iter().filter(|pod| is_pod_ready(pod) && cluster.states.failed_host(pod).is_none());
    let message = match (ready.count(), workload.wanted.max(workload.pods.len())) {
        (ready, all) if ready == all => format!("{cause} has a problem, although it is ready at the moment"),
        (ready, all) => format!("{ready} of {all} pods are ready"),
    };
    Some(warning(&workload.title, "PodsFail", &message, "").following([cause]))
}

/// A StatefulSet's `serviceName` cannot be changed. A plain deletion takes its claims along if their retention policy says so.
pub(crate) fn service_name_fix(set: &str, service: &str) -> String {
    format!(
        "delete the StatefulSet {set} with --cascade=orphan, which keeps its PVCs, recreate it with \
         serviceName: {service}, and restart its pods"
    )
}

/// The message of a condition that is true.
fn job_condition<'a>(job: &'a Job, kind: &str) -> Option<&'a str> {
    let found = job
        .status
        .as_ref()?
        .conditions
        .as_ref()?
        .iter()
        .find(|found| found.type_ == kind && found.status == "True")?;
    Some(found.message.as_deref().unwrap_or_default())
}

/// The CronJob that has made a Job.
pub(crate) fn cron_job<'a>(cluster: &'a Snapshot, job: &ObjectMeta) -> Option<&'a CronJob> {
    let owner = controller(job).filter(|owner| owner.kind == "CronJob")?;
    cluster.cron_jobs.named(job.namespace.as_deref()?, &owner.name)
}
