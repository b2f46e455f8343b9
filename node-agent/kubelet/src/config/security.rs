//! The privileges of a container, from its own and its pod's security context.

use std::path::Path;

use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod, SeccompProfile};
use kube::ResourceExt;
use litek8s_runtime::{AppArmor, Capabilities, ContainerSpec, Seccomp};
use litek8s_volume::sub_path;

use super::pod_spec;

/// Followed by a container's name. It is older than the field `appArmorProfile`.
const APPARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// A spec that has only its privileges set. `profiles` is the directory of `Localhost` seccomp profiles.
pub(super) fn privileges(pod: &Pod, container: &Container, profiles: &Path) -> Result<ContainerSpec, String> {
    let own = container.security_context.clone().unwrap_or_default();
    let shared = pod_spec(pod).security_context.as_ref().and_then(|shared| shared.seccomp_profile.as_ref());
    let capabilities = own.capabilities.unwrap_or_default();
    Ok(ContainerSpec {
        read_only_root: own.read_only_root_filesystem == Some(true),
        privileged: own.privileged == Some(true),
        capabilities: Capabilities {
            add: capabilities.add.unwrap_or_default(),
            drop: capabilities.drop.unwrap_or_default(),
        },
        no_new_privileges: own.allow_privilege_escalation == Some(false),
        seccomp: own
            .seccomp_profile
            .as_ref()
            .or(shared)
            .map_or(Ok(Seccomp::Unconfined), |one| seccomp(one, profiles))?,
        ..ContainerSpec::default()
    })
}

pub(super) fn unmasks_proc(container: &Container) -> bool {
    container.security_context.as_ref().is_some_and(|own| own.proc_mount.as_deref() == Some("Unmasked"))
}

fn seccomp(profile: &SeccompProfile, profiles: &Path) -> Result<Seccomp, String> {
    match (profile.type_.as_str(), profile.localhost_profile.as_deref()) {
        ("Unconfined", _) => Ok(Seccomp::Unconfined),
        ("RuntimeDefault", _) => Ok(Seccomp::RuntimeDefault),
        ("Localhost", None | Some("")) => {
            Err("localhostProfile must be set if seccompProfile type is Localhost.".into())
        }
        ("Localhost", Some(name)) => {
            sub_path::validate(name).map_err(|error| format!("localhostProfile: {error}"))?;
            Ok(Seccomp::Localhost(profiles.join(name)))
        }
        (other, _) => Err(format!("the seccompProfile type {other:?} is not supported")),
    }
}

/// The profile of the container's field, else of its annotation, else of the pod's field.
pub(super) fn apparmor(pod: &Pod, container: &Container) -> Result<AppArmor, String> {
    fn field(profile: &AppArmorProfile) -> (&str, &str) {
        (&profile.type_, profile.localhost_profile.as_deref().unwrap_or_default())
    }
    let own = container.security_context.as_ref().and_then(|own| own.app_armor_profile.as_ref());
    let shared = pod_spec(pod).security_context.as_ref().and_then(|shared| shared.app_armor_profile.as_ref());
    let annotation = pod.annotations().get(&format!("{APPARMOR_ANNOTATION}{}", container.name));
    let annotation = annotation
        .filter(|text| !text.is_empty())
        .map(|text| text.split_once('/').unwrap_or((text.as_str(), "")));
    match own.map(field).or(annotation).or(shared.map(field)) {
        None => Ok(AppArmor::IfAvailable),
        Some(("Unconfined" | "unconfined", _)) => Ok(AppArmor::Unconfined),
        Some(("RuntimeDefault", _) | ("runtime", "default")) => Ok(AppArmor::RuntimeDefault),
        Some(("Localhost" | "localhost", name)) if !name.trim().is_empty() => {
            Ok(AppArmor::Localhost(name.to_owned()))
        }
        Some((kind, name)) => Err(format!(
            "container {:?} has an invalid profile: type {kind:?}, name {name:?}",
            container.name
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{first, pod};

    fn of(own: Value) -> Result<ContainerSpec, String> {
        let shared = json!({"seccompProfile": {"type": "RuntimeDefault"}});
        let pod =
            pod(json!({"securityContext": shared, "containers": [{"name": "c", "securityContext": own}]}));
        privileges(&pod, first(&pod), Path::new("/state/seccomp"))
    }

    #[test]
    fn the_nearest_apparmor_profile_counts() {
        let context = |kind: &str| json!({"appArmorProfile": {"type": kind}});
        let containers =
            json!([{"name": "a", "securityContext": context("Unconfined")}, {"name": "b"}, {"name": "c"}]);
        let mut pod = pod(json!({"securityContext": context("RuntimeDefault"), "containers": containers}));
        for name in ["a", "b"] {
            pod.annotations_mut()
                .insert(format!("{APPARMOR_ANNOTATION}{name}"), "localhost//bin/x".to_owned());
        }
        let profiles: Vec<_> =
            pod_spec(&pod).containers.iter().map(|one| apparmor(&pod, one).unwrap()).collect();
        assert_eq!(
            profiles,
            [AppArmor::Unconfined, AppArmor::Localhost("/bin/x".to_owned()), AppArmor::RuntimeDefault]
        );
    }

    #[test]
    fn a_restricted_container_gets_what_it_asks_for() {
        let capabilities = json!({"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]});
        let own = json!({"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": capabilities});
        let expected = ContainerSpec {
            read_only_root: true,
            no_new_privileges: true,
            capabilities: Capabilities { add: vec!["NET_BIND_SERVICE".into()], drop: vec!["ALL".into()] },
            seccomp: Seccomp::RuntimeDefault,
            ..ContainerSpec::default()
        };
        assert_eq!(of(own).unwrap(), expected);
    }

    #[test]
    fn a_localhost_profile_is_in_the_directory_for_them() {
        let profile = |name| of(json!({"seccompProfile": {"type": "Localhost", "localhostProfile": name}}));
        assert_eq!(
            profile("a/b.json").unwrap().seccomp,
            Seccomp::Localhost("/state/seccomp/a/b.json".into())
        );
        assert!(["../node.key", "/etc/shadow", ""].into_iter().all(|name| profile(name).is_err()));
    }
}
