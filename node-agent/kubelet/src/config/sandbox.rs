//! A pod's sandbox: its host name, namespaces, cgroup and sysctls.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use litek8s_podspec::{QosClass, qos_class};
use litek8s_runtime::{Qos, SandboxSpec};

use super::{ConfigError, PodContext, hosts, pod_resources, pod_spec};

/// The sysctls that upstream calls safe: each belongs to a namespace, and cannot harm another pod.
const SAFE_SYSCTLS: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// Any user may bind a low port and ping, as under containerd 2. Charts rely on it.
const NETWORK_DEFAULTS: [(&str, &str); 2] =
    [("net.ipv4.ip_unprivileged_port_start", "0"), ("net.ipv4.ping_group_range", "0 2147483647")];

/// The sandbox of a pod.
pub fn sandbox(pod: &Pod, context: &PodContext) -> Result<SandboxSpec, ConfigError> {
    let spec = pod_spec(pod);
    let fail = |cause| ConfigError {
        reason: "FailedCreatePodSandBox",
        message: format!("Failed to create pod sandbox: {cause}"),
    };
    Ok(SandboxSpec {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        hostname: hosts::kernel_hostname(pod, context).map_err(fail)?,
        host_network: spec.host_network == Some(true),
        host_ipc: spec.host_ipc == Some(true),
        host_pid: spec.host_pid == Some(true),
        share_pid: spec.share_process_namespace == Some(true),
        qos: match qos_class(spec) {
            QosClass::Guaranteed => Qos::Guaranteed,
            QosClass::Burstable => Qos::Burstable,
            QosClass::BestEffort => Qos::BestEffort,
        },
        resources: pod_resources(pod),
        sysctls: sysctls(spec).map_err(fail)?,
    })
}

/// The defaults and the pod's own sysctls. Fails on one that is not safe, or that would change the host.
pub(super) fn sysctls(spec: &PodSpec) -> Result<BTreeMap<String, String>, String> {
    let host_network = spec.host_network == Some(true);
    let defaults = NETWORK_DEFAULTS.iter().filter(|_| !host_network);
    let mut all: BTreeMap<_, _> =
        defaults.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    for sysctl in spec.security_context.iter().filter_map(|context| context.sysctls.as_ref()).flatten() {
        let name = sysctl.name.replace('/', ".");
        let fault = if !SAFE_SYSCTLS.contains(&name.as_str()) {
            "not allowlisted"
        } else if name.starts_with("net.") && host_network {
            "not allowed with host net enabled"
        } else if name.starts_with("kernel.") && spec.host_ipc == Some(true) {
            "not allowed with host ipc enabled"
        } else {
            all.insert(name, sysctl.value.clone());
            continue;
        };
        return Err(format!("forbidden sysctl: {name:?} {fault}"));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::{context, pod};

    #[test]
    fn a_pod_overrides_a_default_sysctl_by_either_spelling() {
        let own = json!({"sysctls": [{"name": "net/ipv4/ip_unprivileged_port_start", "value": "80"}]});
        let spec = sandbox(&pod(json!({"securityContext": own})), &context()).unwrap();
        assert_eq!(spec.sysctls.values().collect::<Vec<_>>(), ["80", "0 2147483647"]);
        assert_eq!((spec.uid.as_str(), spec.hostname.as_str()), ("uid-1", "web"));
    }

    #[test]
    fn no_sysctl_reaches_a_namespace_of_the_host() {
        assert_eq!(sysctls(pod_spec(&pod(json!({"hostNetwork": true})))), Ok(BTreeMap::new()));
        for (flag, name) in
            [("hostNetwork", "net.ipv4.tcp_syncookies"), ("hostIPC", "kernel.shm_rmid_forced")]
        {
            let pod =
                pod(json!({flag: true, "securityContext": {"sysctls": [{"name": name, "value": "1"}]}}));
            assert!(sysctls(pod_spec(&pod)).unwrap_err().contains("not allowed with host"), "{name}");
        }
    }
}
