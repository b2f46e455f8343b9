//! A container's `config.json`, after the OCI runtime specification. `config` is pure; `host` gathers what it needs.

mod capabilities;
mod cdi;
mod devices;
mod features;
mod host;
mod mount_table;
mod mounts;
mod seccomp;
mod user_namespace;

use std::path::PathBuf;

use serde_json::{Value, json};

pub(crate) use features::Features;
pub(crate) use host::Host;
pub(crate) use user_namespace::UserNamespace;

use crate::error::{Result, RuntimeError};
use crate::protocol::ParentInfo;
use crate::{ContainerConfig, ContainerSpec, Mount, Propagation, Seccomp};

/// Files that reveal the host's memory, keys, timing or hardware.
const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
/// Files that change the host.
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The PID namespace of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PidNamespace {
    Own,
    Host,
    /// That of this process.
    Of(i32),
}

/// Where a container runs. It inherits the network, UTS and IPC namespaces from its supervisor.
#[derive(Debug)]
pub(crate) struct Placement {
    pub(crate) parent: ParentInfo,
    pub(crate) cgroup: String,
    pub(crate) cgroup_v2: bool,
    pub(crate) pid_namespace: PidNamespace,
    pub(crate) user_namespace: Option<UserNamespace>,
    /// The directory that becomes `/dev/shm`.
    pub(crate) shm: PathBuf,
}

/// The configuration. It has no limits: they are in the cgroup before the OCI runtime starts.
pub(crate) fn config(
    container: &ContainerConfig,
    anonymous_volumes: &[Mount],
    placement: &Placement,
    host: &Host,
) -> Result<Value> {
    let spec = &container.spec;
    check(spec)?;
    let capabilities = capabilities::resolve(spec, placement.parent.capabilities);
    let mut linux = json!({
        "namespaces": namespaces(spec, placement),
        "cgroupsPath": placement.cgroup,
        "resources": {"devices": devices::rules(&host.devices, spec.privileged)},
        "devices": host.devices,
    });
    if let Some(namespace) = &placement.user_namespace {
        namespace.configure(spec, &mut linux)?;
    } else if container.unmasked_proc {
        // The container's root could write the host's /proc/sys.
        return Err(RuntimeError::Invalid("procMount: Unmasked needs hostUsers: false".to_owned()));
    }
    if !spec.privileged && !container.unmasked_proc {
        linux["maskedPaths"] =
            MASKED.into_iter().chain(host.thermal_throttles.iter().map(String::as_str)).collect();
        linux["readonlyPaths"] = json!(READ_ONLY);
    }
    if !spec.privileged {
        match &spec.seccomp {
            Seccomp::Unconfined => {}
            Seccomp::RuntimeDefault => {
                linux["seccomp"] = seccomp::default_profile(&capabilities, host.features)
            }
            Seccomp::Localhost(_) => linux["seccomp"] = host.seccomp_profile.clone(),
        }
    }
    let wants = |propagation| spec.mounts.iter().any(|mount| mount.propagation == propagation);
    if wants(Propagation::Bidirectional) {
        linux["rootfsPropagation"] = json!("rshared");
    } else if wants(Propagation::HostToContainer) {
        linux["rootfsPropagation"] = json!("rslave");
    }
    let capabilities: Vec<String> = capabilities.iter().map(|name| format!("CAP_{name}")).collect();
    let idmap = placement.user_namespace.is_some();
    let mut config = json!({
        // crun 1.8 refuses later versions.
        "ociVersion": "1.0.2",
        "root": {"path": "rootfs", "readonly": spec.read_only_root},
        "process": {
            "terminal": spec.tty,
            "user": {"uid": spec.user.uid, "gid": spec.user.gid, "additionalGids": spec.user.additional_gids},
            "args": spec.args,
            "env": spec.env,
            "cwd": format!("/{}", spec.cwd.trim_start_matches('/')),
            "capabilities": {"bounding": capabilities, "effective": capabilities, "permitted": capabilities},
            "noNewPrivileges": spec.no_new_privileges,
            "oomScoreAdj": oom_score_adj(spec.oom_score_adj, placement.parent.min_oom_score_adj),
        },
        "mounts": mounts::all(container, anonymous_volumes, &placement.shm, idmap, host)?,
        "linux": linux,
    });
    if let Some(profile) = &host.apparmor_profile {
        config["process"]["apparmorProfile"] = json!(profile);
    }
    host.cdi.iter().try_for_each(|edits| edits.apply(&mut config))?;
    Ok(config)
}

/// The score nearest to `wanted` that a child of a process with the score `inherited` can get.
fn oom_score_adj(wanted: i32, inherited: i32) -> i32 {
    match wanted.max(inherited).min(1000) {
        // crun 1.8 takes 0 for "unchanged", which would shield the container like its supervisor.
        0 if inherited < 0 => 1,
        score => score,
    }
}

/// The process of `config`, changed to run `command`.
pub(crate) fn exec_process(mut config: Value, command: &[String], tty: bool) -> Result<Value> {
    check_command(command)?;
    let process = config.get_mut("process").filter(|process| process.is_object());
    let mut process =
        process.ok_or_else(|| RuntimeError::Failed("config.json has no process".to_owned()))?.take();
    process["args"] = json!(command);
    process["terminal"] = json!(tty);
    if let Some(env) = process["env"].as_array_mut()
        && tty
        && !env.iter().filter_map(Value::as_str).any(|entry| entry.starts_with("TERM="))
    {
        env.push(json!("TERM=xterm"));
    }
    Ok(process)
}

fn check_command(command: &[String]) -> Result<()> {
    if command.first().is_none_or(String::is_empty) {
        Err(RuntimeError::Invalid("no command specified".to_owned()))
    } else if command.iter().any(|word| word.contains('\0')) {
        Err(RuntimeError::Invalid("the command contains a null byte".to_owned()))
    } else {
        Ok(())
    }
}

/// Refuses what crun would cut short silently, and what runc would quote in its error although it may be a secret.
fn check(spec: &ContainerSpec) -> Result<()> {
    check_command(&spec.args)?;
    for entry in &spec.env {
        let name = entry.split_once('=').map_or("", |(name, _)| name);
        if name.is_empty() || entry.contains('\0') {
            return Err(RuntimeError::Invalid(format!(
                "environment variable {name:?} has no name or contains a null byte"
            )));
        }
    }
    Ok(())
}

fn namespaces(spec: &ContainerSpec, placement: &Placement) -> Vec<Value> {
    let mut namespaces = vec![json!({"type": "mount"})];
    namespaces.extend(placement.user_namespace.iter().map(|user| json!({"type": "user", "path": user.path})));
    match placement.pid_namespace {
        PidNamespace::Own => namespaces.push(json!({"type": "pid"})),
        PidNamespace::Of(pid) => {
            namespaces.push(json!({"type": "pid", "path": format!("/proc/{pid}/ns/pid")}))
        }
        PidNamespace::Host => {}
    }
    if placement.cgroup_v2 && !spec.privileged {
        namespaces.push(json!({"type": "cgroup"}));
    }
    namespaces
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configure(spec: ContainerSpec) -> Result<Value> {
        let parent = ParentInfo {
            cgroup: "/r".to_owned(),
            mount_namespace: 1,
            capabilities: u64::MAX,
            min_oom_score_adj: 0,
        };
        let placement = Placement {
            parent,
            cgroup: "/r/c".to_owned(),
            cgroup_v2: true,
            pid_namespace: PidNamespace::Own,
            user_namespace: None,
            shm: "/s".into(),
        };
        config(
            &ContainerSpec { args: vec!["sh".to_owned()], ..spec }.into(),
            &[],
            &placement,
            &Host::default(),
        )
    }

    #[test]
    fn the_oom_score_is_clamped_to_what_the_parent_can_give() {
        let config = configure(ContainerSpec { oom_score_adj: -997, ..Default::default() }).unwrap();
        assert_eq!(config["process"]["oomScoreAdj"], 0);
        assert_eq!([-997, 0, 1000].map(|wanted| oom_score_adj(wanted, -999)), [-997, 1, 1000]);
    }

    #[test]
    fn a_refused_variable_keeps_its_value_secret() {
        let error = configure(ContainerSpec { env: vec!["KEY=hunter\0".to_owned()], ..Default::default() })
            .unwrap_err();
        assert_eq!(error.to_string(), "environment variable \"KEY\" has no name or contains a null byte");
    }
}
