//! Why a Service has neither a pod nor a ready endpoint, and whether that is meant. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `NoPodSelected`: No pod has the labels of the Service's selector.
//! - `NoEndpoints`: The Service has no ready endpoint.

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::objects::{key, service_of, title};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;

use crate::dns::KUBE_DNS;
use crate::services::{finding, has_cluster_ip, is_alias, is_external, selected, served};
use crate::workloads::{self, Workload, selects};
use crate::{Report, Severity, Snapshot, ingresses};

/// Runs after the check of the Services, which reports missing rights and failed nodes.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    if cluster.slices.complete().is_err() || cluster.pods.complete().is_err() {
        return;
    }
    let unreachable = report.findings.iter().filter(|found| found.reason == "EndpointsUnreachable");
    let unreachable = BTreeSet::from_iter(unreachable.map(|found| found.object.clone()));
    let (served, check) = (served(&cluster.slices), Check::new(cluster));
    for service in cluster.services.iter().filter(|one| !is_alias(one) && !served.contains(&key(*one))) {
        if selected(service, &cluster.pods).is_empty() && !unreachable.contains(&title(service)) {
            check.explain(service, report);
        }
    }
}

struct Check<'a> {
    cluster: &'a Snapshot,
    /// By namespace.
    workloads: BTreeMap<Option<String>, Vec<Workload<'a>>>,
    /// The titles of the Services to which an Ingress leads.
    backends: BTreeSet<String>,
    /// The Services with an EndpointSlice, as `namespace/name`.
    sliced: BTreeSet<String>,
}

impl<'a> Check<'a> {
    fn new(cluster: &'a Snapshot) -> Self {
        let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
        for workload in workloads::all(cluster) {
            by_namespace.entry(workload.metadata.namespace.clone()).or_default().push(workload);
        }
        Self {
            cluster,
            workloads: by_namespace,
            backends: cluster.ingresses.iter().flat_map(ingresses::services).collect(),
            sliced: cluster.slices.iter().filter_map(service_of).collect(),
        }
    }

    fn explain(&self, service: &Service, report: &mut Report) {
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let Some(selector) = selector.filter(|selector| !selector.is_empty()) else {
            return self.without_selector(service, report);
        };
        let neighbours = self.workloads.get(&service.metadata.namespace).into_iter().flatten();
        let workload = neighbours.filter(|one| one.backs(service)).max_by_key(|one| one.wanted);
        let has_finished =
            || !self.cluster.pods.with_labels(&service.namespace().unwrap_or_default(), selector).is_empty();
        let (is_idle, cure) = match workload {
            Some(idle) if idle.wanted == 0 => {
                let (cause, fix) = idle.idleness();
                (true, format!("{}: {cause}; {fix}", idle.title))
            }
            Some(workload) => (false, format!("wait for {} to create its pods", workload.title)),
            None if has_finished() => {
                (!has_cluster_ip(service), "the Service's pods have finished; start them again".to_owned())
            }
            None => (false, self.selector_fix(service, selector)),
        };
        let message = format!("no pod in the namespace has the labels {}", labels(selector.iter()));
        let found = finding(Severity::Warning, service, "NoPodSelected", message)
            .with_cure(cure)
            .following(workload.map(|workload| workload.title.clone()));
        if is_idle && !is_external(service) && !self.backends.contains(&title(service)) {
            report.chain_only.push(found);
        } else {
            report.add(found);
        }
    }

    /// An EndpointSlice shows that the selector was left out on purpose. The DNS and outside addresses have their own checks.
    fn without_selector(&self, service: &Service, report: &mut Report) {
        let key = key(service);
        if key == KUBE_DNS {
            return;
        }
        let found = finding(
            Severity::Warning,
            service,
            "NoEndpoints",
            "the Service has no selector and no ready endpoint",
        )
        .with_cure(
            "give the Service a selector, or create an EndpointSlice with the label \
                     kubernetes.io/service-name",
        );
        if has_cluster_ip(service) && !is_external(service) && !self.sliced.contains(&key) {
            report.add(found);
        } else {
            report.chain_only.push(found);
        }
    }

    fn selector_fix(&self, service: &Service, selector: &BTreeMap<String, String>) -> String {
        let pods = &self.cluster.pods;
        if let Some(pod) = self.cluster.active_pods().find(|pod| selects(service, pod.labels())) {
            return format!("{} has these labels; create the Service in that namespace", title(pod));
        }
        let lacking = pods.in_namespace(&service.namespace().unwrap_or_default()).map(|pod| {
            (
                pod,
                Vec::from_iter(
                    selector.iter().filter(|(label, value)| pod.labels().get(*label) != Some(*value)),
                ),
            )
        });
        match lacking.min_by_key(|(_, lacks)| lacks.len()).filter(|(_, lacks)| lacks.len() < selector.len()) {
            Some((pod, lacks)) => format!(
                "correct the selector: the closest match, {}, lacks {}",
                title(pod),
                labels(lacks.into_iter())
            ),
            None => "correct the selector, or start the pods".to_owned(),
        }
    }
}

fn labels<'a>(all: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    Vec::from_iter(all.map(|(label, value)| format!("{label}={value}"))).join(",")
}
