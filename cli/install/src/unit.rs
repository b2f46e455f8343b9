//! The texts of the units.

pub(crate) mod invocation;
pub(crate) mod syntax;

use std::path::Path;

use crate::flags::Flags;
use crate::machine::Machine;
use crate::service::{Role, Service};
use syntax::quote;

pub(crate) const DIRECTORY: &str = "/etc/systemd/system";
pub(crate) const PODS: &str = "litek8s-pods.service";
/// The template whose instances are named after the daemons' units.
pub(crate) const RETRY: &str = "litek8s-retry@.service";
/// A drop-in that keeps the pods' unit from starting until `/run` is emptied by the next boot.
pub(crate) const POSTPONEMENT: &str = "/run/systemd/system/litek8s-pods.service.d/until-next-boot.conf";
/// The first line of every unit that is written here.
pub(crate) const HEADER: &str =
    "# Written by `litek8s install`, which also changes the flags. For other settings use `systemctl edit`.";

pub(crate) fn path(unit: &str) -> String {
    format!("{DIRECTORY}/{unit}")
}

/// The directory of a unit's drop-ins.
pub(crate) fn drop_ins(unit: &str) -> String {
    format!("{DIRECTORY}/{unit}.d")
}

/// Whether upgrades and removals cover the machine's unit for a role. Releases up to 0.3.0 left a witness to its owner,
/// so a unit of that name which was written by hand stays theirs until `litek8s install witness` takes it over.
pub(crate) fn is_managed(machine: &Machine, role: Role) -> bool {
    let path = path(&role.unit());
    match role {
        Role::Server | Role::Agent => machine.exists(path),
        Role::Witness => machine.read(path).is_some_and(|text| text.starts_with(HEADER)),
    }
}

/// The unit of a daemon. Nothing in it makes a mount namespace: pods would not see their volumes.
pub(crate) fn daemon(service: &Service, binary: &str, flags: &Flags) -> String {
    // The agent has the kubelet's score, below the -997 of Guaranteed pods: it is what evicts them.
    let (description, oom_score) = match service.role {
        Role::Server => ("API server", -900),
        Role::Agent => ("node agent", -999),
        Role::Witness => ("witness", -900),
    };
    let pods = if service.runtime.is_some() { format!(" {PODS}") } else { String::new() };
    // At shutdown, the sessions of CSI volumes must outlast the pods' grace periods.
    let iscsi =
        if pods.is_empty() { "" } else { "After=iscsid.service open-iscsi.service iscsi-shutdown.service\n" };
    let arguments = flags.words().iter().fold(String::new(), |all, word| all + " \\\n    " + &quote(word));
    let (subcommand, environment) = (service.role.subcommand(), service.role.file(".env"));
    let mounts: String =
        service.data_dir.iter().chain(&service.state_dir).map(|path| requires_mount(path)).collect();
    format!(
        "{HEADER}
[Unit]
Description=litek8s {description}
Wants=network-online.target{pods}
After=basic.target network-online.target{pods}
{iscsi}{mounts}OnFailure=litek8s-retry@%N.service
# The default dependencies, except that the boot does not wait for a cluster that is away.
DefaultDependencies=no
Requires=sysinit.target
Conflicts=shutdown.target
Before=shutdown.target
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={binary} {subcommand}{arguments}
EnvironmentFile=-{environment}
Restart=always
RestartSec=3
# It is ready when it has reached its cluster, however long that takes.
TimeoutStartSec=infinity
# At shutdown the pods get their grace periods.
TimeoutStopSec=120
# Containers and the userspace tunnel go on while it is restarted.
KillMode=process
OOMPolicy=continue
OOMScoreAdjust={oom_score}
LimitNOFILE=1048576
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"
    )
}

/// The unit whose delegated cgroup holds all pods.
pub(crate) fn pods(binary: &str, state_dir: &Path) -> String {
    let (mount, state_dir) = (requires_mount(state_dir), quote(&state_dir.to_string_lossy()));
    format!(
        "{HEADER}
[Unit]
Description=litek8s pods
After=network-online.target
{mount}# Stopping this unit stops every pod, and an upgrade never needs it.
RefuseManualStop=yes

[Service]
Type=notify
ExecStart={binary} pod-supervisor --state-dir {state_dir}
Delegate=yes
KillMode=process
OOMPolicy=continue
LimitNOFILE=1048576
TasksMax=infinity
"
    )
}

/// The text of [`RETRY`]. `Restart=` does not cover a start that fails for a dependency, and `WantsMountsFor=` (systemd 256)
/// would not try the mount again.
pub(crate) fn retry() -> String {
    format!(
        "{HEADER}
[Unit]
Description=Start of %i after its disk was given up
PartOf=%i.service
StartLimitIntervalSec=0

[Service]
# A unit whose dependency failed is inactive. One that failed while it was stopped must stay so.
ExecCondition=/bin/sh -c 'systemctl is-active %i.service | grep -qx inactive'
ExecStart=systemctl start %i.service
Restart=on-failure
RestartSec=5
# A template gets a slice of its own by default, which would outlast `litek8s uninstall`.
Slice=system.slice
"
    )
}

/// The line that makes a unit wait for a directory's disk. The directive knows no escapes, so it names the nearest
/// ancestor that needs none.
fn requires_mount(directory: &Path) -> String {
    let mut ancestors = directory.ancestors().filter_map(Path::to_str);
    let path = ancestors.find(|path| !quote(path).contains(['\\', '$'])).unwrap_or("/");
    format!("RequiresMountsFor={}\n", quote(path))
}

/// The text of [`POSTPONEMENT`].
pub(crate) fn postponement() -> String {
    format!(
        "# The pods of this boot run outside of this unit, and moving them would restart them.
[Unit]
ConditionPathExists=!{POSTPONEMENT}
"
    )
}
