//! A pod's sandbox: its host name, namespaces, cgroup and sysctls.

use k8s_openapi::api::core::v1::Pod;
use litek8s_podspec::{QosClass, qos_class};
use litek8s_runtime::{Qos, SandboxConfig, SandboxSpec};

use super::{ConfigError, PodContext, hosts, pod_resources, pod_spec, sysctls};
use crate::huge_pages;

/// The sandbox of a pod, on a node that allows only safe sysctls.
pub fn sandbox(pod: &Pod, context: &PodContext) -> Result<SandboxSpec, ConfigError> {
    if pod_spec(pod).host_users == Some(false) {
        let message = "hostUsers: a SandboxSpec cannot describe a user namespace".to_owned();
        return Err(ConfigError { reason: "CreateContainerConfigError", message });
    }
    sandbox_spec(pod, context, &[])
}

/// [`sandbox`], with the settings for which a [`SandboxSpec`] has no field.
pub(crate) fn sandbox_config(
    pod: &Pod,
    context: &PodContext,
    unsafe_sysctls: &[String],
) -> Result<SandboxConfig, ConfigError> {
    let mut config = SandboxConfig::from(sandbox_spec(pod, context, unsafe_sysctls)?);
    config.user_namespace = pod_spec(pod).host_users == Some(false);
    config.huge_pages = huge_pages::pod_limits(pod_spec(pod), &context.capacity);
    Ok(config)
}

fn sandbox_spec(
    pod: &Pod,
    context: &PodContext,
    unsafe_sysctls: &[String],
) -> Result<SandboxSpec, ConfigError> {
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
        sysctls: sysctls::of(spec, unsafe_sysctls).map_err(fail)?,
    })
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
}
