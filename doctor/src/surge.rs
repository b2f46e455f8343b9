//! Rolling updates whose new pod needs what an old one holds, while no old one may stop first. Pure.

use crate::inspect::objects::title;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

use crate::runtime::placement::repels;
use crate::workloads;
use crate::{Report, Snapshot};

const FIX: &str =
    "let an old pod stop first: set strategy.rollingUpdate to maxUnavailable: 1 and maxSurge: 0";

/// Adds that cause to the findings about pods and workloads, and replaces their fix.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    for workload in workloads::all(cluster) {
        let name = workload.metadata.namespace.as_ref().zip(workload.metadata.name.as_ref());
        let deployment = name.and_then(|(namespace, name)| cluster.deployments.named(namespace, name));
        let Some(deployment) = deployment.filter(|one| title(*one) == workload.title) else { continue };
        let Some(new) = deployment.spec.template.spec.as_ref() else { continue };
        let updated = deployment.status.as_ref().and_then(|status| status.updated_replicas).unwrap_or(0);
        let pods =
            Vec::from_iter(workload.pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()));
        let placed = pods.iter().filter(|pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some()));
        let oldest = placed.clone().min_by_key(|pod| pod.creation_timestamp().map(|time| time.0));
        let has_old_pods = usize::try_from(updated).is_ok_and(|updated| updated < pods.len());
        let is_waiting = has_old_pods && placed.count() >= workload.wanted && stops_none_first(deployment);
        let Some(old) = oldest.filter(|_| is_waiting) else { continue };
        for found in &mut report.findings {
            let is_own =
                found.object == workload.title || pods.iter().any(|pod| title(**pod) == found.object);
            let is_obstacle =
                ["Unschedulable", "FailedCreate", "FailedAttachVolume"].contains(&&*found.reason);
            if is_own && is_obstacle && found.object != title(**old) && holds(old, new, &found.message) {
                found.message = format!(
                    "{}. The old pod {} blocks the new one, and the rolling update does not stop an old \
                     pod before a new one is ready.",
                    found.message.trim_end_matches('.'),
                    old.name_any()
                );
                FIX.clone_into(&mut found.cure);
            }
        }
    }
}

/// Whether `maxUnavailable`, which is rounded down, is 0.
fn stops_none_first(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.strategy.as_ref();
    let replicas = i64::from(deployment.spec.replicas.unwrap_or(1));
    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    match rolling.and_then(|rolling| rolling.max_unavailable.as_ref()) {
        Some(IntOrString::Int(count)) => *count == 0,
        Some(IntOrString::String(share)) => share
            .trim_end_matches('%')
            .parse::<i64>()
            .is_ok_and(|percent| percent.saturating_mul(replicas) < 100),
        None => false,
    }
}

/// Whether the obstacle that `message` names would go with the old pod.
fn holds(pod: &Pod, new: &PodSpec, message: &str) -> bool {
    let Some(old) = &pod.spec else { return false };
    let host_ports = |spec: &PodSpec| {
        let ports = spec.containers.iter().flat_map(|container| container.ports.iter().flatten());
        let on_host = spec.host_network == Some(true);
        Vec::from_iter(ports.filter_map(|port| port.host_port.or(on_host.then_some(port.container_port))))
    };
    let claims = |spec: &PodSpec| {
        let volumes = spec.volumes.iter().flatten();
        Vec::from_iter(
            volumes.filter_map(|one| Some(one.persistent_volume_claim.as_ref()?.claim_name.clone())),
        )
    };
    // The API adds defaults to a pod, so only what the template sets is compared.
    let asks_the_same = new.containers.len() == old.containers.len()
        && new.containers.iter().zip(&old.containers).all(|(new, old)| {
            let [new, old] = [new, old].map(|one| one.resources.clone().unwrap_or_default());
            [(new.requests, old.requests), (new.limits, old.limits)].into_iter().all(|(new, old)| {
                let old = old.unwrap_or_default();
                new.iter().flatten().all(|(name, amount)| old.get(name) == Some(amount))
            })
        });
    let says = |all: &[&str]| all.iter().any(|words| message.contains(words));
    (says(&["anti-affinity"]) && repels(new, pod))
        || (says(&["free ports"]) && host_ports(new).iter().any(|port| host_ports(old).contains(port)))
        || (says(&["ReadWriteOncePod", "Multi-Attach"])
            && claims(new).iter().any(|one| claims(old).contains(one)))
        || (says(&["Insufficient", "Too many pods", "exceeded quota"]) && asks_the_same)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::{Area, Finding, Severity};

    #[test]
    fn the_strategy_is_the_fix_only_if_the_old_pod_holds_what_the_new_one_lacks() {
        let spec = |cpu: &str| {
            json!({"nodeName": "a", "containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}],
                "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                    [{"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "web"}}}]}}})
        };
        for (message, cpu, unavailable, updated, is_blocked) in [
            ("anti-affinity", "1", "25%", 1, true),
            ("Insufficient cpu", "1", "25%", 1, true),
            ("Insufficient cpu", "500", "25%", 1, false),
            ("free ports", "1", "25%", 1, false),
            ("anti-affinity", "1", "100%", 1, false),
            ("anti-affinity", "1", "25%", 2, false),
        ] {
            let metadata = |name: &str| {
                json!({"namespace": "n", "name": name, "labels": {"app": "web"},
                    "ownerReferences": [{"uid": "u", "controller": true}]})
            };
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            cluster.pods =
                all(json!([{"metadata": metadata("old"), "spec": spec("1")}, {"metadata": metadata("new")}]));
            cluster.deployments = all(json!([{"metadata": {"namespace": "n", "name": "web", "uid": "u"},
                "spec": {"strategy": {"rollingUpdate": {"maxUnavailable": unavailable}}, "template": {"spec": spec(cpu)}},
                "status": {"updatedReplicas": updated}}]));
            report.add(Finding::new(Severity::Warning, Area::Runtime, "Pod n/new", "Unschedulable", message));
            check(&cluster, &mut report);
            assert_eq!(report.findings[0].cure == FIX, is_blocked, "{message} {cpu} {unavailable} {updated}");
        }
    }
}
