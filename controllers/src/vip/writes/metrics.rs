//! Prometheus metrics of the VIP controller: where VIPs are, how many have no node and why, and what was done.
//!
//! # Metrics: Controllers
//!
//! - `litek8s_vip_addresses` (gauge, by `state`): VIPs that Services request, by state: `ready` (configured on a
//!   node), `pending` (assigned to a node, but not configured yet) or `unplaced`.
//! - `litek8s_vip_unplaced_addresses` (gauge, by `reason`): VIPs without a node, by the reason in the Service's
//!   condition.
//! - `litek8s_vip_services` (gauge, by `state`): Services with VIPs, by the worst state among their VIPs.
//! - `litek8s_vip_info` (gauge, by `namespace`, `service`, `address`, `node`, `state`): Always 1, for every VIP that
//!   a Service requests.
//! - `litek8s_vip_node_addresses` (gauge, by `node`): VIPs that are assigned to the node.
//! - `litek8s_vip_nodes` (gauge, by `state`): Nodes, by state: `dead`, `ineligible` (not ready, excluded or drained),
//!   `no_agent` (the agent is missing or unresponsive), `degraded` (cannot serve some VipNetwork) or `eligible`.
//! - `litek8s_vip_shared_addresses` (gauge): Assigned VIPs that several Services share.
//! - `litek8s_vip_held_moves` (gauge): Rebalancing moves that are delayed by `stabilizationSeconds` or
//!   `maxMovesPerMinute`.
//! - `litek8s_vip_node_capacity` (gauge): The number of VIPs for which one node has firewall marks, route tables and
//!   priorities.
//! - `litek8s_vip_config_accepted` (gauge): 1 when the VipConfig is accepted, 0 when it is refused or missing.
//! - `litek8s_vip_network_addresses` (gauge, by `network`): Addresses in the VipNetwork that can be VIPs.
//! - `litek8s_vip_network_used_addresses` (gauge, by `network`): Assigned VIPs in the VipNetwork.
//! - `litek8s_vip_pool_free_addresses` (gauge, by `network`): Free addresses in the VipNetwork's pool. Exported only
//!   for a VipNetwork that has a pool.
//! - `litek8s_vip_network_ready` (gauge, by `network`): 1 when the VipNetwork is in effect.
//! - `litek8s_vip_assignments_total` (counter): VIPs that were assigned to a node.
//! - `litek8s_vip_moves_total` (counter): VIPs that moved to another node.
//! - `litek8s_vip_releases_unanswered_total` (counter): Moves in which the previous node did not confirm in time that
//!   it had released the VIP.
//! - `litek8s_vip_write_failures_total` (counter): Writes by the VIP controller that the API refused or did not
//!   answer.
//! - `litek8s_vip_decision_seconds` (histogram): The time to compute the placement of all VIPs.
//! - `litek8s_vip_handover_seconds` (histogram): The time from the decision to move a VIP until it is configured on
//!   the new node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use litek8s_daemon::metrics::{GaugeFamily, Gauges, Metrics};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

use crate::runtime::counter;
use crate::vip::inputs::{AddressKey, Node};
use crate::vip::placement::decision::Decision;
use crate::vip::placement::note::NoteKind;
use crate::vip::placement::report::{AddressState, NetworkReport};

/// Histogram buckets for the duration of a decision, in seconds.
const SECONDS: [f64; 8] = [0.0005, 0.002, 0.005, 0.02, 0.05, 0.2, 1.0, 5.0];
/// The same for a hand-over.
const HANDOVER_SECONDS: [f64; 8] = [0.05, 0.1, 0.15, 0.25, 0.5, 1.0, 3.0, 10.0];

/// Since when each VIP has been on its way to another node.
pub(crate) type Moving = BTreeMap<AddressKey, Instant>;

/// The metrics; clones share their values.
#[derive(Debug, Clone)]
pub(crate) struct VipMetrics {
    assignments: Counter,
    moves: Counter,
    unanswered: Counter,
    failures: Counter,
    seconds: Histogram,
    handovers: Histogram,
    state: Gauges,
}

impl VipMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let own = Self {
            assignments: counter(metrics, "litek8s_vip_assignments", "VIPs that got a place"),
            moves: counter(metrics, "litek8s_vip_moves", "VIPs that went to another node"),
            unanswered: counter(
                metrics,
                "litek8s_vip_releases_unanswered",
                "VIPs whose old node did not confirm the release in time",
            ),
            failures: counter(metrics, "litek8s_vip_write_failures", "Writes to the API that failed"),
            seconds: Histogram::new(SECONDS),
            handovers: Histogram::new(HANDOVER_SECONDS),
            state: Gauges::default(),
        };
        metrics.register(|registry| {
            registry.register(
                "litek8s_vip_decision_seconds",
                "How long it takes to decide where every VIP belongs",
                own.seconds.clone(),
            );
            registry.register(
                "litek8s_vip_handover_seconds",
                "How long it takes from the decision to move a VIP until its new node reports it in place",
                own.handovers.clone(),
            );
        });
        own.state.register(metrics);
        own
    }

    /// Records a decision and how long it took.
    pub(crate) fn decided(&self, nodes: &[Node], decision: &Decision, took: Duration) {
        self.seconds.observe(took.as_secs_f64());
        self.state.set(state(decision).into_iter().chain([eligibility(nodes)]).collect());
    }

    /// Notes the hand-overs that a decision begins, and records the duration of those that it finds complete. One whose
    /// VIP loses its place or its Service on the way is not recorded.
    pub(crate) fn time_handovers(&self, moving: &mut Moving, decision: &Decision, now: Instant) {
        let intents = &decision.memory.intents;
        for (key, _) in intents.iter().filter(|(_, intent)| intent.moved.is_some()) {
            moving.entry(key.clone()).or_insert(now);
        }
        moving.retain(|key, since| {
            if intents.contains_key(key) {
                return true;
            }
            let services = decision.services.iter().filter(|service| service.key == key.0);
            let mut addresses = services.flat_map(|service| &service.addresses);
            let found = addresses.find(|address| address.text.parse::<IpAddr>() == Ok(key.1));
            match found.map(|address| &address.state) {
                Some(AddressState::Pending) => true,
                Some(AddressState::Ready) => {
                    self.handovers.observe(now.duration_since(*since).as_secs_f64());
                    false
                }
                Some(AddressState::Unplaced(_)) | None => false,
            }
        });
    }

    /// Counts an Event.
    pub(crate) fn noted(&self, kind: NoteKind) {
        match kind {
            NoteKind::VipAssigned => self.assignments.inc(),
            NoteKind::VipMoved => self.moves.inc(),
            NoteKind::VipReleaseUnanswered => self.unanswered.inc(),
            NoteKind::VipUnplaced
            | NoteKind::VipConflict
            | NoteKind::MdnsNameRefused
            | NoteKind::ConfigRefused
            | NoteKind::ConfigDegraded
            | NoteKind::NetworkDisabled
            | NoteKind::NetworkDegraded
            | NoteKind::GatewayReady
            | NoteKind::GatewayClosed
            | NoteKind::GatewayRefused
            | NoteKind::GatewayDegraded => return,
        };
    }

    /// Counts failed writes.
    pub(crate) fn failed(&self, count: usize) {
        self.failures.inc_by(u64::try_from(count).unwrap_or(u64::MAX));
    }

    /// Removes the gauges: another process makes the decisions from now on and reports its own.
    pub(crate) fn ended(&self) {
        self.state.set(Vec::new());
    }
}

/// The nodes, each by the gravest reason why it gets no VIPs.
fn eligibility(nodes: &[Node]) -> GaugeFamily {
    let mut counts = BTreeMap::new();
    for node in nodes {
        let states = [
            ("dead", node.dead.is_some()),
            ("ineligible", node.ineligible.is_some()),
            ("no_agent", node.no_new_vips.is_some()),
            ("degraded", !node.unavailable.is_empty()),
            ("eligible", true),
        ];
        let gravest = states.iter().position(|(_, holds)| *holds);
        for (at, (state, _)) in states.into_iter().enumerate() {
            *counts.entry(state).or_default() += i64::from(Some(at) == gravest);
        }
    }
    counted("litek8s_vip_nodes", "Nodes, by whether they can take VIPs", &["state"], counts)
}

/// The gauges that describe a decision.
fn state(decision: &Decision) -> Vec<GaugeFamily> {
    let mut addresses = BTreeMap::from([("pending", 0), ("ready", 0), ("unplaced", 0)]);
    let mut services = addresses.clone();
    let mut unplaced: BTreeMap<&str, i64> = BTreeMap::new();
    let mut nodes: BTreeMap<&str, i64> = BTreeMap::new();
    let mut info = Vec::new();
    let mut users: BTreeMap<&str, i64> = BTreeMap::new();
    for service in &decision.services {
        let mut worst = "ready";
        for address in &service.addresses {
            let state = match address.state {
                AddressState::Ready => "ready",
                AddressState::Pending => "pending",
                AddressState::Unplaced(reason) => {
                    *unplaced.entry(reason).or_default() += 1;
                    "unplaced"
                }
            };
            *addresses.entry(state).or_default() += 1;
            worst = if worst == "unplaced" || state == "ready" { worst } else { state };
            let node = address.node.as_deref().unwrap_or_default();
            if !node.is_empty() {
                let count = users.entry(&address.text).or_default();
                *nodes.entry(node).or_default() += i64::from(*count == 0);
                *count += 1;
            }
            let labels =
                [&service.key.namespace, &service.key.name, &address.text, node, state].map(str::to_owned);
            info.push((labels.to_vec(), 1));
        }
        *services.entry(worst).or_default() += 1;
    }
    let config = decision.config.as_ref();
    let flag = |good: bool| i64::from(good);
    let capacity = config.map_or(0, |config| i64::try_from(config.capacity).unwrap_or(i64::MAX));
    let network = |name, help, value: fn(&NetworkReport) -> i64| GaugeFamily {
        name,
        help,
        labels: &["network"],
        series: decision.networks.iter().map(|found| (vec![found.name.clone()], value(found))).collect(),
    };
    vec![
        counted(
            "litek8s_vip_addresses",
            "VIPs that Services list, by how far they are",
            &["state"],
            addresses,
        ),
        counted("litek8s_vip_unplaced_addresses", "VIPs without a place, by reason", &["reason"], unplaced),
        counted(
            "litek8s_vip_services",
            "Services with VIPs, by the VIP that is least far",
            &["state"],
            services,
        ),
        counted("litek8s_vip_node_addresses", "VIPs placed on a node", &["node"], nodes),
        GaugeFamily {
            name: "litek8s_vip_info",
            help: "Every VIP that a Service lists, with its node and how far it is; always 1",
            labels: &["namespace", "service", "address", "node", "state"],
            series: info,
        },
        GaugeFamily::single(
            "litek8s_vip_shared_addresses",
            "Placed VIPs that several Services use",
            users.values().map(|count| i64::from(*count > 1)).sum(),
        ),
        GaugeFamily::single(
            "litek8s_vip_held_moves",
            "Moves for balance that are wanted and held back",
            i64::try_from(decision.memory.pending_moves.len()).unwrap_or(i64::MAX),
        ),
        GaugeFamily::single(
            "litek8s_vip_node_capacity",
            "VIPs that a node has marks, route tables and priorities for",
            capacity,
        ),
        GaugeFamily::single(
            "litek8s_vip_config_accepted",
            "Whether the VipConfig is accepted; when it is not, the last accepted one is in force",
            flag(config.is_some_and(|config| config.verdict.good)),
        ),
        network("litek8s_vip_network_addresses", "Addresses of a VipNetwork that can be VIPs", |found| {
            found.size
        }),
        network("litek8s_vip_network_used_addresses", "VIPs placed in a VipNetwork", |found| found.used),
        GaugeFamily {
            name: "litek8s_vip_pool_free_addresses",
            help: "Free addresses in a VipNetwork's pool",
            labels: &["network"],
            series: decision
                .networks
                .iter()
                .filter_map(|found| Some((vec![found.name.clone()], found.free?)))
                .collect(),
        },
        network("litek8s_vip_network_ready", "Whether a VipNetwork is in force", |found| {
            i64::from(found.ready.good)
        }),
    ]
}

fn counted(
    name: &'static str,
    help: &'static str,
    labels: &'static [&'static str],
    counts: BTreeMap<&str, i64>,
) -> GaugeFamily {
    let series = counts.into_iter().map(|(value, count)| (vec![value.to_owned()], count)).collect();
    GaugeFamily { name, help, labels, series }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vip::fixture::{decide, execute, inputs, service};
    use crate::vip::placement::memory::Memory;

    #[test]
    fn a_decision_is_told_by_state_reason_node_and_network() {
        let mut inputs = inputs();
        let listed = ["203.0.113.10", "203.0.113.11", "198.51.100.1"];
        inputs.networks[0].spec.pool = vec!["203.0.113.11-203.0.113.14".into()];
        inputs.networks[0].spec.pool_only = Some(false);
        inputs.services = vec![service("web", &listed, &[("a", 1)]), service("idle", &["203.0.113.20"], &[])];
        let (registry, decision) = (Metrics::default(), decide(&inputs, &Memory::default()));
        let metrics = VipMetrics::new(&registry);
        inputs.nodes[0].dead = Some("no answer".into());
        metrics.decided(&inputs.nodes, &decision, Duration::from_millis(1));
        metrics.noted(NoteKind::VipMoved);
        let text = registry.encode().unwrap();
        for line in [
            "litek8s_vip_addresses{state=\"pending\"} 2",
            "litek8s_vip_addresses{state=\"ready\"} 0",
            "litek8s_vip_addresses{state=\"unplaced\"} 2",
            "litek8s_vip_unplaced_addresses{reason=\"NoNetwork\"} 1",
            "litek8s_vip_unplaced_addresses{reason=\"NoReadyEndpoint\"} 1",
            "litek8s_vip_services{state=\"unplaced\"} 2",
            "litek8s_vip_node_addresses{node=\"a\"} 2",
            "litek8s_vip_node_capacity 127",
            "litek8s_vip_nodes{state=\"dead\"} 1",
            "litek8s_vip_nodes{state=\"degraded\"} 0",
            "litek8s_vip_held_moves 0",
            "litek8s_vip_config_accepted 1",
            "litek8s_vip_network_addresses{network=\"public\"} 253",
            "litek8s_vip_pool_free_addresses{network=\"public\"} 3",
            "litek8s_vip_network_ready{network=\"public\"} 1",
            "litek8s_vip_moves_total 1",
            "litek8s_vip_decision_seconds_count 1",
        ] {
            assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
        }
        let info =
            "namespace=\"default\",service=\"web\",address=\"203.0.113.10\",node=\"a\",state=\"pending\"";
        assert!(text.contains(&format!("litek8s_vip_info{{{info}}} 1")), "{text}");
        metrics.ended();
        assert!(!registry.encode().unwrap().contains("litek8s_vip_addresses{"));
    }

    #[test]
    fn a_handover_lasts_until_the_new_node_has_the_vip_in_place() {
        let (registry, start) = (Metrics::default(), Instant::now());
        let metrics = VipMetrics::new(&registry);
        let (mut inputs, mut memory, mut moving) = (inputs(), Memory::default(), Moving::new());
        // The first placement is no hand-over. The endpoint moves at second 2, and its node reports at second 6.
        for second in 0..9_u64 {
            let node = if second < 2 { "a" } else { "b" };
            inputs.services = vec![service("web", &["203.0.113.10"], &[(node, 1)])];
            for address in &mut inputs.addresses {
                address.ready = address.spec.node == "a" || second >= 6;
            }
            let decision = decide(&inputs, &memory);
            metrics.time_handovers(&mut moving, &decision, start + Duration::from_secs(second));
            execute(&mut inputs, &decision.actions);
            memory = decision.memory;
        }
        let text = registry.encode().unwrap();
        for line in ["litek8s_vip_handover_seconds_count 1", "litek8s_vip_handover_seconds_sum 4.0"] {
            assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
        }
    }
}
