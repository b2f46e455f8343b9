//! The notes of `litek8s policy explain` on pods with further interfaces, which no verdict covers. Pure.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_policy_compiler::pod_addresses;
use serde::Deserialize;

use crate::inspect::objects::key;

const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
const NETWORK_STATUS: &str = "k8s.v1.cni.cncf.io/network-status";

#[derive(Default, Deserialize)]
#[serde(default)]
struct NetworkStatus {
    name: String,
    interface: String,
    ips: Vec<IpAddr>,
    default: bool,
}

/// The note on a pod that has one of these addresses, on any interface.
pub(super) fn note(pod: &Pod, ends: &[IpAddr]) -> Option<String> {
    let reported = pod.annotations().get(NETWORK_STATUS).and_then(|text| serde_json::from_str(text).ok());
    let mut further: Vec<NetworkStatus> = reported.unwrap_or_default();
    further.retain(|one| !one.default);
    let asks = pod.annotations().get(NETWORKS).is_some_and(|text| !matches!(text.trim(), "" | "[]"));
    let on_host = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
    if (further.is_empty() && !asks) || on_host || litek8s_podspec::is_terminal(pod) {
        return None;
    }
    let primary = pod_addresses(pod);
    primary.iter().chain(further.iter().flat_map(|one| &one.ips)).find(|address| ends.contains(address))?;
    let described: Vec<String> =
        further.iter().map(|one| format!("{} {:?} from {}", one.interface, one.ips, one.name)).collect();
    let has = if described.is_empty() {
        "asks for a second interface".to_owned()
    } else {
        format!("also has {}", described.join(" and "))
    };
    Some(format!(
        "pod {} {has}; network policies and gateways do not apply to traffic on additional interfaces",
        key(pod)
    ))
}
