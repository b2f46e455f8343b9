//! What a pod can ask for and this kubelet cannot give. Such a pod is refused by name, and never runs without it.

use std::path::Path;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements, SELinuxOptions};
use kube::ResourceExt;

use super::{pod_spec, sandbox};
use crate::volumes::{VolumeSource, used_volumes};

/// A reason and a message for the pod's status.
type Refusal = (&'static str, String);

const UNSUPPORTED: &str = "UnsupportedFeature";
/// Followed by a container's name. It is older than the field `appArmorProfile`.
const APPARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

static HOST_HAS_SELINUX: LazyLock<bool> = LazyLock::new(|| Path::new("/sys/fs/selinux/enforce").exists());

/// The reason and the message with which a new pod is refused, if it is. What is behind a claim is checked when its
/// volume is set up.
pub fn unsupported(pod: &Pod) -> Option<(&'static str, String)> {
    let spec = pod_spec(pod);
    if spec.os.as_ref().is_some_and(|os| os.name != "linux") {
        return Some((
            "PodOSNotSupported",
            "Failed to admit pod as the OS field doesn't match node OS".to_owned(),
        ));
    }
    if let Err(message) = sandbox::sysctls(spec) {
        return Some(("SysctlForbidden", message));
    }
    let features = [
        (spec.host_users == Some(false), "user namespaces (hostUsers: false)"),
        (is_set(spec.resource_claims.as_ref()), "resource claims"),
        (has_huge_pages(spec.resources.as_ref()), "huge pages"),
    ];
    let mut containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    first_of("the pod", &features).or_else(|| containers.find_map(|one| container(pod, one))).or_else(|| {
        used_volumes(pod).find_map(|volume| {
            Some((UNSUPPORTED, format!("volume {:?}: {}", volume.name, VolumeSource::of(volume).err()?)))
        })
    })
}

/// The same for one container, with what it inherits from its pod.
pub(super) fn container(pod: &Pod, container: &Container) -> Option<Refusal> {
    let (own, shared) = (container.security_context.as_ref(), pod_spec(pod).security_context.as_ref());
    let annotation = pod.annotations().get(&format!("{APPARMOR_ANNOTATION}{}", container.name));
    let apparmor = (own.and_then(|own| Some(&own.app_armor_profile.as_ref()?.type_)).or(annotation))
        .or_else(|| Some(&shared?.app_armor_profile.as_ref()?.type_));
    if let Some(profile) =
        apparmor.filter(|profile| !matches!(profile.as_str(), "" | "Unconfined" | "unconfined"))
    {
        let message = format!(
            "Cannot enforce AppArmor: container {:?} asks for {profile}, and litek8s supports only Unconfined",
            container.name
        );
        return Some(("AppArmor", message));
    }
    let selinux =
        own.and_then(|own| own.se_linux_options.as_ref()).or_else(|| shared?.se_linux_options.as_ref());
    let mut mounts = container.volume_mounts.iter().flatten();
    let mut rules = container.restart_policy_rules.iter().flatten();
    let features = [
        (rules.any(|rule| rule.action != "Restart"), "a restart rule with another action than Restart"),
        (
            selinux.is_some_and(|options| needs_selinux(options, *HOST_HAS_SELINUX)),
            "SELinux (seLinuxOptions)",
        ),
        // Without a user namespace, the container's root could write the host's /proc/sys.
        (own.is_some_and(|own| own.proc_mount.as_deref() == Some("Unmasked")), "procMount: Unmasked"),
        (is_set(container.resources.as_ref().and_then(|all| all.claims.as_ref())), "resource claims"),
        (has_huge_pages(container.resources.as_ref()), "huge pages"),
        (mounts.any(|mount| is_set(mount.bind_mount_options.as_ref())), "bindMountOptions"),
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

fn has_huge_pages(resources: Option<&ResourceRequirements>) -> bool {
    let mut amounts = resources.into_iter().flat_map(|all| [&all.limits, &all.requests]).flatten().flatten();
    amounts
        .any(|(name, amount)| name.starts_with("hugepages-") && litek8s_podspec::quantity::units(amount) > 0)
}

/// A `level` alone lets a pod share files with others of that level. On a host without SELinux it can anyway, and
/// upstream's conformance tests give one to their `emptyDir` pods.
fn needs_selinux(options: &SELinuxOptions, host_has_selinux: bool) -> bool {
    let given = |field: &Option<String>| field.as_ref().is_some_and(|value| !value.is_empty());
    given(&options.user)
        || given(&options.role)
        || given(&options.type_)
        || (host_has_selinux && given(&options.level))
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
            (mounting(json!({"emptyDir": {"medium": "HugePages"}})), UNSUPPORTED, "HugePages"),
            (mounting(json!({"projected": bundle})), UNSUPPORTED, "clusterTrustBundle"),
            (pod(json!({"hostUsers": false})), UNSUPPORTED, "user namespaces"),
            (pod_with(json!({"securityContext": {"procMount": "Unmasked"}})), UNSUPPORTED, "procMount"),
            (pod(json!({"resourceClaims": [{"name": "gpu"}]})), UNSUPPORTED, "resource claims"),
            (pod(json!({"os": {"name": "windows"}})), "PodOSNotSupported", "OS field"),
            (pod(json!({"securityContext": {"seLinuxOptions": {"type": "t"}}})), UNSUPPORTED, "SELinux"),
            (
                pod(json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}})),
                "AppArmor",
                "RuntimeDefault",
            ),
            (pod_with(json!({"resources": {"limits": {"hugepages-2Mi": "4Mi"}}})), UNSUPPORTED, "huge pages"),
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
    fn what_asks_for_nothing_is_admitted() {
        let context = json!({"seLinuxOptions": {}, "appArmorProfile": {"type": "Unconfined"}});
        let unused = pod(
            json!({"securityContext": context, "volumes": [{"name": "v", "flexVolume": {"driver": "d"}}]}),
        );
        assert_eq!([unsupported(&unused), unsupported(&mounting(json!({"emptyDir": {}})))], [None, None]);
        let level = parse(json!({"level": "s0"}));
        assert!(!needs_selinux(&level, false) && needs_selinux(&level, true));
    }
}
