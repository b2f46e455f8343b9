//! The `baseline` level of the Pod Security Standards: forbids known privilege escalations.

use std::collections::BTreeSet;

use super::pod::Pod;
use super::violation::{Offenders, Violation, named, plural, quoted, uses};

/// The capabilities that may be added: container runtimes grant them by default.
const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// The sysctls that cannot affect the node or other pods, by the minor version that allowed them.
const SYSCTLS: [(u32, &str); 14] = [
    (0, "kernel.shm_rmid_forced"),
    (0, "net.ipv4.ip_local_port_range"),
    (0, "net.ipv4.ip_unprivileged_port_start"),
    (0, "net.ipv4.ping_group_range"),
    (0, "net.ipv4.tcp_syncookies"),
    (27, "net.ipv4.ip_local_reserved_ports"),
    (29, "net.ipv4.tcp_fin_timeout"),
    (29, "net.ipv4.tcp_keepalive_intvl"),
    (29, "net.ipv4.tcp_keepalive_probes"),
    (29, "net.ipv4.tcp_keepalive_time"),
    (32, "net.ipv4.tcp_rmem"),
    (32, "net.ipv4.tcp_wmem"),
    (37, "net.ipv4.tcp_notsent_lowat"),
    (37, "net.ipv4.tcp_slow_start_after_idle"),
];
const SELINUX_TYPES: [(u32, &str); 5] = [
    (0, ""),
    (0, "container_t"),
    (0, "container_init_t"),
    (0, "container_kvm_t"),
    (31, "container_engine_t"),
];
const APPARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

fn allows(list: &[(u32, &str)], minor: u32, name: &str) -> bool {
    list.iter().any(|(since, allowed)| *since <= minor && *allowed == name)
}

/// The violations of version 1.`minor`, in upstream's order. `restricted` leaves out the checks that this level replaces.
pub(super) fn check(pod: &Pod, minor: u32, restricted: bool) -> Vec<Violation> {
    let replaced_since = |since: u32| restricted && minor >= since;
    let found = [
        app_armor(pod),
        added_capabilities(pod, &CAPABILITIES).filter(|_| !replaced_since(22)),
        host_namespaces(pod),
        host_paths(pod).filter(|_| !restricted),
        host_ports(pod),
        probe_hosts(pod).filter(|_| minor >= 34),
        Offenders::lacking(pod, |own| !own.privileged)
            .violation("privileged", "must not set securityContext.privileged=true"),
        proc_mount(pod).filter(|_| !replaced_since(35) && !pod.has_user_namespace(minor)),
        selinux(pod, minor),
        if minor < 19 { seccomp_annotations(pod) } else { seccomp(pod).filter(|_| !restricted) },
        sysctls(pod, minor),
        Offenders::in_contexts(pod, |own| own.windows_options.host_process.then_some(true))
            .violation("hostProcess", "must not set securityContext.windowsOptions.hostProcess=true"),
    ];
    found.into_iter().flatten().collect()
}

/// The forbidden ones, as `NAME="VALUE"`.
pub(super) fn app_armor_annotations(pod: &Pod) -> BTreeSet<String> {
    let confines =
        |profile: &str| matches!(profile, "" | "runtime/default") || profile.starts_with("localhost/");
    let found = pod
        .metadata
        .annotations
        .iter()
        .filter(|(name, profile)| name.starts_with(APPARMOR) && !confines(profile));
    found.map(|(name, profile)| format!("{name}={profile:?}")).collect()
}

fn app_armor(pod: &Pod) -> Option<Violation> {
    let fields = Offenders::in_contexts(pod, |own| own.app_armor_profile.as_ref()?.forbidden_type());
    let annotations = app_armor_annotations(pod);
    let who = match (fields.any(), annotations.len()) {
        (false, 0) => return None,
        (true, 0) => fields.to_string(),
        (false, count) => plural("annotation", count),
        (true, count) => format!("{fields} and {}", plural("annotation", count)),
    };
    let values: Vec<_> = fields.values.iter().chain(&annotations).collect();
    let reason = if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    Some(Violation {
        reason,
        detail: format!("{who} must not set AppArmor profile type to {}", quoted(values)),
    })
}

pub(super) fn added_capabilities(pod: &Pod, allowed: &[&str]) -> Option<Violation> {
    let found = Offenders::in_contexts(pod, |own| {
        own.capabilities.add.iter().filter(move |name| !allowed.contains(&name.as_str()))
    });
    let predicate = format!("must not include {} in securityContext.capabilities.add", quoted(&found.values));
    found.violation("non-default capabilities", &predicate)
}

fn host_namespaces(Pod { spec, .. }: &Pod) -> Option<Violation> {
    let fields = [
        (spec.host_network, "hostNetwork=true"),
        (spec.host_pid, "hostPID=true"),
        (spec.host_ipc, "hostIPC=true"),
    ];
    let used: Vec<_> = fields.into_iter().filter_map(|(is_set, text)| is_set.then_some(text)).collect();
    (!used.is_empty()).then(|| Violation { reason: "host namespaces", detail: used.join(", ") })
}

fn host_paths(pod: &Pod) -> Option<Violation> {
    let volumes = pod.spec.volumes.iter().filter(|volume| volume.sources.contains_key("hostPath"));
    let names: Vec<_> = volumes.map(|volume| &volume.name).collect();
    (!names.is_empty()).then(|| Violation { reason: "hostPath volumes", detail: named("volume", &names) })
}

fn host_ports(pod: &Pod) -> Option<Violation> {
    let found = Offenders::in_containers(pod, |one| {
        one.ports.iter().map(|port| port.host_port).filter(|port| *port != 0)
    });
    let ports: Vec<_> = found.values.iter().map(String::as_str).collect();
    let (verb, noun) = (uses(found.containers.len()), plural("hostPort", ports.len()));
    found.violation("hostPort", &format!("{verb} {noun} {}", ports.join(", ")))
}

/// The node would call these hosts from its own network.
fn probe_hosts(pod: &Pod) -> Option<Violation> {
    const REASON: &str = "probe or lifecycle host";
    let mut found = Offenders::in_containers(pod, |one| {
        let hooks = [&one.lifecycle.post_start, &one.lifecycle.pre_stop];
        let handlers =
            [&one.liveness_probe, &one.readiness_probe, &one.startup_probe].into_iter().chain(hooks);
        handlers
            .flat_map(|handler| [&handler.http_get.host, &handler.tcp_socket.host])
            .filter(|host| !host.is_empty())
    });
    found.containers.sort_unstable();
    found.violation(REASON, &format!("{} {}", uses(found.containers.len()), named(REASON, &found.values)))
}

pub(super) fn proc_mount(pod: &Pod) -> Option<Violation> {
    let found =
        Offenders::in_contexts(pod, |own| own.proc_mount.as_deref().filter(|kind| *kind != "Default"));
    found.violation(
        "procMount",
        &format!("must not set securityContext.procMount to {}", quoted(&found.values)),
    )
}

fn selinux(pod: &Pod, minor: u32) -> Option<Violation> {
    let is_forbidden = |kind: &str| !allows(&SELINUX_TYPES, minor, kind);
    let fields = Offenders::in_contexts(pod, |own| {
        let options = &own.se_linux_options;
        let set = [
            (is_forbidden(&options.r#type), "type"),
            (!options.user.is_empty(), "user"),
            (!options.role.is_empty(), "role"),
        ];
        set.into_iter().filter_map(|(is_set, field)| is_set.then_some(field))
    });
    let types = Offenders::in_contexts(pod, |own| {
        Some(&own.se_linux_options.r#type).filter(|kind| is_forbidden(kind))
    });
    let mut details = Vec::from_iter(types.any().then(|| named("type", &types.values)));
    let others = ["user", "role"].into_iter().filter(|field| fields.values.contains(*field));
    details.extend(others.map(|field| format!("{field} may not be set")));
    fields.violation(
        "seLinuxOptions",
        &format!("set forbidden securityContext.seLinuxOptions: {}", details.join("; ")),
    )
}

pub(super) fn seccomp(pod: &Pod) -> Option<Violation> {
    let found = Offenders::in_contexts(pod, |own| own.seccomp_profile.as_ref()?.forbidden_type());
    let predicate = format!("must not set securityContext.seccompProfile.type to {}", quoted(&found.values));
    found.violation("seccompProfile", &predicate)
}

fn seccomp_annotations(pod: &Pod) -> Option<Violation> {
    const DOMAIN: &str = "seccomp.security.alpha.kubernetes.io";
    let confines = |profile: &str| {
        matches!(profile, "runtime/default" | "docker/default") || profile.starts_with("localhost/")
    };
    let names = pod
        .containers()
        .map(|one| format!("container.{DOMAIN}/{}", one.name))
        .chain([format!("{DOMAIN}/pod")]);
    let set = names.filter_map(|name| pod.metadata.annotations.get_key_value(&name));
    let mut found: Vec<_> = set
        .filter(|(_, profile)| !confines(profile))
        .map(|(name, profile)| format!("{name}={profile:?}"))
        .collect();
    found.sort_unstable();
    let detail = format!("forbidden {} {}", plural("annotation", found.len()), found.join(", "));
    (!found.is_empty()).then_some(Violation { reason: "seccompProfile", detail })
}

fn sysctls(pod: &Pod, minor: u32) -> Option<Violation> {
    let names = pod.spec.security_context.sysctls.iter().map(|sysctl| sysctl.name.as_str());
    let found: Vec<_> = names.filter(|name| !allows(&SYSCTLS, minor, name)).collect();
    (!found.is_empty()).then(|| Violation { reason: "forbidden sysctls", detail: found.join(", ") })
}
