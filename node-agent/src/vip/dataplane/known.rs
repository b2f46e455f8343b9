//! Derives the kernel's state after a pass from its state before, so that the next pass need not read it. Pure.
//!
//! Only additions are followed, because the kernel removes more than it is asked to: an address takes its routes with it.

use litek8s_plan::{Desired, Observed, Op};

/// The state after the kernel has taken all `ops`, which lead from `observed` to `desired`. `None` if it has to be read.
pub(super) fn after(mut observed: Observed, desired: &Desired, ops: &[Op]) -> Option<Observed> {
    // The kernel does not notify when another program changes the peers of its WireGuard interface.
    if !observed.tunnels.is_empty() {
        return None;
    }
    let mut has_new_table = false;
    for op in ops {
        match op {
            Op::AddAddress(key, address) | Op::RenewAddress(key, address) => {
                observed.addresses.insert(key.clone(), address.clone());
            }
            Op::AddRoute(key, route) => {
                observed.routes.insert(*key, route.clone());
            }
            Op::AddRule(rule) => {
                observed.rules.insert(*rule);
            }
            Op::Nft(_) => has_new_table = true,
            Op::Announce { .. } | Op::Forget(_) => {}
            Op::PromoteSecondaries(_)
            | Op::DeleteAddress(_)
            | Op::ReplaceRoute(..)
            | Op::DeleteRoute(..)
            | Op::DeleteRule(_)
            | Op::AddAllowedIp(..)
            | Op::RemoveAllowedIp(..) => return None,
        }
    }
    if has_new_table {
        observed.nft.clone_from(&desired.nft);
    }
    Some(observed)
}

/// Whether the op changes what the next plan is compiled from. The other ops may fail in every pass.
pub(super) fn needs_check(op: &Op) -> bool {
    !matches!(
        op,
        Op::PromoteSecondaries(_)
            | Op::RenewAddress(..)
            | Op::Announce { .. }
            | Op::Forget(_)
            | Op::AddAllowedIp(..)
            | Op::RemoveAllowedIp(..)
    )
}

#[cfg(test)]
mod tests {
    use litek8s_plan::{Facts, Interface, Vip, compile, diff};

    use super::*;

    fn desired(count: u8, observed: &Observed) -> Desired {
        let vip = |number: u8| Vip {
            name: format!("default/web-{number}"),
            index: number.into(),
            interface: "eth1".into(),
            virtual_cidr: format!("203.0.113.{number}/24").parse().unwrap(),
            gateway: "203.0.113.254".parse().ok(),
            detected: true,
            source_cidrs: Vec::new(),
            mark: number.into(),
            table: 20_000 + u32::from(number),
            priority: 20_000 + u32::from(number),
            egress: false,
            endpoints: Default::default(),
        };
        let (vips, interfaces) = ((1..=count).map(vip).collect(), observed.interfaces.clone());
        compile(&Facts { mask: 0x7f, vips, interfaces, ..Facts::default() }).desired
    }

    #[test]
    fn new_vips_leave_a_settled_state_and_a_removal_has_the_kernel_read() {
        let link = Interface { up: true, carrier: true, promote_secondaries: true, ..Interface::default() };
        let mut observed = Observed { interfaces: [("eth1".to_owned(), link)].into(), ..Observed::default() };
        for count in [1, 2, 100] {
            let desired = desired(count, &observed);
            let ops = diff(&desired, &observed);
            observed = after(observed, &desired, &ops).unwrap();
            assert_eq!((observed.addresses.len(), diff(&desired, &observed)), (count.into(), Vec::new()));
        }
        let fewer = desired(99, &observed);
        let ops = diff(&fewer, &observed);
        assert!(ops.iter().any(needs_check) && after(observed, &fewer, &ops).is_none());
    }
}
