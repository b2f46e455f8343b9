//! What a pod can ask for and this kubelet cannot give. Such a pod is refused by name, and never runs without it.
//!
//! # Reasons: Pods
//!
//! - `UnsupportedFeature`: The pod uses something that this node does not support.
//! - `AppArmor`: The pod has an AppArmor profile, and the host has no AppArmor.
//! - `SysctlForbidden`: A sysctl is not allowed, or belongs to a namespace that the pod shares with the host.
//! - `PodOSNotSupported`: The pod's `os.name` is not `linux`.

use k8s_openapi::api::core::v1::{Container, Pod, SELinuxOptions};
use litek8s_daemon::user_namespace::UserNamespace;
use litek8s_runtime::AppArmor;

use super::{pod_spec, security, sysctls};
use crate::volumes::{VolumeSource, used_volumes};

/// A reason and a message for the pod's status.
type Refusal = (&'static str, String);

const UNSUPPORTED: &str = "UnsupportedFeature";

/// The reason and the message with which a new pod is refused, if it is. What is behind a claim is checked when its
/// volume is set up.
pub fn unsupported(pod: &Pod) -> Option<(&'static str, String)> {
    refusal(pod, &[])
}

/// [`unsupported`], on a node that allows these unsafe sysctls.
pub(crate) fn refusal(pod: &Pod, unsafe_sysctls: &[String]) -> Option<Refusal> {
    let spec = pod_spec(pod);
    if spec.os.as_ref().is_some_and(|os| os.name != "linux") {
        return Some((
            "PodOSNotSupported",
            "Failed to admit pod as the OS field doesn't match node OS".to_owned(),
        ));
    }
    if let Err(message) = sysctls::of(spec, unsafe_sysctls) {
        return Some(("SysctlForbidden", message));
    }
    if let Some(message) = UserNamespace::current().and_then(|node| beyond_user_namespace(pod, node)) {
        return Some((UNSUPPORTED, message));
    }
    let features = [(is_set(spec.resource_claims.as_ref()), "resource claims")];
    let mut containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    first_of("the pod", &features).or_else(|| containers.find_map(|one| container(pod, one))).or_else(|| {
        used_volumes(pod).find_map(|volume| {
            Some((UNSUPPORTED, format!("volume {:?}: {}", volume.name, VolumeSource::of(volume).err()?)))
        })
    })
}

/// What the pod needs that a node in this user namespace cannot give.
fn beyond_user_namespace(pod: &Pod, node: &UserNamespace) -> Option<String> {
    let spec = pod_spec(pod);
    // Idmapped mounts of the node's disk need the host's root.
    if spec.host_users == Some(false) {
        let message = "hostUsers: false is not possible on this node, which itself runs in a user namespace: remove \
                       hostUsers, or run the pod on another node";
        return Some(message.to_owned());
    }
    let shared = spec.security_context.clone().unwrap_or_default();
    let id = |id: i64| u32::try_from(id).ok();
    spec.init_containers.iter().flatten().chain(&spec.containers).find_map(|container| {
        let own = container.security_context.as_ref();
        let user = own.and_then(|own| own.run_as_user).or(shared.run_as_user);
        let group = own.and_then(|own| own.run_as_group).or(shared.run_as_group);
        let supplemental = shared.supplemental_groups.iter().flatten().copied();
        let groups = group.into_iter().chain(shared.fs_group).chain(supplemental);
        node.check(user.and_then(id), groups.filter_map(id)).err().map(|error| error.to_string())
    })
}

/// The same for one container, with what it inherits from its pod.
pub(super) fn container(pod: &Pod, container: &Container) -> Option<Refusal> {
    let (own, shared) = (container.security_context.as_ref(), pod_spec(pod).security_context.as_ref());
    let fault = match security::apparmor(pod, container) {
        Ok(AppArmor::IfAvailable | AppArmor::Unconfined) => None,
        Ok(_) => (!AppArmor::is_enabled()).then(|| "AppArmor is not enabled on the host".to_owned()),
        Err(fault) => Some(fault),
    };
    if let Some(fault) = fault {
        return Some(("AppArmor", format!("Cannot enforce AppArmor: {fault}")));
    }
    let privileged = own.is_some_and(|own| own.privileged == Some(true));
    let selinux =
        own.and_then(|own| own.se_linux_options.as_ref()).or_else(|| shared?.se_linux_options.as_ref());
    let features = [
        (
            selinux.is_some_and(confines) && !privileged && selinux_is_enforcing(),
            "seLinuxOptions on a host that enforces SELinux",
        ),
        // Without a user namespace, the container's root could write the host's /proc/sys.
        (
            security::unmasks_proc(container) && pod_spec(pod).host_users != Some(false),
            "procMount: Unmasked without hostUsers: false",
        ),
        (is_set(container.resources.as_ref().and_then(|all| all.claims.as_ref())), "resource claims"),
    ];
    first_of(&format!("container {:?}", container.name), &features)
}

fn first_of(who: &str, features: &[(bool, &str)]) -> Option<Refusal> {
    let (_, feature) = features.iter().find(|(asked, _)| *asked)?;
    Some((UNSUPPORTED, format!("{who} asks for {feature}, which litek8s does not support")))
}

fn is_set<T>(list: Option<&Vec<T>>) -> bool {
    list.is_some_and(|list| !list.is_empty())
}

/// A permissive host would enforce no label either.
fn selinux_is_enforcing() -> bool {
    std::fs::read("/sys/fs/selinux/enforce").is_ok_and(|mode| mode.starts_with(b"1"))
}

/// Containers get no label of their own, which is as good as the unconfined type `spc_t`.
fn confines(options: &SELinuxOptions) -> bool {
    let SELinuxOptions { user, role, type_, level } = options;
    type_.as_deref() != Some("spc_t")
        && [user, role, type_, level].into_iter().flatten().any(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{parse, pod, pod_with};

    fn mounting(mut volume: Value) -> Pod {
        volume["name"] = json!("v");
        pod(
            json!({"volumes": [volume], "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]}),
        )
    }

    #[test]
    fn what_is_lacking_is_refused_by_name() {
        let bundle = json!({"sources": [{"clusterTrustBundle": {"path": "p"}}]});
        let cases = [
            (
                mounting(json!({"flexVolume": {"driver": "d"}})),
                UNSUPPORTED,
                r#"volume "v": the volume type flexVolume is"#,
            ),
            (mounting(json!({"emptyDir": {"medium": "Tape"}})), UNSUPPORTED, "Tape"),
            (mounting(json!({"projected": bundle})), UNSUPPORTED, "clusterTrustBundle"),
            (pod_with(json!({"securityContext": {"procMount": "Unmasked"}})), UNSUPPORTED, "procMount"),
            (pod(json!({"resourceClaims": [{"name": "gpu"}]})), UNSUPPORTED, "resource claims"),
            (pod(json!({"os": {"name": "windows"}})), "PodOSNotSupported", "OS field"),
            (
                pod(json!({"securityContext": {"appArmorProfile": {"type": "Localhost"}}})),
                "AppArmor",
                "Cannot enforce AppArmor",
            ),
            (
                pod(json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}})),
                "SysctlForbidden",
                r#"forbidden sysctl: "kernel.msgmax" not allowlisted"#,
            ),
        ];
        for (pod, reason, part) in cases {
            let refusal = unsupported(&pod).unwrap_or_else(|| panic!("{part} is admitted"));
            assert!(refusal.0 == reason && refusal.1.contains(part), "{refusal:?}");
        }
    }

    #[test]
    fn a_node_in_a_user_namespace_refuses_what_needs_other_ids() {
        let node = UserNamespace::parse("0 100000 65536", "0 100000 65536").unwrap();
        let refusal = |pod: Pod| beyond_user_namespace(&pod, &node).unwrap_or_default();
        assert_eq!(refusal(pod(json!({"securityContext": {"runAsUser": 65_532, "fsGroup": 2000}}))), "");
        assert!(refusal(pod(json!({"hostUsers": false}))).starts_with("hostUsers: false is not possible"));
        assert!(refusal(pod(json!({"securityContext": {"fsGroup": 70_000}}))).starts_with("group 70000"));
        assert!(
            refusal(pod_with(json!({"securityContext": {"runAsUser": 70_000}}))).starts_with("user 70000")
        );
    }

    #[test]
    fn what_asks_for_nothing_is_admitted() {
        let context = json!({"seLinuxOptions": {}, "appArmorProfile": {"type": "Unconfined"}});
        let unused = pod(
            json!({"securityContext": context, "volumes": [{"name": "v", "flexVolume": {"driver": "d"}}]}),
        );
        assert_eq!([unsupported(&unused), unsupported(&mounting(json!({"emptyDir": {}})))], [None, None]);
        let typed = pod(json!({"securityContext": {"seLinuxOptions": {"type": "container_t"}}}));
        assert_eq!(unsupported(&typed).is_some(), selinux_is_enforcing());
        assert!(
            confines(&parse(json!({"level": "s0"})))
                && !confines(&parse(json!({"type": "spc_t", "level": "s0"})))
        );
        let confined = pod(json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}}));
        assert_eq!(unsupported(&confined).is_none(), AppArmor::is_enabled());
    }
}
