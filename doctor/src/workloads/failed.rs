//! What the failed pods of a workload say: why a Job gave up, or why replicas are replaced again and again. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `JobFailed`: A Job has failed, and no later run has succeeded.
//! - `Evicted`: The node evicted the pod for lack of a resource.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::inspect::objects::{container_statuses, pod_state, title};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::{Workload, cron_job, job_condition, warning};
use crate::events::fix_for;
use crate::report::Problem;
use crate::report::log::Log;
use crate::runtime::pods::{has_earlier_template, read_log};
use crate::{Finding, Report, Snapshot};

/// How long after its creation a failed replica counts.
const RECENT: SignedDuration = SignedDuration::from_mins(10);
/// A Job's pod that is older has come further than those that failed at their start.
const ATTEMPT: SignedDuration = SignedDuration::from_secs(30);
/// By the words of [`ending`].
const FIXES: [(&str, &str); 7] = [
    ("OOMKilled", "raise the container's resources.limits.memory"),
    ("SysctlForbidden", "remove that sysctl, or allow it on the node"),
    // An eviction by one of the pod's own limits, in the kubelet's three wordings.
    ("storage limit", "raise that limit, or make the pod write less"),
    (
        "exceeds the total limit",
        "raise the pod's resources.limits.ephemeral-storage, or make the pod write less",
    ),
    ("exceeds the limit", "raise that volume's sizeLimit, or make the pod write less"),
    ("Evicted", "free that resource on the node, or make the pod use less of it"),
    ("OutOf", "lower the pod's resources.requests, or remove nodeName"),
];

fn ending(pod: &Pod) -> String {
    let of_container = container_statuses(pod).find_map(|container| {
        let ended = container.state.as_ref()?.terminated.as_ref().filter(|ended| ended.exit_code != 0)?;
        Some(format!("container {} exited with code {}", container.name, ended.exit_code))
    });
    let message = pod.status.as_ref().and_then(|status| status.message.clone()).or(of_container);
    format!(
        "pod {}: {}: {}",
        pod.name_any(),
        pod_state(pod),
        message.as_deref().unwrap_or("no cause is given").trim()
    )
}

fn created(object: &impl ResourceExt) -> Option<Timestamp> {
    object.creation_timestamp().map(|time| time.0)
}

/// Each replacement looks well for a while. One failure is none of the workload's, nor is a node's shutdown.
pub(super) fn replaced_again(cluster: &Snapshot, workload: &Workload<'_>) -> Option<Finding> {
    workload.template.filter(|_| workload.wanted > 0)?;
    let recent = workload.failed.iter().filter(|pod| {
        created(**pod).is_some_and(|time| cluster.now.duration_since(time) < RECENT)
            && !has_earlier_template(cluster, pod)
    });
    let causes = Vec::from_iter(
        recent.map(|pod| ending(pod)).filter_map(|ending| Some((fix_for(&ending, &FIXES)?, ending))),
    );
    let [_, .., (cure, ending)] = &causes[..] else { return None };
    let message =
        format!("{} of its pods have failed within {} minutes; {ending}", causes.len(), RECENT.as_mins());
    Some(warning(&workload.title, "PodFailed", &message, cure))
}

/// A Job gives up only after minutes. One failure is none of the Job's, and an attempt that lasts may succeed.
pub(super) fn retried(cluster: &Snapshot, workload: &Workload<'_>) -> Option<Problem> {
    let job = cluster.jobs.named(workload.metadata.namespace.as_ref()?, workload.metadata.name.as_ref()?)?;
    let lasts = |pod: &&Pod| created(*pod).is_some_and(|time| cluster.now.duration_since(time) > ATTEMPT);
    let is_failing = title(job) == workload.title
        && workload.wanted > 0
        && workload.failed.len() > 1
        && job.status.as_ref().and_then(|status| status.succeeded).unwrap_or(0) == 0
        && !workload.pods.iter().any(lasts);
    let pod = workload.failed.iter().copied().max_by_key(|pod| created(*pod)).filter(|_| is_failing)?;
    let evidence = ending(pod);
    let fix = fix_for(&evidence, &FIXES);
    let message = format!(
        "{} of its pods have failed, and the Job is still retrying; {evidence}",
        workload.failed.len()
    );
    let logs = read_log(pod, "");
    let finding = warning(&workload.title, "PodFailed", &message, fix.unwrap_or(&logs));
    Some(Problem { finding, log: Log::of_failed(pod).filter(|_| fix.is_none()) })
}

/// `evidence` is how its last pod has ended. Without such a pod there is no log to read.
fn failed_job_fix(job: &Job, evidence: &str) -> String {
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_late = conditions.any(|condition| condition.reason.as_deref() == Some("DeadlineExceeded"));
    let deadline = job.spec.as_ref().and_then(|spec| spec.active_deadline_seconds).filter(|_| is_late);
    let step = match (fix_for(evidence, &FIXES), deadline) {
        (Some(fix), _) => fix.to_owned(),
        (None, Some(seconds)) => {
            format!("if the Job needs more than {seconds} s, raise activeDeadlineSeconds")
        }
        (None, None) if evidence.is_empty() => return String::new(),
        (None, None) => {
            format!(
                "read the log with `kubectl logs -n {} job/{}`",
                job.namespace().unwrap_or_default(),
                job.name_any()
            )
        }
    };
    format!("{step}; then delete the Job and run it again")
}

/// The failed Jobs of a CronJob are one finding, and none once a later one has succeeded.
pub(super) fn check_jobs(cluster: &Snapshot, workloads: &[Workload<'_>], report: &mut Report) {
    let last_pods: BTreeMap<&String, &Pod> = workloads
        .iter()
        .filter_map(|one| Some((&one.title, one.failed.iter().copied().max_by_key(|pod| created(*pod))?)))
        .collect();
    let mut failed =
        Vec::from_iter(cluster.jobs.iter().filter_map(|job| Some((job, job_condition(job, "Failed")?))));
    failed.sort_by_key(|(job, _)| Reverse(created(*job)));
    let mut newest = BTreeMap::<String, String>::new();
    for (job, message) in failed {
        let owner = cron_job(cluster, &job.metadata);
        if owner.and_then(|owner| Some(owner.status.as_ref()?.last_successful_time.as_ref()?.0))
            > created(job)
        {
            continue;
        }
        let evidence = last_pods.get(&title(job)).map(|pod| format!("; {}", ending(pod))).unwrap_or_default();
        let cure = failed_job_fix(job, &evidence);
        let cause = owner.map(|owner| newest.entry(title(owner)).or_insert_with(|| title(job)).clone());
        let is_replica = cause.as_ref().is_some_and(|newest| *newest != title(job));
        let pod = last_pods.get(&title(job)).filter(|_| fix_for(&evidence, &FIXES).is_none());
        let log = pod.and_then(|pod| Log::of_failed(pod)).map(|log| Log { is_replica, ..log });
        let finding =
            warning(&title(job), "JobFailed", &format!("{message}{evidence}"), &cure).following(cause);
        report.add_problem(Problem { finding, log });
    }
    for (owner, job) in newest {
        report.add(warning(&owner, "JobFailed", "no later run has succeeded", "").following([job]));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster, found};
    use crate::workloads::check;

    /// The metadata of what `n/web` has made in that minute.
    fn made_by(kind: &str, minute: u8) -> Value {
        json!({"namespace": "n", "name": format!("web-{minute}"), "creationTimestamp": format!("2026-01-01T00:{minute}:00Z"),
            "ownerReferences": [{"kind": kind, "name": "web", "uid": "u", "controller": true}]})
    }

    fn web() -> Value {
        json!([{"metadata": {"namespace": "n", "name": "web", "uid": "u"}, "spec": {"replicas": 2, "template": {}}}])
    }

    #[test]
    fn only_repeated_recent_evictions_count() {
        let mut cluster = cluster(&[]);
        cluster.replica_sets = all(web());
        for (reason, minutes, count) in
            [("Evicted", [55, 58], 1), ("Evicted", [10, 58], 0), ("Terminated", [55, 58], 0)]
        {
            let status = json!({"phase": "Failed", "reason": reason});
            let pod = |minute| json!({"metadata": made_by("ReplicaSet", minute), "status": status});
            cluster.pods = all(json!(minutes.map(pod)));
            assert_eq!(
                found(|report| check(&cluster, report)),
                vec!["warning ReplicaSet n/web: PodFailed"; count]
            );
        }
    }

    #[test]
    fn evictions_of_an_earlier_template_are_over() {
        let mut cluster = cluster(&[]);
        cluster.deployments = all(
            json!([{"metadata": {"namespace": "n", "name": "web", "uid": "d"}, "spec": {"template": {}}}]),
        );
        let status = json!({"phase": "Failed", "reason": "Evicted"});
        cluster.pods = all(json!(
            [55, 58].map(|minute| json!({"metadata": made_by("ReplicaSet", minute), "status": status}))
        ));
        for replicas in [1, 0] {
            cluster.replica_sets =
                all(json!([{"spec": {"replicas": replicas}, "metadata": {"namespace": "n", "name": "web",
                "uid": "u", "ownerReferences": [{"kind": "Deployment", "uid": "d", "controller": true}]}}]));
            assert_eq!(
                found(|report| check(&cluster, report)),
                vec!["warning Deployment n/web: PodFailed"; replicas]
            );
            let of_pod = crate::runtime::pods::failed_under_controller(&cluster, &cluster.pods[0]).unwrap();
            assert_eq!(of_pod.cure.starts_with("run `kubectl delete pod"), replicas == 0, "{of_pod}");
        }
    }

    #[test]
    fn only_an_eviction_by_a_limit_is_mended_by_raising_it() {
        for (message, expected) in [
            (r#"Usage of EmptyDir volume "tmp" exceeds the limit "1Mi". "#, "sizeLimit"),
            (
                "Pod ephemeral local storage usage exceeds the total limit of containers 2Mi. ",
                "limits.ephemeral",
            ),
            (r#"Container a exceeded its local ephemeral storage limit "1Mi". "#, "that limit"),
            ("The node was low on resource: memory. ", "on the node"),
        ] {
            let fix = fix_for(&format!("Evicted: {message}"), &FIXES).unwrap();
            assert!(fix.contains(expected) && !fix.contains("request"), "{fix}");
        }
    }

    #[test]
    fn a_job_that_still_tries_is_reported_from_its_second_failure() {
        let mut cluster = cluster(&[]);
        cluster.jobs = all(web());
        for (phases, count) in [(["Failed", "Failed"], 1), (["Failed", "Running"], 0)] {
            let pod =
                |minute, phase: &str| json!({"metadata": made_by("Job", minute), "status": {"phase": phase}});
            cluster.pods = all(json!([pod(58, phases[0]), pod(59, phases[1])]));
            assert_eq!(found(|report| check(&cluster, report)), vec!["warning Job n/web: PodFailed"; count]);
        }
    }

    #[test]
    fn the_fix_of_a_failed_job_follows_from_its_reason_and_its_pods() {
        for (reason, evidence, expected) in [
            ("DeadlineExceeded", "", "if the Job needs more than 30 s, raise activeDeadlineSeconds"),
            ("BackoffLimitExceeded", "; it ended with 1", "read the log with `kubectl logs -n n job/web`"),
            ("BackoffLimitExceeded", "", ""),
        ] {
            let job = json!({"metadata": {"namespace": "n", "name": "web"},
                "spec": {"activeDeadlineSeconds": 30, "template": {}},
                "status": {"conditions": [{"type": "Failed", "status": "True", "reason": reason}]}});
            let fix = failed_job_fix(&serde_json::from_value(job).unwrap(), evidence);
            assert_eq!(fix.split(';').next(), Some(expected));
        }
    }

    #[test]
    fn a_refusal_has_ended_when_a_later_pod_exists() {
        let mut cluster = cluster(&[]);
        cluster.stateful_sets = all(web());
        cluster.warnings = all(json!([{"metadata": {}, "involvedObject": {"uid": "u"},
            "reason": "FailedCreate", "message": "m", "lastTimestamp": "2026-01-01T00:30:00Z"}]));
        for (minute, count) in [(30, 1), (31, 0)] {
            cluster.pods = all(json!([{"metadata": made_by("StatefulSet", minute)}]));
            assert_eq!(found(|report| check(&cluster, report)).len(), count);
        }
    }

    #[test]
    fn the_failed_jobs_of_a_cron_job_are_one_finding_about_the_newest() {
        let (mut cluster, mut report) = (cluster(&[]), Report::default());
        let status = json!({"conditions": [{"type": "Failed", "status": "True"}]});
        let job = |minute| json!({"metadata": made_by("CronJob", minute), "status": status});
        (cluster.cron_jobs, cluster.jobs) = (all(web()), all(json!([job(10), job(20)])));
        check(&cluster, &mut report);
        let [found] = &Finding::group(report.findings)[..] else { panic!("not one finding") };
        let objects = Vec::from_iter([found].into_iter().chain(&found.effects).map(|one| &*one.object));
        assert_eq!(objects, ["Job n/web-20", "Job n/web-10", "CronJob n/web"]);
    }
}
