//! The identity of a problem: `AREA/OBJECT`, with `/REASON` if an object can have several problems at once. The keys
//! are stored by their callers, so a later release must make the same ones. Pure.

use std::collections::BTreeSet;

use crate::inspect::objects::title;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::evidence::Kinds;
use crate::{Area, Finding, Snapshot, workloads};

/// In place of the area, for the objects of [`Kinds`]. Their controllers choose the reasons, and change them freely.
const OTHER_KINDS: &str = "other";
/// A node that fails goes through several of these.
const NODE_FAILURES: [&str; 5] = ["AgentSilent", "NotReady", "NodeUnreachable", "NodeDead", "SiteCutOff"];
const WORKLOADS: [&str; 7] =
    ["Pod", "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob"];
/// These can last while a workload runs well, and must not hide its later failure.
const BESIDE_FAILURE: [&str; 3] = ["NotFenced", "RolloutPaused", "StuckTerminating"];

pub(super) struct Keys<'a> {
    cluster: &'a Snapshot,
    of_other_kinds: BTreeSet<&'a str>,
}

impl<'a> Keys<'a> {
    pub(super) fn new(cluster: &'a Snapshot, kinds: &'a Kinds) -> Self {
        Self { cluster, of_other_kinds: kinds.objects.iter().map(|one| one.title.as_str()).collect() }
    }

    /// The object that outlasts the one of a finding: a pod's workload, or a Job's CronJob.
    pub(super) fn object(&self, finding: &Finding) -> String {
        let (cluster, object) = (self.cluster, &finding.object);
        let lasting = match (pod(cluster, object), parts(object)) {
            (Some(pod), _) => Some(workload(cluster, pod)),
            (None, Some(("Job", namespace, name))) => {
                let job = cluster.jobs.named(namespace, name);
                job.and_then(|job| workloads::cron_job(cluster, &job.metadata)).map(title)
            }
            // An address moves between nodes.
            _ if object.starts_with("VipAddress ") => object.split(" on ").next().map(str::to_owned),
            _ => None,
        };
        lasting.unwrap_or_else(|| object.clone())
    }

    pub(super) fn key(&self, finding: &Finding) -> String {
        let (area, reason, object) = (finding.area, finding.reason.as_str(), self.object(finding));
        let (kind, names) = finding.object.split_once(' ').unwrap_or_default();
        if area == Area::Nodes && NODE_FAILURES.contains(&reason) {
            // The first node of a site that is cut off stands for the site.
            format!("{area}/Node {}", names.split(", ").next().unwrap_or_default())
        } else if self.of_other_kinds.contains(finding.object.as_str()) {
            format!("{OTHER_KINDS}/{object}")
        } else if area == Area::Runtime && WORKLOADS.contains(&kind) && !BESIDE_FAILURE.contains(&reason) {
            format!("{area}/{object}")
        } else {
            format!("{area}/{object}/{reason}")
        }
    }
}

/// The kind, namespace and name in the title of an object that has a namespace.
pub(super) fn parts(object: &str) -> Option<(&str, &str, &str)> {
    let (kind, key) = object.split_once(' ')?;
    let (namespace, name) = key.split_once('/')?;
    Some((kind, namespace, name))
}

/// The pod with this title.
pub(super) fn pod<'a>(cluster: &'a Snapshot, object: &str) -> Option<&'a Pod> {
    let (_, namespace, name) = parts(object).filter(|(kind, ..)| *kind == "Pod")?;
    cluster.pods.named(namespace, name)
}

/// The title of a pod's topmost controller, or else its own.
pub(super) fn workload(cluster: &Snapshot, pod: &Pod) -> String {
    match cluster.workload_of(pod).filter(|(kind, _)| *kind != "Node") {
        Some((kind, name)) => format!("{kind} {}/{name}", pod.namespace().unwrap_or_default()),
        None => title(pod),
    }
}

pub(super) fn is_in(key: &str, area: Area) -> bool {
    key.split('/').next() == Some(area.to_string().as_str())
}

/// The object of a key, if it is one of [`Kinds`].
pub(super) fn of_other_kind(key: &str) -> Option<&str> {
    key.strip_prefix(OTHER_KINDS)?.strip_prefix('/')
}

pub(super) fn is_about(key: &str, object: &str) -> bool {
    let rest = key.split_once('/').and_then(|(_, rest)| rest.strip_prefix(object));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
