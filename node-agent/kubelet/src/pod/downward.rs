//! The downward API: fields and resources of a pod as text, for variables and files.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, Pod, ResourceFieldSelector};
use kube::ResourceExt;
use litek8s_podspec::quantity::{millis, units};
use litek8s_podspec::{CPU, Resources, container_limits, container_requests};
use litek8s_reconcile::strconv::quote;

use super::{PodContext, namespace, pod_spec};

/// The value of a `fieldRef`.
pub(crate) fn field(pod: &Pod, context: &PodContext, path: &str) -> Result<String, String> {
    let addresses =
        |all: &[IpAddr], most| all.iter().take(most).map(IpAddr::to_string).collect::<Vec<_>>().join(",");
    let subscript = path.strip_suffix("']").and_then(|path| path.split_once("['"));
    let entry = |map: &BTreeMap<String, String>, key| map.get(key).cloned().unwrap_or_default();
    Ok(match (subscript, path) {
        (Some(("metadata.labels", key)), _) => entry(pod.labels(), key),
        (Some(("metadata.annotations", key)), _) => entry(pod.annotations(), key),
        (_, "metadata.labels") => lines(pod.labels()),
        (_, "metadata.annotations") => lines(pod.annotations()),
        (_, "metadata.name") => pod.name_any(),
        (_, "metadata.namespace") => namespace(pod).to_owned(),
        (_, "metadata.uid") => pod.uid().unwrap_or_default(),
        (_, "spec.nodeName" | "spec.host") => context.node_name.clone(),
        (_, "spec.serviceAccountName") => pod_spec(pod).service_account_name.clone().unwrap_or_default(),
        (_, "status.hostIP") => addresses(&context.host_ips, 1),
        (_, "status.hostIPs") => addresses(&context.host_ips, usize::MAX),
        (_, "status.podIP") => addresses(&context.pod_ips, 1),
        (_, "status.podIPs") => addresses(&context.pod_ips, usize::MAX),
        _ => return Err(format!("unsupported fieldPath: {path}")),
    })
}

/// Sorted lines of `key="value"`, without a final line break. Readers of these files use `strconv.Unquote`.
fn lines(map: &BTreeMap<String, String>) -> String {
    map.iter().map(|(key, value)| format!("{key}={}", quote(value))).collect::<Vec<_>>().join("\n")
}

/// The value of a `resourceFieldRef`, rounded up. Without a `containerName` it is about `own`.
///
/// A limit that the container lacks is the pod's, or else all that the node has for pods.
pub(crate) fn resource(
    pod: &Pod,
    context: &PodContext,
    own: Option<&Container>,
    selector: &ResourceFieldSelector,
) -> Result<String, String> {
    let spec = pod_spec(pod);
    let name = selector.container_name.as_deref().unwrap_or_default();
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let container = if name.is_empty() { own } else { containers.find(|container| container.name == name) };
    let container = container.ok_or_else(|| format!("container {name} not found"))?;
    let (resource, amount) = match selector.resource.split_once('.') {
        Some(("requests", resource)) => (resource, container_requests(container).get(resource)),
        Some(("limits", resource)) => {
            let of_pod =
                Resources::from_list(spec.resources.as_ref().and_then(|whole| whole.limits.as_ref()));
            let limits =
                [&container_limits(container), &of_pod, &context.allocatable].map(|all| all.get(resource));
            (resource, limits.into_iter().find(|&limit| limit > 0).unwrap_or(0))
        }
        _ => return Err(format!("unsupported container resource : {}", selector.resource)),
    };
    let divisor = selector.divisor.as_ref().map(if resource == CPU { millis } else { units });
    let divisor = divisor.filter(|&divisor| divisor > 0).unwrap_or(if resource == CPU { 1000 } else { 1 });
    Ok(amount.unsigned_abs().div_ceil(divisor.unsigned_abs()).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::{context, first, parse, pod, pod_with};

    #[test]
    fn fields_are_those_of_the_pod_and_its_network() {
        let cases = [
            ("metadata.uid", "uid-1"),
            ("metadata.labels", "app=\"web\"\ntier=\"front\""),
            ("metadata.labels['tier']", "front"),
            ("metadata.annotations['none']", ""),
            ("spec.nodeName", "node-1"),
            ("status.hostIP", "192.0.2.1"),
            ("status.podIPs", "10.42.0.2,fd00::2"),
        ];
        for (path, value) in cases {
            assert_eq!(field(&pod(json!({})), &context(), path).unwrap(), value);
        }
        assert!(field(&pod(json!({})), &context(), "spec.containers").is_err());
    }

    #[test]
    fn resources_round_up_and_a_missing_limit_is_the_nodes() {
        let pod = pod_with(
            json!({"resources": {"requests": {"cpu": "250m", "memory": "33M"}, "limits": {"cpu": "1250m"}}}),
        );
        let cases = [
            ("limits.cpu", "0", "2"),
            ("requests.cpu", "1", "1"),
            ("requests.cpu", "1m", "250"),
            ("requests.memory", "1Mi", "32"),
            ("limits.memory", "1", "3221225472"),
            ("requests.ephemeral-storage", "1", "0"),
        ];
        for (name, divisor, value) in cases {
            let selector = parse(json!({"resource": name, "divisor": divisor}));
            assert_eq!(resource(&pod, &context(), Some(first(&pod)), &selector).unwrap(), value, "{name}");
        }
    }
}
