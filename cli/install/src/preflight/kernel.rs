//! Checks what a node needs of the machine: the kernel's version, cgroups, a runtime and a file system.

use std::path::Path;

use super::{Check, Finding};
use crate::machine::{Machine, SYSTEM_PATH};
use crate::service::Service;

const OLDEST: (u32, u32) = (5, 10);
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Where a Raspberry Pi has its kernel's command line, since Debian 12 and before.
const PI_COMMAND_LINES: [&str; 2] = ["/boot/firmware/cmdline.txt", "/boot/cmdline.txt"];

pub(super) fn check(machine: &Machine, service: &Service) -> Vec<Finding> {
    let Some(state_dir) = &service.state_dir else { return Vec::new() };
    let release = machine.read("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut findings = vec![version(release.trim())];
    if let Some(wanted) = &service.runtime {
        findings.extend([
            cgroups(machine),
            runtime(machine, wanted),
            storage(machine, state_dir),
            selinux(machine),
            apparmor(machine),
        ]);
    }
    findings.into_iter().flatten().collect()
}

fn version(release: &str) -> Option<Finding> {
    let mut numbers = release.split(|character: char| !character.is_ascii_digit()).map(str::parse::<u32>);
    let found = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    let cure = format!("install Linux {}.{} or newer, and reboot", OLDEST.0, OLDEST.1);
    (found < OLDEST).then(|| Check::Kernel.fails(format!("Linux {release} is too old"), cure))
}

fn cgroups(machine: &Machine) -> Option<Finding> {
    let unified = machine.read("/sys/fs/cgroup/cgroup.controllers");
    let has = |controller: &str| match &unified {
        Some(enabled) => enabled.split_whitespace().any(|name| name == controller),
        None => machine.exists(format!("/sys/fs/cgroup/{controller}/cgroup.procs")),
    };
    let missing: Vec<&str> = CONTROLLERS.into_iter().filter(|controller| !has(controller)).collect();
    let on_pi = PI_COMMAND_LINES.into_iter().find(|file| machine.exists(file));
    let cure = match on_pi.filter(|_| missing.contains(&"memory")) {
        Some(file) => {
            format!("append `cgroup_enable=memory cgroup_memory=1` to the line in {file}, and reboot")
        }
        None => {
            "remove cgroup_disable= from the kernel's command line, and reboot; in a container, delegate the \
                 controllers to it"
                .to_owned()
        }
    };
    let problem = format!("pods need the cgroup controller {}", missing.join(", "));
    (!missing.is_empty()).then(|| Check::Cgroups.fails(problem, cure))
}

/// Looks in the service's `PATH`, not in the installer's.
pub(super) fn has_program(machine: &Machine, name: &str) -> bool {
    SYSTEM_PATH.split(':').any(|directory| machine.exists(format!("{directory}/{name}")))
}

fn runtime(machine: &Machine, wanted: &str) -> Option<Finding> {
    let has = |name: &str| has_program(machine, name);
    let names = if wanted == "auto" { vec!["crun", "runc"] } else { vec![wanted] };
    if !names.iter().any(|name| has(name)) {
        // install.sh installs one of the runtimes that the problem names.
        return Some(Check::Runtime.fails(
            format!("pods need {}", names.join(" or ")),
            format!(
                "run `apt-get install {0}` or `dnf install {0}`; or pass --runtime none to run no pods \
             on this machine",
                names[0]
            ),
        ));
    }
    let is_hybrid = machine.exists("/sys/fs/cgroup/unified");
    (is_hybrid && (wanted == "crun" || !has("runc"))).then(|| {
        Check::Runtime.warns(
            "crun does not work on most machines with hybrid cgroups",
            "install runc, and use --runtime auto",
        )
    })
}

/// Debian's kernel enables AppArmor, and its minimal images lack the tools.
fn apparmor(machine: &Machine) -> Option<Finding> {
    let is_enabled = machine.read("/sys/module/apparmor/parameters/enabled")?.starts_with('Y')
        && machine.exists("/sys/kernel/security/apparmor");
    (is_enabled && !has_program(machine, "apparmor_parser")).then(|| {
        Check::Apparmor.warns(
            "apparmor_parser is missing: containers get no AppArmor profile, and those that ask for RuntimeDefault \
             do not start",
            "run `apt-get install apparmor` or `zypper install apparmor-parser`; containers that \
             start afterwards get a profile",
        )
    })
}

/// There is no policy for litek8s, and neither containers nor their files get labels.
fn selinux(machine: &Machine) -> Option<Finding> {
    (machine.read("/sys/fs/selinux/enforce")?.trim() == "1").then(|| {
        Check::Selinux.fails(
            "SELinux is enforcing, and litek8s has no policy for it: pods may be denied access, and \
             are not confined by SELinux",
            "run `setenforce 0`, and set SELINUX=permissive in /etc/selinux/config; or try it with --skip-check selinux, \
             and look for denials with `ausearch -m avc`",
        )
    })
}

fn storage(machine: &Machine, state_dir: &Path) -> Option<Finding> {
    let mounts = machine.mounts().into_iter().filter(|mount| state_dir.starts_with(&mount.point));
    let kind = mounts.max_by_key(|mount| mount.point.components().count())?.file_system;
    matches!(kind.as_str(), "overlay" | "nfs" | "nfs4" | "cifs" | "vfat" | "exfat").then(|| {
        Check::Storage.fails(
            format!("{} is on {kind}, which cannot hold container image layers", state_dir.display()),
            "set --node-dir to a directory on ext4, XFS or Btrfs",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Role;
    use crate::testing::{Fixture, service};

    /// What is found on a machine that has everything, but for `changes`.
    fn found(flags: &str, changes: &[(&str, Option<&str>)]) -> String {
        let fixture = Fixture::new();
        fixture.write("/proc/sys/kernel/osrelease", "6.1.0-9\n");
        fixture.write("/sys/fs/cgroup/cgroup.controllers", "cpuset cpu io memory pids\n");
        fixture.write("/proc/self/mounts", "/dev/a / ext4 rw 0 0\nb /mnt/my\\040disk nfs4 rw 0 0\n");
        fixture.write("/usr/bin/crun", "");
        for (path, text) in changes {
            match text {
                Some(text) => fixture.write(path, text),
                None => fixture.machine.remove(path).unwrap(),
            }
        }
        let findings = check(&fixture.machine, &service(Role::Server, flags));
        findings.iter().map(Finding::to_string).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn each_lack_is_named_with_its_cure() {
        assert_eq!(found("--node-dir /a", &[]), "");
        let controllers = ("/sys/fs/cgroup/cgroup.controllers", Some("cpuset cpu pids"));
        for (changes, expected) in [
            (
                vec![("/proc/sys/kernel/osrelease", Some("5.4.0-1"))],
                "failed: kernel: Linux 5.4.0-1 is too old",
            ),
            (vec![controllers], "controller memory\n    remove cgroup_disable="),
            (
                vec![controllers, ("/boot/firmware/cmdline.txt", Some(""))],
                "=1` to the line in /boot/firmware/cmdline.txt",
            ),
            (vec![("/usr/bin/crun", None)], "pods need crun or runc\n    run `apt-get install crun`"),
            (vec![("/sys/fs/selinux/enforce", Some("1"))], "failed: selinux: SELinux is enforcing"),
            (vec![("/sys/fs/cgroup/unified", Some(""))], "warning: runtime: crun does not work"),
        ] {
            let found = found("--node-dir /a", &changes);
            assert!(found.contains(expected), "{found}");
        }
        assert!(found("--node-dir /a --runtime runc", &[]).starts_with("failed: runtime: pods need runc\n"));
        assert!(found("--node-dir /mnt/my\u{a0}disk/a", &[]).contains("is on nfs4"));
    }

    #[test]
    fn apparmor_needs_its_parser() {
        let files = [
            ("/sys/module/apparmor/parameters/enabled", Some("Y\n")),
            ("/sys/kernel/security/apparmor/profiles", Some("")),
            ("/sbin/apparmor_parser", Some("")),
        ];
        assert!(found("--node-dir /a", &files[..2]).starts_with("warning: apparmor: apparmor_parser"));
        assert_eq!(found("--node-dir /a", &files[..1]) + &found("--node-dir /a", &files), "");
    }

    #[test]
    fn what_runs_no_pods_needs_no_runtime() {
        let without = [("/usr/bin/crun", None), ("/sys/fs/cgroup/cgroup.controllers", None)];
        assert_eq!(found("", &without) + &found("--node-dir /a --runtime none", &without), "");
    }
}
