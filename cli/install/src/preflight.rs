//! The checks before an installation. Each finding has its cure. No check changes anything, except that the kernel
//! may load modules.

mod api_vip;
mod features;
mod firewall;
mod kernel;
mod membership;
mod network;
mod ranges;
mod restic;

use std::fmt;
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use clap::ValueEnum;
use litek8s_daemon::println;

use crate::binary;
use crate::machine::Machine;
use crate::plan::Plan;

/// 2026-01-01. No release is older, so a clock that says so is wrong.
const EARLIEST: Duration = Duration::from_secs(1_767_225_600);
/// How far the clock may be behind the time of the program's file, which another machine's clock may have set.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Check {
    Kernel,
    Cgroups,
    Runtime,
    Storage,
    Clock,
    Address,
    Ports,
    Firewall,
    Server,
    Ranges,
    Selinux,
    Apparmor,
    Restic,
    Membership,
}

#[derive(Debug)]
pub(crate) struct Finding {
    check: Check,
    /// Whether it prevents the installation.
    is_failure: bool,
    problem: String,
    cure: String,
}

impl Check {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    fn fails(self, problem: impl Into<String>, cure: impl Into<String>) -> Finding {
        Finding { check: self, is_failure: true, problem: problem.into(), cure: cure.into() }
    }

    fn warns(self, problem: impl Into<String>, cure: impl Into<String>) -> Finding {
        Finding { is_failure: false, ..self.fails(problem, cure) }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (level, check) = (if self.is_failure { "failed" } else { "warning" }, self.check.name());
        write!(f, "{level}: {check}: {}\n    {}", self.problem, self.cure)
    }
}

/// What neither an installation nor its removal can do without.
pub(crate) fn require_root_and_systemd(machine: &Machine) -> anyhow::Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "this command needs root: run it with sudo");
    ensure!(
        machine.exists("/run/systemd/system"),
        "systemd is not running on this machine: configure your service manager to run `litek8s \
         apiserver` or `litek8s agent`"
    );
    Ok(())
}

/// Runs every check and prints what it finds. Fails if one that is not skipped does.
pub(crate) fn run(machine: &Machine, plan: &Plan, is_dry_run: bool) -> anyhow::Result<()> {
    let mut findings = kernel::check(machine, &plan.service);
    findings.extend(features::check(machine, plan));
    findings.extend(clock(machine, SystemTime::now()));
    findings.extend(network::check(machine, plan));
    findings.extend(api_vip::check(&plan.service));
    findings.extend(ranges::check(machine, plan));
    findings.extend(firewall::check(machine, &plan.service));
    findings.extend(membership::check(machine, plan, is_dry_run));
    // install.sh installs the package when it sees this warning.
    if !plan.skipped.contains(&Check::Restic.name()) {
        findings.extend(restic::check(machine, &plan.service));
    }
    for finding in &mut findings {
        finding.is_failure &= !plan.skipped.contains(&finding.check.name());
        // A node that runs under SELinux already must stay upgradable.
        finding.is_failure &= finding.check != Check::Selinux || !plan.is_established();
        println!("{finding}");
    }
    ensure!(
        !findings.iter().any(|finding| finding.is_failure),
        "the machine is not ready, and nothing was changed; if a check is mistaken, skip it with \
         --skip-check CHECK"
    );
    println!("the machine passed the checks");
    Ok(())
}

/// Certificates are valid from the time of their issue. A Raspberry Pi has no clock that runs while it is off.
fn clock(machine: &Machine, now: SystemTime) -> Option<Finding> {
    let cure = "run `timedatectl set-ntp true`, and wait until `timedatectl` shows the right time";
    let built = machine.path(binary::RUNNING).metadata().and_then(|file| file.modified());
    if now < SystemTime::UNIX_EPOCH + EARLIEST || built.is_ok_and(|built| now + CLOCK_TOLERANCE < built) {
        return Some(Check::Clock.fails("the clock shows a time before this program was built", cure));
    }
    let synchronized = machine.run("timedatectl", &["show", "--property=NTPSynchronized", "--value"]);
    synchronized
        .is_ok_and(|answer| answer == "no")
        .then(|| Check::Clock.warns("the clock is not synchronized, and certificates depend on it", cure))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    #[test]
    fn a_clock_before_the_program_fails_and_one_without_ntp_warns() {
        let fixture = Fixture::new();
        let built = SystemTime::UNIX_EPOCH + 2 * EARLIEST;
        fixture.write(binary::RUNNING, "");
        std::fs::File::open(fixture.machine.path(binary::RUNNING)).unwrap().set_modified(built).unwrap();
        let fails = |now| clock(&fixture.machine, now).map(|finding| finding.is_failure);
        assert_eq!(fails(SystemTime::UNIX_EPOCH), Some(true));
        assert_eq!(fails(built - 2 * CLOCK_TOLERANCE), Some(true));
        assert_eq!(fails(built), None);
        fixture.answer("timedatectl show", "no");
        assert_eq!(fails(built), Some(false));
    }
}
