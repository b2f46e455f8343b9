//! Reports the kernel features that the node would lack, as the agent's own probe finds them.

use litek8s_kernel::{KernelGap, NodeDuties, kernel_gaps};

use super::ranges::block_on;
use super::{Check, Finding};
use crate::machine::Machine;
use crate::plan::Plan;

pub(super) fn check(machine: &Machine, plan: &Plan) -> Vec<Finding> {
    let service = &plan.service;
    if service.state_dir.is_none() {
        return Vec::new();
    }
    let duties = NodeDuties {
        pods: service.runtime.is_some(),
        services: service.has_service_proxy,
        mesh: service.wireguard_port.is_some(),
    };
    match block_on(|| async move { Ok(kernel_gaps(duties).await?) }) {
        Ok(gaps) => gaps.into_iter().map(|gap| judge(machine, gap, plan.is_established())).collect(),
        Err(error) => vec![Check::Kernel.warns(
            format!("failed to probe the kernel's features: {error:#}"),
            "after the installation, run `litek8s doctor`",
        )],
    }
}

/// A node that is installed already must stay upgradable. Its agent keeps pods away while a feature is missing.
fn judge(machine: &Machine, gap: KernelGap, is_installed: bool) -> Finding {
    if !gap.is_essential {
        return Check::Kernel.warns(gap.problem, format!("if you need that, {}", gap.fix));
    }
    let fix = format!("{}{}", gap.fix, where_modules_are(machine));
    if is_installed { Check::Kernel.warns(gap.problem, fix) } else { Check::Kernel.fails(gap.problem, fix) }
}

/// Why `modprobe` may find no module. A container has no modules of its own.
fn where_modules_are(machine: &Machine) -> String {
    let release = machine.read("/proc/sys/kernel/osrelease").unwrap_or_default();
    let release = release.trim();
    if machine.exists("/run/systemd/container") {
        String::new()
    } else if machine.exists(format!("/lib/modules/{release}")) {
        format!("; on Ubuntu, first run `apt-get install linux-modules-extra-{release}`")
    } else {
        format!("; /lib/modules/{release} is missing, so reboot if the kernel was upgraded")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    #[test]
    fn only_an_essential_feature_prevents_a_first_installation() {
        let fixture = Fixture::new();
        fixture.write("/proc/sys/kernel/osrelease", "6.1.0-9\n");
        let found = |is_essential, is_installed| {
            judge(&fixture.machine, KernelGap::new(is_essential, "no fib", "load it"), is_installed)
                .to_string()
        };
        assert_eq!(found(false, false), "warning: kernel: no fib\n    if you need that, load it");
        assert!(found(true, true).starts_with("warning: kernel: no fib"));
        assert!(found(true, false).ends_with("so reboot if the kernel was upgraded"));
        fixture.write("/lib/modules/6.1.0-9/modules.dep", "");
        assert!(found(true, false).ends_with("install linux-modules-extra-6.1.0-9`"));
        fixture.write("/run/systemd/container", "lxc");
        assert_eq!(found(true, false), "failed: kernel: no fib\n    load it");
    }
}
