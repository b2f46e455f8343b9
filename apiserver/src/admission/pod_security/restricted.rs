//! The `restricted` level of the Pod Security Standards: current best practice for hardening pods.

use std::collections::BTreeSet;

use super::baseline;
use super::pod::{Pod, SecurityContext};
use super::violation::{Offenders, Violation, named, uses};

/// The volume types that give no access to the node's filesystem.
const VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// The violations of version 1.`minor` that the baseline level does not cover, in upstream's order.
pub(super) fn check(pod: &Pod, minor: u32) -> Vec<Violation> {
    let on_linux_since = |since: u32| minor >= since && (minor < 25 || pod.spec.os.name != "windows");
    let found = [
        Offenders::lacking(pod, |own| own.allow_privilege_escalation == Some(false))
            .violation(
                "allowPrivilegeEscalation != false",
                "must set securityContext.allowPrivilegeEscalation=false",
            )
            .filter(|_| on_linux_since(8)),
        capabilities(pod).filter(|_| on_linux_since(22)),
        baseline::proc_mount(pod).filter(|_| minor >= 35),
        volumes(pod),
        run_as_non_root(pod).filter(|_| !pod.has_user_namespace(minor)),
        Offenders::in_contexts(pod, |own| own.run_as_user.filter(|user| *user == 0))
            .violation("runAsUser=0", "must not set runAsUser=0")
            .filter(|_| minor >= 23 && !pod.has_user_namespace(minor)),
        seccomp(pod).filter(|_| on_linux_since(19)),
    ];
    found.into_iter().flatten().collect()
}

fn capabilities(pod: &Pod) -> Option<Violation> {
    let reason = "unrestricted capabilities";
    let kept = Offenders::lacking(pod, |own| own.capabilities.drop.iter().any(|name| name == "ALL"))
        .violation(reason, r#"must set securityContext.capabilities.drop=["ALL"]"#);
    let added = baseline::added_capabilities(pod, &["NET_BIND_SERVICE"]);
    let details: Vec<_> = kept.into_iter().chain(added).map(|violation| violation.detail).collect();
    (!details.is_empty()).then(|| Violation { reason, detail: details.join("; ") })
}

fn volumes(pod: &Pod) -> Option<Violation> {
    let found = pod.spec.volumes.iter().filter_map(|volume| {
        Some((&volume.name, volume.sources.keys().find(|kind| !VOLUMES.contains(&kind.as_str()))?))
    });
    let (names, kinds): (Vec<&String>, BTreeSet<&String>) = found.unzip();
    let detail = format!(
        "{} {} {}",
        named("volume", &names),
        uses(names.len()),
        named("restricted volume type", kinds)
    );
    (!names.is_empty()).then_some(Violation { reason: "restricted volume types", detail })
}

fn run_as_non_root(pod: &Pod) -> Option<Violation> {
    let reason = "runAsNonRoot != true";
    Offenders::in_contexts(pod, |own| own.run_as_non_root.filter(|non_root| !non_root))
        .violation(reason, "must not set securityContext.runAsNonRoot=false")
        .or_else(|| unset(pod, reason, "runAsNonRoot=true", |own| own.run_as_non_root.is_some()))
}

fn seccomp(pod: &Pod) -> Option<Violation> {
    let setting = r#"seccompProfile.type to "RuntimeDefault" or "Localhost""#;
    baseline::seccomp(pod)
        .or_else(|| unset(pod, "seccompProfile", setting, |own| own.seccomp_profile.is_some()))
}

/// For a setting that each container must have, or inherit from its pod.
fn unset(
    pod: &Pod,
    reason: &'static str,
    setting: &str,
    is_set: fn(&SecurityContext) -> bool,
) -> Option<Violation> {
    let found = Offenders::lacking(pod, |own| is_set(own) || is_set(&pod.spec.security_context));
    found
        .any()
        .then(|| Violation { reason, detail: format!("pod or {found} must set securityContext.{setting}") })
}
