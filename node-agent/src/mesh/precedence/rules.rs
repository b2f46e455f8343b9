//! The routing rules of the pod network, given those that the machine has. Pure.
//!
//! ```text
//! 40: to OWN_PODS lookup main
//! 44: to PODS fwmark 0/TUNNEL_MARKS lookup main     41 to 43 are those of a trusted LAN
//! ```
//!
//! So a pod's packet meets few rules, and none of Tailscale's. But a rule without a priority, such as wg-quick's, is put
//! before all others. If the first such rule has the priority F, the cluster's packets jump over it:
//!
//! ```text
//! F-1: to PODS goto 40                              and the same for the packets of VIPs, tunnels and gateways' clients
//! F-1: a copy of the rules of the cluster's DNS
//! ```
//!
//! If the first rule that takes all packets has the priority A, WireGuard's own packets leave as they would without it. A
//! private address that is not on a link may be known only to that VPN, and is left to it.
//!
//! ```text
//! A-3: WIREGUARD lookup main suppress_prefixlength 0
//! A-2: WIREGUARD to PRIVATE goto A
//! A-1: WIREGUARD lookup main
//! ```

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use litek8s_crds::names::MARK_TUNNEL_NODE;
use litek8s_kernel::PolicyAction::{self, Blackhole, Goto, Lookup, Nop};
use litek8s_kernel::{HostRule, PolicyRule, UdpPorts};
use litek8s_plan::Family;
use litek8s_plan::mesh::{PRECEDENCE_PROTOCOL, SCOUT_MARK};

pub(in crate::mesh) const FIRST_PRIORITY: u32 = 40;
const PODS_PRIORITY: u32 = 44;
/// The bits of the marks with which later rules lead a packet to a pod through a tunnel: that for clients' addresses, and
/// that for the clients of gateways.
pub(in crate::mesh) const TUNNEL_MARKS: u32 = MARK_TUNNEL_NODE | 0x1000;

/// The routing protocol numbers of the agent, and of some of its parts.
const OWN_PROTOCOLS: RangeInclusive<u8> = litek8s_plan::PROTOCOL..=PRECEDENCE_PROTOCOL;
const DNS: u8 = 112;
const CLIENT_ADDRESSES: u8 = 113;
const GATEWAY_CLIENTS: u8 = 114;

const MAIN: u32 = 254;
const LOCAL: u32 = 255;
const MAIN_PRIORITY: u32 = 32_766;
/// RFC 1918, RFC 6598 and RFC 4193.
const PRIVATE: [&str; 5] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"];

/// What the rules show about the machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::mesh) struct Host {
    /// Whether it has a tunnel for clients' addresses or for the clients of gateways.
    pub(in crate::mesh) has_tunnels: bool,
    /// Whether a VPN takes all packets but its own, as wg-quick does.
    pub(in crate::mesh) has_strict_vpn: bool,
}

impl Host {
    pub(super) fn of(found: &[HostRule]) -> Self {
        Self {
            has_tunnels: found
                .iter()
                .any(|found| [CLIENT_ADDRESSES, GATEWAY_CLIENTS].contains(&found.protocol)),
            has_strict_vpn: found.iter().any(|found| found.is_inverted && takes_all(found)),
        }
    }
}

/// The rules for the pod networks of this node and of all nodes, and the priority of a foreign rule that leaves no room
/// before it.
pub(super) fn plan(
    own: &[IpNet],
    pods: &[IpNet],
    port: u16,
    found: &[HostRule],
) -> (BTreeSet<PolicyRule>, Option<u32>) {
    let (mut rules, mut unbeaten) = (BTreeSet::new(), None);
    let pods = IpNet::aggregate(&[own, pods].concat());
    for own in own {
        let family = Family::of(own.addr());
        let found: Vec<&HostRule> = found.iter().filter(|found| found.rule.family == family).collect();
        let to = |network: &IpNet, priority, action| PolicyRule {
            to: Some(network.trunc()),
            ..PolicyRule::new(family, priority, action)
        };
        let pods = || pods.iter().filter(|network| Family::of(network.addr()) == family);
        rules.insert(to(own, FIRST_PRIORITY, Lookup(MAIN)));
        rules.extend(
            pods()
                .map(|network| PolicyRule { mask: TUNNEL_MARKS, ..to(network, PODS_PRIORITY, Lookup(MAIN)) }),
        );
        // A machine with VRFs has moved the rule for its own addresses.
        let is_local_first =
            |found: &&HostRule| found.rule.action == Lookup(LOCAL) && found.rule.priority == 0;
        if !found.iter().any(is_local_first) {
            rules.insert(to(own, FIRST_PRIORITY - 1, Lookup(LOCAL)));
        }

        let first = |is: fn(&HostRule) -> bool| {
            found.iter().filter(|found| is(found)).map(|found| found.rule.priority).min()
        };
        let catch_all = first(takes_all);
        match first(may_take_pods).filter(|priority| *priority < FIRST_PRIORITY) {
            Some(priority @ 0..2) => unbeaten = Some(priority),
            Some(priority) => {
                rules.extend(pods().map(|network| to(network, priority - 1, Goto(FIRST_PRIORITY))));
                if catch_all.is_some_and(|priority| priority < FIRST_PRIORITY) {
                    rules.extend(found.iter().filter_map(|found| bring_forward(found, priority - 1)));
                }
            }
            None => {}
        }
        match catch_all {
            Some(priority @ 0..4) => unbeaten = Some(priority),
            Some(priority) => rules.extend(underlay(family, port, priority)),
            None => {}
        }
    }
    (rules, unbeaten)
}

/// Whether another program's rule may divert a packet that has no mark of that program.
fn may_take_pods(found: &HostRule) -> bool {
    !OWN_PROTOCOLS.contains(&found.protocol)
        && found.rule.priority < MAIN_PRIORITY
        && ![Nop, Lookup(LOCAL)].contains(&found.rule.action)
        && (found.rule.mark == 0 || found.is_inverted)
}

/// Whether another program's rule diverts the machine's packets whatever their addresses are.
fn takes_all(found: &HostRule) -> bool {
    let PolicyRule { action, from, to, input, .. } = &found.rule;
    may_take_pods(found)
        && matches!(action, Lookup(_) | Blackhole)
        && *action != Lookup(MAIN)
        && from.or(*to).is_none()
        && input.as_deref().is_none_or(|link| link == "lo")
        && !found.has_other_selectors
}

/// The rule at `priority` that gets packets to one of our own rules, unless those are the machine's ordinary traffic.
fn bring_forward(found: &HostRule, priority: u32) -> Option<PolicyRule> {
    let is_marked = found.rule.mark != 0 && OWN_PROTOCOLS.contains(&found.protocol);
    let action = match (found.protocol, found.rule.action) {
        (PRECEDENCE_PROTOCOL, _) => return None,
        (DNS, action) => action,
        (protocol, Lookup(_)) if is_marked || protocol == GATEWAY_CLIENTS => Goto(FIRST_PRIORITY),
        _ => return None,
    };
    Some(PolicyRule { priority, action, ..found.rule.clone() })
}

/// The rules for WireGuard's own packets, and for those that find the ways for them.
fn underlay(family: Family, port: u16, catch_all: u32) -> Vec<PolicyRule> {
    let new = |before: u32, action: PolicyAction| PolicyRule {
        input: Some("lo".to_owned()),
        ..PolicyRule::new(family, catch_all - before, action)
    };
    let private = PRIVATE.iter().filter_map(|text| text.parse::<IpNet>().ok());
    let private = private.filter(|network| Family::of(network.addr()) == family);
    let mut steps = vec![PolicyRule { ignores_default: true, ..new(3, Lookup(MAIN)) }, new(1, Lookup(MAIN))];
    steps.extend(private.map(|network| PolicyRule { to: Some(network), ..new(2, Goto(catch_all)) }));
    let both = |step: PolicyRule| {
        let of_wireguard = PolicyRule { udp: Some(UdpPorts::Source(port, port)), ..step.clone() };
        [of_wireguard, PolicyRule { mark: SCOUT_MARK, mask: u32::MAX, ..step }]
    };
    steps.into_iter().flat_map(both).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(protocol: u8, priority: u32, table: u32, change: impl Fn(&mut HostRule)) -> HostRule {
        let rule = PolicyRule::new(Family::V4, priority, Lookup(table));
        let mut found = HostRule { rule, protocol, is_inverted: false, has_other_selectors: false };
        change(&mut found);
        found
    }

    /// The priorities in use. The plan's own rules must not change the next plan.
    fn priorities(others: &[HostRule]) -> (Vec<u32>, Option<u32>) {
        let pods = ["10.42.1.0/24", "10.42.2.0/24"].map(|text| text.parse().unwrap());
        let mut found = [
            &[rule(2, 0, LOCAL, |_| ()), rule(2, MAIN_PRIORITY, MAIN, |_| ()), rule(2, 32_767, 253, |_| ())],
            others,
        ]
        .concat();
        let planned = plan(&pods[..1], &pods, 51820, &found);
        found.extend(
            planned.0.iter().map(|own| rule(PRECEDENCE_PROTOCOL, 0, 0, |found| found.rule = own.clone())),
        );
        assert_eq!(plan(&pods[..1], &pods, 51820, &found), planned);
        (Vec::from_iter(planned.0.iter().map(|rule| rule.priority).collect::<BTreeSet<_>>()), planned.1)
    }

    #[test]
    fn rules_are_added_only_before_those_that_take_our_packets() {
        let marked = |found: &mut HostRule| (found.rule.mark, found.rule.mask) = (0x8_0000, 0xff_0000);
        let inverted = |found: &mut HostRule| (found.rule.mark, found.is_inverted) = (51820, true);
        let by_source = |found: &mut HostRule| found.rule.from = "192.0.2.7/32".parse().ok();
        for (what, others, expected) in [
            ("nothing", vec![], &[40, 44][..]),
            ("a second uplink", vec![rule(0, 100, 7, by_source)], &[40, 44]),
            ("the same without a priority", vec![rule(0, 39, 7, by_source)], &[38, 40, 44]),
            ("another program's mark", vec![rule(0, 9, 7, marked)], &[40, 44]),
            (
                "Tailscale",
                vec![rule(0, 5210, MAIN, marked), rule(0, 5270, 52, |_| ())],
                &[40, 44, 5267, 5268, 5269],
            ),
            (
                "wg-quick",
                vec![rule(0, 38, MAIN, |_| ()), rule(0, 39, 51820, inverted)],
                &[36, 37, 38, 40, 44],
            ),
        ] {
            assert_eq!(priorities(&others), (expected.to_vec(), None), "{what}");
        }
        assert_eq!(priorities(&[rule(0, 1, 7, |_| ())]), (vec![40, 44], Some(1)));
    }
}
