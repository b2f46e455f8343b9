//! Checks of the fields that only Linux or only Windows has.

use super::{Checks, container};
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[
    ("os", os),
    ("host-process", host_process),
    ("windows-user", user_name),
    ("credential-spec", credential_spec),
];

const LINUX_OF_POD: &[&str] = &[
    "hostIPC",
    "hostPID",
    "hostUsers",
    "securityContext.appArmorProfile",
    "securityContext.fsGroup",
    "securityContext.fsGroupChangePolicy",
    "securityContext.runAsGroup",
    "securityContext.runAsUser",
    "securityContext.seLinuxChangePolicy",
    "securityContext.seLinuxOptions",
    "securityContext.seccompProfile",
    "securityContext.supplementalGroups",
    "securityContext.supplementalGroupsPolicy",
    "securityContext.sysctls",
    "shareProcessNamespace",
];

const LINUX_OF_CONTAINER: &[&str] = &[
    "securityContext.allowPrivilegeEscalation",
    "securityContext.appArmorProfile",
    "securityContext.capabilities",
    "securityContext.privileged",
    "securityContext.procMount",
    "securityContext.readOnlyRootFilesystem",
    "securityContext.runAsGroup",
    "securityContext.runAsUser",
    "securityContext.seLinuxOptions",
    "securityContext.seccompProfile",
];

const WINDOWS: &[&str] = &["securityContext.windowsOptions"];
const HOST_PROCESS: &str = "securityContext.windowsOptions.hostProcess";

/// A pod that names its operating system has no fields of the other.
fn os(spec: Field) {
    let name = spec.get("os.name");
    let (of_pod, of_container, detail) = match name.str() {
        "linux" => (WINDOWS, WINDOWS, "windows options cannot be set for a linux pod"),
        "windows" => (LINUX_OF_POD, LINUX_OF_CONTAINER, "cannot be set for a windows pod"),
        "" => return name.required("cannot be empty"),
        _ => return spec.get("os").with(name.value()).not_supported(&["linux", "windows"]),
    };
    of_pod.iter().for_each(|field| spec.get(field).forbid(detail));
    container::each(spec, |container| {
        of_container.iter().for_each(|field| container.get(field).forbid(detail))
    });
}

/// All containers of a pod are processes of a Windows host, in its network, or none is.
fn host_process(spec: Field) {
    let of_pod = spec.get(HOST_PROCESS).value().as_bool();
    let (mut any, mut all) = (false, true);
    container::each(spec, |container| {
        let own = container.get(HOST_PROCESS);
        if let Some(of_pod) = of_pod.filter(|of_pod| *own.value() == !of_pod) {
            own.invalid(format!(
                "pod hostProcess value must be identical if both are specified, was {of_pod}"
            ));
        }
        let is_on_host = own.value().as_bool().or(of_pod) == Some(true);
        any |= is_on_host;
        all &= is_on_host;
    });
    if any && !all {
        spec.invalid_as(
            "",
            "If pod contains any hostProcess containers then all containers must be HostProcess containers",
        );
    }
    if any && !spec.get("hostNetwork").is_true() {
        spec.get("hostNetwork")
            .invalid_as(false, "hostNetwork must be true if pod contains any hostProcess containers");
    }
}

fn credential_spec(spec: Field) {
    if spec.is_empty() {
        spec.invalid("gmsaCredentialSpec cannot be an empty string");
    } else if spec.str().len() > 64 * 1024 {
        spec.invalid("gmsaCredentialSpec size must be under 64 KiB");
    }
}

/// `USER` or `DOMAIN\USER`.
fn user_name(name: Field) {
    let text = name.str();
    let (domain, user) = text.split_once('\\').map_or((None, text), |(domain, user)| (Some(domain), user));
    let detail = if text.is_empty() {
        " cannot be an empty string"
    } else if text.contains(|c: char| c.is_ascii_control()) {
        " cannot contain control characters"
    } else if user.contains('\\') {
        " cannot contain more than one backslash"
    } else if domain.is_some_and(|domain| domain.len() >= 256) {
        "'s Domain length must be under 256 characters"
    } else if domain.is_some_and(|domain| !is_windows_domain(domain)) {
        "'s Domain doesn't match the NetBios nor the DNS format"
    } else if user.is_empty() {
        "'s User cannot be empty"
    } else if user.len() > 104 {
        "'s User length must not be longer than 104 characters"
    } else if user.chars().all(|c| matches!(c, '.' | ' ')) {
        "'s User cannot contain only periods or spaces"
    } else if user.contains(|c| r#""/\:;|=,+*?<>@[]"#.contains(c)) {
        r#"'s User cannot contain the following characters: "/\:;|=,+*?<>@[]"#
    } else {
        return;
    };
    name.invalid(format!("runAsUserName{detail}"));
}

fn is_windows_domain(domain: &str) -> bool {
    let is_netbios = (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(|c| r#"\/:*?"<>|"#.contains(c));
    is_netbios || domain.to_ascii_lowercase().split('.').all(crate::validate::is_dns_label)
}
