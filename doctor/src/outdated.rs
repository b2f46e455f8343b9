//! Pods that still have the earlier values of a ConfigMap or a Secret, according to their nodes. Pure.
//!
//! # Reasons: doctor: not checked
//!
//! - `PodNotInspected`: The pod's node could not be asked about it.

use std::collections::BTreeSet;

use crate::inspect::objects::title;
use kube::ResourceExt;

use crate::report::doubt::CONFIGURATION_OUTDATED;
use crate::runtime::pods::finding;
use crate::{Area, Finding, Report, Severity, Snapshot};

pub(crate) fn check(cluster: &Snapshot, namespace: Option<&str>, report: &mut Report) {
    let (inspections, failing) = (report.inspections.clone(), report.failing());
    let mut workloads = BTreeSet::new();
    for pod in namespace.into_iter().flat_map(|namespace| cluster.pods.in_namespace(namespace)) {
        let facts = match inspections.get(pod) {
            Some(Ok(facts)) => facts,
            Some(Err(why)) if !failing.contains(&title(pod)) => {
                let message = format!("failed to check whether the pod's configuration is current: {why}");
                let unchecked =
                    Finding::new(Severity::Unchecked, Area::Runtime, title(pod), "PodNotInspected", message);
                report.chain_only.push(unchecked);
                continue;
            }
            Some(Err(_)) | None => continue,
        };
        let changed = BTreeSet::from_iter(facts.containers.values().flat_map(|one| &one.outdated).cloned());
        let workload = cluster.workload_of(pod);
        if changed.is_empty() || workload.is_some_and(|workload| !workloads.insert(workload)) {
            continue;
        }
        let fix = match workload {
            Some((kind @ ("Deployment" | "StatefulSet" | "DaemonSet"), name)) => {
                let (kind, namespace) = (kind.to_lowercase(), pod.namespace().unwrap_or_default());
                format!("restart it with `kubectl rollout restart -n {namespace} {kind}/{name}`")
            }
            Some(_) | None => "replace the pod".to_owned(),
        };
        let message = format!(
            "the pod still has the earlier values of {}, because variables and subPath mounts are read only when a \
             container starts",
            Vec::from_iter(changed).join(" and ")
        );
        report.chain_only.push(finding(pod, CONFIGURATION_OUTDATED, message, fix));
    }
}
