//! What the objects say about a path, a value or an account that a failing program's last lines name. It adds facts to
//! that finding, and makes none of its own. Pure.

mod accounts;
mod files;

use crate::inspect::objects::{containers, ports, title};
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt;

use crate::evidence::bindings::BoundAccount;
use crate::inspections::Inspections;
use crate::report::log::Log;
use crate::{Report, Snapshot};

/// A fact, and a fix if that fact is a cause.
#[derive(Debug, PartialEq, Eq)]
struct Reference {
    fact: String,
    fix: Option<String>,
}

/// Whether a log has a refusal that the bindings may explain.
pub(crate) fn needs_bindings(cluster: &Snapshot, report: &Report) -> bool {
    report.logs.values().any(|log| {
        let pod = cluster.pods.named(&log.namespace, &log.pod);
        pod.is_some_and(|pod| accounts::refused(pod, &log.last_lines).is_some())
    })
}

/// Runs when the logs are quoted, and before other checks put a cause in front of their findings.
pub(crate) fn check(cluster: &Snapshot, bindings: Option<&[BoundAccount]>, report: &mut Report) {
    for (object, log) in &report.logs {
        let finding = report.findings.iter_mut().find(|found| found.object == *object);
        let (Some(finding), Some(Reference { fact, fix })) =
            (finding, find(cluster, &report.inspections, bindings, log))
        else {
            continue;
        };
        // It repeats a part of the log.
        finding.add_output(&fact);
        if let Some(fix) = fix {
            finding.cure =
                if finding.cure.is_empty() { fix } else { format!("{fix}; otherwise {}", finding.cure) };
        }
    }
}

fn find(
    cluster: &Snapshot,
    inspections: &Inspections,
    bindings: Option<&[BoundAccount]>,
    log: &Log,
) -> Option<Reference> {
    let pod = cluster.pods.named(&log.namespace, &log.pod)?;
    let container = containers(pod).find(|container| container.name == log.container)?;
    let facts = inspections.of(pod).ok().and_then(|facts| facts.containers.get(&log.container));
    let hidden = facts.map(|facts| facts.hidden_paths.as_slice()).unwrap_or_default();
    bindings
        .and_then(|bindings| accounts::find(pod, bindings, &log.last_lines))
        .or_else(|| service_link(cluster, pod, container, &log.last_lines))
        .or_else(|| files::find(pod, container, hidden, &log.last_lines))
}

/// The kubelet sets `NAME_PORT` to a URL for each Service of the namespace, unless the container sets it.
fn service_link(cluster: &Snapshot, pod: &Pod, container: &Container, log: &str) -> Option<Reference> {
    pod.spec.as_ref().filter(|spec| spec.enable_service_links != Some(false))?;
    cluster.services.in_namespace(&pod.namespace()?).find_map(|service| {
        let (address, port) = (service.spec.as_ref()?.cluster_ip.as_ref()?, ports(service).next()?);
        let host = if address.contains(':') { format!("[{address}]") } else { address.clone() };
        let url =
            format!("{}://{host}:{}", port.protocol.as_deref().unwrap_or("TCP").to_lowercase(), port.port);
        let variable = format!("{}_PORT", service.name_any()).replace('-', "_").to_uppercase();
        let is_logged = log.split(&url).skip(1).any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()));
        (is_logged && container.env.iter().flatten().all(|own| own.name != variable)).then(|| Reference {
            fact: format!(
                "{url} is the value that Kubernetes sets in the variable {variable} for {}",
                title(service)
            ),
            fix: Some(format!(
                "if the program expects a number in {variable}, set that variable to the port number in \
                 the container's env"
            )),
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::runtime::pods::finding;

    #[test]
    fn a_logged_service_link_is_named_unless_the_pod_does_not_get_it() {
        let mut cluster = cluster(&[]);
        cluster.services = all(json!([{"metadata": {"namespace": "n", "name": "my-db"},
            "spec": {"clusterIP": "10.43.0.9", "ports": [{"port": 80}]}}]));
        for (log, links, variable, is_named) in [
            ("port 'tcp://10.43.0.9:80' is no integer", true, "OTHER", true),
            ("port 'tcp://10.43.0.9:80' is no integer", false, "OTHER", false),
            ("port 'tcp://10.43.0.9:80' is no integer", true, "MY_DB_PORT", false),
            ("dial tcp://10.43.0.9:8080, dial 10.43.0.9:80", true, "OTHER", false),
        ] {
            cluster.pods = all(json!([{"metadata": {"namespace": "n", "name": "p"},
                "spec": {"enableServiceLinks": links, "containers": [{"name": "c", "env": [{"name": variable}]}]}}]));
            let (pod, mut report) = (&*cluster.pods[0], Report::default());
            report.logs.insert(title(pod), Log { last_lines: log.to_owned(), ..Log::of(pod, "c") });
            report.add(finding(pod, "CrashLoopBackOff", "it ended", "read its log"));
            check(&cluster, None, &mut report);
            let found = &report.findings[0];
            assert_eq!(
                found.output.ends_with("Kubernetes sets in the variable MY_DB_PORT for Service n/my-db"),
                is_named,
                "{found}"
            );
            assert_eq!(
                found.cure.ends_with("the port number in the container's env; otherwise read its log"),
                is_named,
                "{found}"
            );
        }
    }
}
