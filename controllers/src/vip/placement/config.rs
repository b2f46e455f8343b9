//! Turns the VipConfig into the rules in force. An invalid one is refused with a reason, and the last accepted one
//! stays in force.
//!
//! # Reasons: VipConfig
//!
//! - `InvalidClusterCIDR`, `InvalidFirewallMark`, `InvalidMaxAddressCount`, `InvalidRouteTable`,
//!   `InvalidRoutingPriority`: That setting is invalid, so the last accepted spec stays in effect.
//! - `PriorityRange`, `TableRange`: The routing priorities or route tables run out before the firewall marks do.
//! - `ReservedMarkBits`: `firewallMarkMask` includes bits that the agent uses for another feature.

use std::collections::BTreeSet;

use litek8s_crds::{VipConfigSpec, names};

use super::marks::{LAST_PRIORITY, Slots};
use crate::cidr;
use crate::vip::inputs::{ConfigFact, Inputs};

/// The bits of the packet mark that the agent's other features use, and those features.
const RESERVED_MARKS: [(u32, &str); 2] = [
    (names::MARK_GATEWAY_EXEMPT, "the clients of VipGateways"),
    (names::MARK_TUNNEL_NODE, "Services that preserve client addresses"),
];

/// The contents of the VipConfig in force, validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ActiveConfig {
    /// The packet marks, route tables and rule priorities that VIPs may use.
    pub(crate) slots: Slots,
    /// How many VIPs of one Service a node may hold.
    pub(crate) limit: u64,
    /// How long a move for balance must have been wanted before it is made, in seconds.
    pub(crate) stabilization: i64,
    /// The limit on moves for balance per minute.
    pub(crate) moves_per_minute: Option<u64>,
    /// How long VIPs stay on their nodes while their Service has no ready endpoint, in seconds.
    pub(crate) withdraw_delay: i64,
    /// Why `limit` is lower than configured, or why VIPs may collide with another feature, as reason and message.
    pub(crate) degraded: Option<(&'static str, String)>,
}

/// Why a VipConfig is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigProblem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// The rules in force, and the objections to the present VipConfig.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigJudgement {
    /// The rules in force.
    pub(crate) active: Option<ActiveConfig>,
    /// Why the present specification is not accepted.
    pub(crate) problem: Option<ConfigProblem>,
}

/// Validates the VipConfig. If it is invalid, the rules come from the last accepted one, which its status records.
pub(crate) fn judge(inputs: &Inputs) -> ConfigJudgement {
    let Some(ConfigFact { spec, status, .. }) = &inputs.config else {
        return ConfigJudgement { active: None, problem: None };
    };
    match rules(spec, &inputs.gateway_tables) {
        Ok(rules) => ConfigJudgement { active: Some(rules), problem: None },
        Err(problem) => {
            let last = status.accepted.as_ref();
            ConfigJudgement {
                active: last.and_then(|spec| rules(spec, &inputs.gateway_tables).ok()),
                problem: Some(problem),
            }
        }
    }
}

fn rules(spec: &VipConfigSpec, gateway_tables: &BTreeSet<u32>) -> Result<ActiveConfig, ConfigProblem> {
    let refuse = |reason, message| Err(ConfigProblem { reason, message });
    let number = |name: &str, value: i64, reason| {
        u32::try_from(value).ok().filter(|&value| value > 0).ok_or_else(|| ConfigProblem {
            reason,
            message: format!("{name} is {value}, but must be from 1 to 4294967295"),
        })
    };
    let mask = number("firewallMarkMask", spec.firewall_mark_mask, "InvalidFirewallMark")?;
    let mark = number("firewallMark", spec.firewall_mark, "InvalidFirewallMark")?;
    let table = number("routeTable", spec.route_table, "InvalidRouteTable")?;
    let priority = number("routingPriority", spec.routing_priority, "InvalidRoutingPriority")?;
    let most = number("maxAddressCount", spec.max_address_count, "InvalidMaxAddressCount")?;
    if priority > LAST_PRIORITY {
        return refuse(
            "InvalidRoutingPriority",
            format!(
                "routingPriority is {priority}, but must be lower than the priority of the main table's rule (32766)"
            ),
        );
    }
    if let Some(wrong) = spec.cluster_cidrs.iter().find(|text| cidr::network(text).is_none()) {
        return refuse("InvalidClusterCIDR", format!("clusterCIDRs: {wrong} is not a network"));
    }
    let Some(slots) = Slots::new(mark, mask, table, priority, gateway_tables) else {
        return refuse(
            "InvalidFirewallMark",
            format!("firewallMark {mark:#x} does not lie within firewallMarkMask {mask:#x}"),
        );
    };
    let wanted = u64::from(most).min(slots.marks());
    let limit = wanted.min(slots.capacity());
    let degraded = if slots.priorities() < wanted {
        Some((
            "PriorityRange",
            format!(
                "routingPriority {priority} leaves {} priorities before the main table's rule, but \
                 {wanted} are needed",
                slots.priorities()
            ),
        ))
    } else if slots.tables() < wanted {
        Some((
            "TableRange",
            format!("routeTable {table} leaves {} tables, but {wanted} are needed", slots.tables()),
        ))
    } else {
        reserved_marks(mask)
    };
    Ok(ActiveConfig {
        slots,
        limit,
        stabilization: spec.rebalance.stabilization_seconds.max(0),
        moves_per_minute: spec.rebalance.max_moves_per_minute.and_then(|most| u64::try_from(most).ok()),
        withdraw_delay: spec.withdraw_delay_seconds.max(0),
        degraded,
    })
}

/// The reason and message for a mask that includes reserved bits. Such a mask is still accepted: it does no harm unless the
/// other feature is used, and a refusal would stop the failover of VIPs in a cluster that was upgraded with it.
fn reserved_marks(mask: u32) -> Option<(&'static str, String)> {
    let overlaps = RESERVED_MARKS.iter().filter(|(bits, _)| mask & bits != 0);
    let overlaps =
        Vec::from_iter(overlaps.map(|(bits, feature)| format!("{:#x} for {feature}", mask & bits)));
    let message = format!(
        "firewallMarkMask {mask:#x} includes bits that the agent also uses, so packets can take the wrong route: {}",
        overlaps.join(", and ")
    );
    (!overlaps.is_empty()).then_some(("ReservedMarkBits", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(mark: i64, mask: i64, priority: i64, most: i64) -> VipConfigSpec {
        VipConfigSpec {
            firewall_mark: mark,
            firewall_mark_mask: mask,
            route_table: 20_001,
            routing_priority: priority,
            max_address_count: most,
            cluster_cidrs: vec!["10.42.0.0/16".into()],
            rebalance: Default::default(),
            withdraw_delay_seconds: 30,
            default_load_balancer: false,
        }
    }

    fn limit(spec: &VipConfigSpec) -> Result<u64, &'static str> {
        rules(spec, &BTreeSet::new()).map(|rules| rules.limit).map_err(|problem| problem.reason)
    }

    #[test]
    fn the_limit_is_the_least_of_what_is_asked_and_what_there_is() {
        assert_eq!(limit(&spec(1, 0x7f, 20_001, 127)), Ok(127));
        assert_eq!(limit(&spec(0x10, 0xf0, 20_001, 127)), Ok(15));
        assert_eq!(limit(&spec(1, 0x8001, 20_001, 127)), Ok(3));
        assert_eq!(limit(&spec(1, 0x7f, 20_001, 3)), Ok(3));
        assert_eq!(limit(&spec(0x8000_0000, 0x8000_0000, 20_001, 127)), Ok(1));
        assert_eq!(limit(&spec(1, 0xffff_ffff, 20_001, 4_294_967_295)), Ok(12_765));
        let short = rules(&spec(1, 0x7f, 32_760, 127), &BTreeSet::new()).unwrap();
        assert_eq!((short.limit, short.degraded.unwrap().0), (6, "PriorityRange"));
    }

    #[test]
    fn a_mask_with_the_agents_own_bits_is_degraded_but_stays_in_force() {
        let active = |mark, mask| rules(&spec(mark, mask, 20_001, 127), &BTreeSet::new()).unwrap();
        for (mark, mask, limit, overlap) in [
            (0x1000, 0x3000, 3, "0x1000 for the clients of VipGateways"),
            (0x8_0000, 0x18_0000, 3, "0x100000 for Services"),
            (1, 0xffff_ffff, 127, "VipGateways, and 0xfff00000 for Services"),
        ] {
            let config = active(mark, mask);
            let (reason, message) = config.degraded.unwrap();
            assert_eq!((reason, config.limit), ("ReservedMarkBits", limit));
            assert!(message.contains(overlap), "{message}");
        }
        assert_eq!(active(1, 0x7f).degraded, None);
        assert_eq!(active(0x2000, 0xf_2000).degraded, None);
    }

    #[test]
    fn what_cannot_be_used_has_a_reason() {
        for (wrong, reason) in [
            (spec(0x01, 0xf0, 20_001, 127), "InvalidFirewallMark"),
            (spec(0x00, 0x7f, 20_001, 127), "InvalidFirewallMark"),
            (spec(0x01, 0x00, 20_001, 127), "InvalidFirewallMark"),
            (spec(1, 0x1_0000_0000, 20_001, 127), "InvalidFirewallMark"),
            (spec(1, 0x7f, 32_766, 127), "InvalidRoutingPriority"),
            (spec(1, 0x7f, 20_001, 0), "InvalidMaxAddressCount"),
        ] {
            assert_eq!(limit(&wrong), Err(reason));
        }
        let networks = VipConfigSpec { cluster_cidrs: vec!["10.42.0.0".into()], ..spec(1, 0x7f, 1, 1) };
        assert_eq!(limit(&networks), Err("InvalidClusterCIDR"));
    }
}
