//! Checks of the rights that a pod and its containers ask for: security contexts, profiles, sysctls and host namespaces.

use super::volume::relative_path;
use super::{Checks, container};
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[
    ("security-context", security_context),
    ("seccomp-profile", seccomp_profile),
    ("apparmor-profile", apparmor_profile),
    ("host-namespaces", host_namespaces),
    ("sysctl-name", sysctl_name),
];

const MAX_SYSCTL: usize = 253;
/// `PATH_MAX` without the final NUL.
const MAX_PROFILE: usize = 4095;

fn security_context(context: Field) {
    if *context.get("allowPrivilegeEscalation").value() != false {
        return;
    }
    if context.get("privileged").is_true() {
        context.invalid("cannot set `allowPrivilegeEscalation` to false and `privileged` to true");
    }
    if context.get("capabilities.add").list().iter().any(|capability| capability == "CAP_SYS_ADMIN") {
        context
            .invalid("cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN");
    }
}

fn seccomp_profile(profile: Field) {
    profile_type(profile, "seccompProfile", "seccomp");
    relative_path(profile.get("localhostProfile"));
}

fn apparmor_profile(profile: Field) {
    profile_type(profile, "appArmorProfile", "AppArmor");
    let name = profile.get("localhostProfile");
    name.max_bytes(MAX_PROFILE);
    if name.str().trim() != name.str() {
        name.invalid("must not be padded with whitespace");
    } else if *name.value() == "" {
        name.required("must be set when AppArmor type is Localhost");
    }
}

/// A profile has a type, and a name if and only if it is one of the node's.
fn profile_type(profile: Field, field: &str, noun: &str) {
    let (kind, name) = (profile.get("type"), profile.get("localhostProfile"));
    match (kind.str(), name.is_set()) {
        ("", _) => kind.required(format!("type is required when {field} is set")),
        ("Localhost", false) => name.required(format!("must be set when {noun} type is Localhost")),
        ("RuntimeDefault" | "Unconfined", true) => {
            name.invalid(format!("can only be set when {noun} type is Localhost"))
        }
        _ => {}
    }
}

/// What a pod shares with the host, it can neither configure nor combine with a user namespace of its own.
fn host_namespaces(spec: Field) {
    let [network, pid, ipc] = ["hostNetwork", "hostPID", "hostIPC"].map(|field| spec.get(field).is_true());
    if pid && spec.get("shareProcessNamespace").is_true() {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        spec.get("securityContext.shareProcessNamespace").invalid_as(true, detail);
    }
    for sysctl in spec.get("securityContext.sysctls").items() {
        let name = sysctl.get("name");
        let dotted = name.str().replace('/', ".");
        if network && dotted.starts_with("net.") {
            name.invalid("may not be specified when 'hostNetwork' is true");
        } else if ipc && is_ipc_sysctl(&dotted) {
            name.invalid("may not be specified when 'hostIPC' is true");
        }
    }
    let own_users = *spec.get("hostUsers").value() == false;
    for (shared, field) in [(network, "hostNetwork"), (pid, "HostPID"), (ipc, "HostIPC")] {
        if shared && own_users {
            spec.get(field).forbidden("when `hostUsers` is false");
        }
    }
    container::each(spec, |container| {
        let proc_mount = container.get("securityContext.procMount");
        if own_users {
            container.get("volumeDevices").forbid("when `hostUsers` is false");
        } else if proc_mount.str() == "Unmasked" {
            proc_mount.invalid("`hostUsers` must be false to use `Unmasked`");
        }
    });
}

fn is_ipc_sysctl(name: &str) -> bool {
    const KERNEL: [&str; 10] =
        ["sem", "shm", "shmall", "shmmax", "shmmni", "shm_rmid_forced", "msg", "msgmax", "msgmnb", "msgmni"];
    name.starts_with("fs.mqueue.") || name.strip_prefix("kernel.").is_some_and(|name| KERNEL.contains(&name))
}

/// The name of a sysctl becomes a path below /proc/sys.
fn sysctl_name(name: Field) {
    let is_segment = |segment: &str| {
        let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        segment.starts_with(alphanumeric)
            && segment.ends_with(alphanumeric)
            && segment.chars().all(|c| alphanumeric(c) || matches!(c, '-' | '_'))
    };
    if !name.is_empty() && (name.str().len() > MAX_SYSCTL || !name.str().split(['.', '/']).all(is_segment)) {
        name.invalid(format!(
            "must have at most {MAX_SYSCTL} characters and match regex \
             ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
        ));
    }
}
