//! Notices a firewall that drops the cluster's forwarded packets, by counting them before and after it. Pure.
//!
//! # Reasons: Nodes
//!
//! - `NoFirewall`, `NoDropsSeen`, `ForwardingDropped`: The host has no firewall for forwarded packets, one that
//!   passes them, or one that drops them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use litek8s_client::Condition;
use litek8s_crds::names::CONDITION_FIREWALL_DROPS;
use litek8s_firewall::{Port, is_own_table, manual_fix};
use litek8s_kernel::{BaseChain, Counters};
use litek8s_nft::{Chain, CtState, CtStatus, Hook, Match, Rule, Statement, Table, Test, Verdict};
use litek8s_plan::mesh::LINK_PREFIX;

/// The table of counters, in family `inet`.
pub(super) const TABLE: &str = "litek8s-firewall-check";
/// Its chains and their priorities at the forward hook. Our own filters end at -10; iptables is at 0, firewalld at 10.
const BEFORE: (&str, i32) = ("before", -9);
const AFTER: (&str, i32) = ("after", 1000);
/// How long a drop is reported while no further packet comes.
const EXPIRY: Duration = Duration::from_secs(120);
const MANAGE_FIX: &str =
    "Run litek8s install with --manage-firewall=true on the node, or add firewall rules yourself. ";

/// Counts each packet from or to a link of the cluster once in each chain. A firewall is right to drop what a neighbour
/// routes straight to a pod, and kube-proxy what fits no connection, so both are left out.
pub(super) fn table() -> Table {
    let to = |test: Test| vec![Match::output_prefix(LINK_PREFIX), test.into()];
    let ours = [
        vec![Match::input_prefix(LINK_PREFIX), !Match::from(Test::CtState(CtState::INVALID))],
        to(Test::CtState(CtState::ESTABLISHED)),
        to(Test::CtStatus(CtStatus::DNAT)),
    ];
    let rules = ours.map(|matches| Rule::new(matches, [Statement::Counter, Verdict::Accept.into()]));
    let mut table = Table::new(TABLE);
    for (name, priority) in [BEFORE, AFTER] {
        table.chains.insert(name.to_owned(), Chain::filter(Hook::Forward, priority, rules.clone()));
    }
    table
}

/// The filters of other programs between the counters, in words: those whose policy is drop, or else all.
/// `legacy_tables` is `/proc/net/ip_tables_names`.
pub(super) fn suspects(chains: &[BaseChain], legacy_tables: &str) -> Vec<String> {
    let foreign = chains.iter().filter(|chain| {
        !is_own_table(&chain.table)
            && chain.hook == Hook::Forward
            && (BEFORE.1..=AFTER.1).contains(&chain.priority)
    });
    let any_drops = foreign.clone().any(|chain| chain.drops);
    let named = foreign.filter(|chain| chain.drops == any_drops).map(|chain| {
        let policy = if chain.drops { " (policy drop)" } else { "" };
        format!("chain {} of table {} {}{policy}", chain.chain, chain.family, chain.table)
    });
    let legacy = legacy_tables.lines().any(|table| table == "filter");
    named.chain(legacy.then(|| "chain FORWARD of iptables-legacy".to_owned())).collect()
}

/// The packets that reached the firewall, and those that passed it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    arrived: u64,
    passed: u64,
}

impl Counts {
    pub(super) fn of(chains: &BTreeMap<String, Counters>) -> Self {
        let packets = |name| chains.get(name).map_or(0, |chain| chain.packets);
        Self { arrived: packets(BEFORE.0), passed: packets(AFTER.0) }
    }
}

/// Tells from successive counts whether most packets are dropped. A firewall that drops a few is doing its job.
#[derive(Debug, Default)]
pub(super) struct DropDetector {
    previous: Option<Counts>,
    dropping_at: Option<Instant>,
}

impl DropDetector {
    pub(super) fn observe(&mut self, counts: Counts, now: Instant) {
        let Some(previous) = self.previous.replace(counts) else { return };
        // A table that was written again counts from zero.
        let previous = if counts.arrived < previous.arrived { Counts::default() } else { previous };
        let arrived = counts.arrived - previous.arrived;
        let dropped = arrived.saturating_sub(counts.passed.saturating_sub(previous.passed));
        self.dropping_at = match (arrived, dropped) {
            // One packet may be between the two counters while they are read.
            (0, _) | (1, 1) => self.dropping_at.filter(|at| now.duration_since(*at) < EXPIRY),
            _ => (2 * dropped > arrived).then_some(now),
        };
    }

    /// `failure` is why the agent could not add its chains.
    pub(super) fn condition(
        &self,
        suspects: &[String],
        could_manage: bool,
        cluster_ports: &BTreeSet<Port>,
        failure: Option<&str>,
    ) -> Condition {
        let manage = if could_manage { MANAGE_FIX } else { "" };
        let failure = failure
            .map(|why| format!(". The agent failed to update the firewall: {why}"))
            .unwrap_or_default();
        let suspects = suspects.join(", ");
        let (reason, message) = match self.dropping_at {
            _ if suspects.is_empty() => {
                ("NoFirewall", "no other program filters forwarded packets".to_owned())
            }
            None => ("NoDropsSeen", format!("forwarded packets are filtered by {suspects}")),
            Some(_) => (
                "ForwardingDropped",
                format!(
                    "most packets that this node forwards for pods, Services and other nodes are dropped, probably by \
                     the host's firewall: {suspects}. {manage}{}",
                    manual_fix(cluster_ports)
                ),
            ),
        };
        Condition::new(CONDITION_FIREWALL_DROPS, self.dropping_at.is_some(), reason, message + &failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(table: &str, hook: Hook, drops: bool) -> BaseChain {
        BaseChain { family: "ip", table: table.to_owned(), chain: "c".to_owned(), hook, priority: 0, drops }
    }

    #[test]
    fn suspects_are_foreign_forward_chains_and_those_that_drop_come_alone() {
        let mut chains = vec![
            chain("netwrangler", Hook::Forward, false),
            chain("litek8s-mesh", Hook::Forward, false),
            chain("filter", Hook::Input, true),
        ];
        assert_eq!(suspects(&chains, "nat\n"), [""; 0]);
        assert_eq!(suspects(&chains, "nat\nfilter\n"), ["chain FORWARD of iptables-legacy"]);
        chains.push(chain("firewalld", Hook::Forward, false));
        assert_eq!(suspects(&chains, ""), ["chain c of table ip firewalld"]);
        chains.push(chain("filter", Hook::Forward, true));
        assert_eq!(suspects(&chains, ""), ["chain c of table ip filter (policy drop)"]);
    }

    #[test]
    fn drops_are_reported_from_a_majority_until_packets_pass_or_none_come() {
        let (mut detector, start) = (DropDetector::default(), Instant::now());
        for (second, arrived, passed, reason) in [
            (0, 500, 0, "NoDropsSeen"),
            (4, 600, 90, "NoDropsSeen"),
            (8, 601, 90, "NoDropsSeen"),
            (12, 611, 91, "ForwardingDropped"),
            (16, 611, 91, "ForwardingDropped"),
            (20, 621, 101, "NoDropsSeen"),
            (24, 5, 0, "ForwardingDropped"),
            (200, 5, 0, "NoDropsSeen"),
        ] {
            detector.observe(Counts { arrived, passed }, start + Duration::from_secs(second));
            assert_eq!(
                detector.condition(&["a chain".to_owned()], true, &BTreeSet::new(), None).reason,
                reason,
                "at {second} s"
            );
        }
    }
}
