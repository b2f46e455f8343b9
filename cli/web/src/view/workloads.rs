//! Pods, grouped by the workload that controls them.

mod pods;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ObjectMeta;
use litek8s_doctor::inspect::Snapshot;
use litek8s_doctor::inspect::objects::controller;
use serde::Serialize;

use super::{Notice, notices};
pub(crate) use pods::silent_host;
use pods::{Health, PodView};

/// The annotations that number the templates of a Deployment and of a DaemonSet.
const REVISIONS: [&str; 2] =
    ["deployment.kubernetes.io/revision", "deprecated.daemonset.template.generation"];

#[derive(Debug, Serialize)]
pub(crate) struct WorkloadsView {
    workloads: Vec<Workload>,
    notices: Vec<Notice>,
}

/// A workload's identity. A pod without a controller is a workload of the kind `Pod`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Owner {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) kind: String,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Workload {
    #[serde(flatten)]
    owner: Owner,
    state: State,
    /// Whether its own object was read. Otherwise only its pods name it, and its kind may be that of any API group.
    is_listed: bool,
    /// How many pods its object asks for.
    #[serde(skip)]
    desired: Option<i32>,
    /// The same, or else the number of its pods that have not ended.
    wanted: usize,
    ready: usize,
    schedule: Option<String>,
    is_paused: bool,
    can_roll_back: bool,
    /// Whether it has succeeded, for a Job; for a CronJob, whether its latest finished Job has.
    #[serde(skip)]
    outcome: Option<bool>,
    /// Its pods. A pod that another one has replaced comes after all others.
    pods: Vec<PodView>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
    Healthy,
    Failing,
    /// It lacks ready pods, but none is known to fail.
    Waiting,
    /// It wants no pod.
    #[default]
    Idle,
}

/// `now` is the time up to which the objects are known.
pub(crate) fn workloads(objects: &Snapshot, now: Timestamp) -> WorkloadsView {
    let mut all = BTreeMap::from_iter(listed(objects).into_iter().map(|one| (one.owner.clone(), one)));
    let mut jobs = Vec::from_iter(objects.jobs.iter());
    jobs.sort_by_key(|job| job.creation_timestamp());
    for job in jobs {
        let owner = cron_job(job).unwrap_or_else(|| named(&job.metadata, "Job", &job.name_any()));
        let workload = entry(&mut all, owner);
        workload.outcome = outcome(job).or(workload.outcome);
    }
    for pod in objects.pods.sorted() {
        entry(&mut all, owner(objects, pod)).pods.push(pods::view(pod, &objects.states, now));
    }
    let notices = notices([
        ("Pod", objects.pods.access()),
        ("Deployment", objects.deployments.access()),
        ("StatefulSet", objects.stateful_sets.access()),
        ("DaemonSet", objects.daemon_sets.access()),
        ("Job", objects.jobs.access()),
        ("CronJob", objects.cron_jobs.access()),
    ]);
    WorkloadsView { workloads: all.into_values().map(Workload::judged).collect(), notices }
}

fn entry(all: &mut BTreeMap<Owner, Workload>, owner: Owner) -> &mut Workload {
    all.entry(owner).or_insert_with_key(|owner| Workload {
        owner: owner.clone(),
        is_listed: owner.kind == "Pod",
        ..Workload::default()
    })
}

fn listed(objects: &Snapshot) -> Vec<Workload> {
    let of = |kind: &str, metadata: &ObjectMeta, desired: Option<i32>, history: Option<i32>| {
        let mut revisions = REVISIONS.iter().filter_map(|name| metadata.annotations.as_ref()?.get(*name));
        Workload {
            owner: named(metadata, kind, metadata.name.as_deref().unwrap_or_default()),
            is_listed: true,
            desired,
            can_roll_back: history != Some(0) && revisions.any(|number| number != "1"),
            ..Workload::default()
        }
    };
    let deployments = objects.deployments.iter().map(|one| Workload {
        is_paused: one.spec.paused == Some(true),
        ..of("Deployment", &one.metadata, one.spec.replicas, one.spec.revision_history_limit)
    });
    let stateful_sets = objects.stateful_sets.iter().map(|one| Workload {
        can_roll_back: one.status.iter().any(|status| status.current_revision != status.update_revision),
        ..of("StatefulSet", &one.metadata, one.spec.replicas, None)
    });
    let daemon_sets = objects.daemon_sets.iter().map(|one| {
        let desired = one.status.as_ref().map(|status| status.desired_number_scheduled);
        of("DaemonSet", &one.metadata, desired, one.spec.revision_history_limit)
    });
    let jobs = objects.jobs.iter().filter(|one| cron_job(one).is_none());
    let cron_jobs = objects.cron_jobs.iter().map(|one| Workload {
        schedule: Some(one.spec.schedule.clone()),
        ..of("CronJob", &one.metadata, None, None)
    });
    let jobs = jobs.map(|one| of("Job", &one.metadata, None, None));
    deployments.chain(stateful_sets).chain(daemon_sets).chain(jobs).chain(cron_jobs).collect()
}

fn cron_job(job: &Job) -> Option<Owner> {
    let owner = controller(&job.metadata).filter(|owner| owner.kind == "CronJob")?;
    Some(named(&job.metadata, &owner.kind, &owner.name))
}

fn outcome(job: &Job) -> Option<bool> {
    let conditions = job.status.as_ref()?.conditions.iter().flatten().filter(|one| one.status == "True");
    let mut ends = conditions.filter(|one| ["Complete", "Failed"].contains(&one.type_.as_str()));
    ends.next().map(|one| one.type_ == "Complete")
}

impl Workload {
    /// A pod whose work another pod has taken over says nothing about its workload.
    fn judged(mut self) -> Self {
        self.ready = self.pods.iter().filter(|pod| pod.is_ready).count();
        let desired = self.desired.and_then(|count| usize::try_from(count).ok());
        let is_served = desired.is_some_and(|count| self.ready >= count)
            || (self.owner.kind == "Job" && self.outcome == Some(true));
        let newest = self.pods.iter().filter_map(|pod| pod.created).max();
        for pod in self.pods.iter_mut().filter(|pod| pod.health != Health::Finished) {
            pod.is_replaced = match pod.has_ended {
                true => is_served || pod.created < newest,
                false => is_served && pod.silent_host.is_some(),
            };
        }
        self.pods.sort_by_key(|pod| pod.is_replaced);
        let current = || self.pods.iter().filter(|pod| !pod.is_replaced);
        self.wanted = desired.unwrap_or_else(|| current().filter(|pod| !pod.has_ended).count());
        self.state = match self.wanted {
            _ if self.outcome == Some(false) || current().any(|pod| pod.health == Health::Failing) => {
                State::Failing
            }
            0 => State::Idle,
            wanted if self.ready < wanted => State::Waiting,
            _ => State::Healthy,
        };
        self
    }
}

pub(super) fn owner(objects: &Snapshot, pod: &Pod) -> Owner {
    let own_name = pod.name_any();
    let (kind, name) = objects.workload_of(pod).unwrap_or(("Pod", &own_name));
    named(&pod.metadata, kind, name)
}

fn named(beside: &ObjectMeta, kind: &str, name: &str) -> Owner {
    Owner {
        namespace: beside.namespace.clone().unwrap_or_default(),
        name: name.to_owned(),
        kind: kind.to_owned(),
    }
}
