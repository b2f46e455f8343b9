//! The loop that probes this node's links by ARP and neighbour solicitation, and publishes who answers.
//!
//! | it probes | how often | see |
//! | --- | --- | --- |
//! | the router of each VipNetwork | every 10 s, or in each round while the network has VIPs | [`routers`] |
//! | one VIP of each monitored node | in each round, and in quick rounds when it falls silent | [`monitor`] |
//! | neighbours that the mesh has lost | in quick rounds | [`Lan`] |
//! | the election's VIPs and reference hosts | in each round while no API server answers | [`election`] |
//!
//! Every answer counts for all four, whichever of them sent the probe. Only the detection of address conflicts
//! (RFC 5227) has probes of its own.
//!
//! # Metrics: Agents
//!
//! - `litek8s_agent_unreachable_neighbours` (gauge): Other nodes that this node reports as unreachable in its Lease.
//! - `litek8s_agent_probes_missed_total` (counter): Unanswered probes for VIPs on other nodes that had answered
//!   before.

mod election;
mod monitor;
mod networks;
mod routers;
mod socket;

use futures::FutureExt;
use litek8s_daemon::metrics::Metrics;
use litek8s_kernel::Claim;
use litek8s_liveness::probes::ROUND_INTERVAL;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::lan::Lan;
use crate::probe_results::{MeshProbes, ProbeResults, send_if_changed};
use crate::probe_targets::{Probe, RoundRequest, Routers, VipTargets};
use election::ElectionRound;
pub(crate) use monitor::Monitor;
use networks::Networks;
use socket::Socket;

/// How many answers are read in a row. The limit keeps a flood of ARP from stopping the rounds or the heartbeat.
const MAX_BACKLOG: usize = 1024;

/// The state of the loop.
pub(super) struct LinkProber {
    results: ProbeResults,
    vip_targets: watch::Receiver<VipTargets>,
    routers: watch::Receiver<Routers>,
    round_requests: watch::Receiver<Option<RoundRequest>>,
    socket: Socket,
    networks: Networks,
    monitor: Monitor,
    next_round: Instant,
    election: Option<ElectionRound>,
    missed_probes: Counter,
    unreachable_nodes: Gauge,
}

impl LinkProber {
    pub(super) fn new(results: &ProbeResults, metrics: &Metrics) -> Self {
        let (missed_probes, unreachable_nodes) = (Counter::default(), Gauge::default());
        metrics.register(|registry| {
            let help = "Probes that a neighbour's VIP did not answer";
            registry.register("litek8s_agent_probes_missed", help, missed_probes.clone());
            let help = "Nodes that this one finds unreachable";
            registry.register("litek8s_agent_unreachable_neighbours", help, unreachable_nodes.clone());
        });
        Self {
            results: results.clone(),
            vip_targets: results.vip_targets.subscribe(),
            routers: results.routers.subscribe(),
            round_requests: results.round_request.subscribe(),
            socket: Socket::default(),
            networks: Networks::default(),
            monitor: Monitor::default(),
            next_round: Instant::now(),
            election: None,
            missed_probes,
            unreachable_nodes,
        }
    }

    /// Probes until the view of reachability may have changed. It waits for `mesh` itself, because cancelling it
    /// could lose probes that have already been counted as sent.
    pub(super) async fn run_until_change(&mut self, lan: &mut Lan, mesh: &mut watch::Receiver<MeshProbes>) {
        // The heartbeat runs in the same task, and reading from a socket that is never empty does not yield.
        tokio::task::yield_now().await;
        if lan.due().is_none() {
            self.networks = Networks::default();
        }
        for _ in 0..MAX_BACKLOG {
            let next_round = (!self.monitor.is_idle()).then_some(self.next_round);
            let election = self.election.as_ref().map(|round| round.end);
            let due =
                [next_round, self.monitor.quick_round_due(), election, lan.due()].into_iter().flatten().min();
            if due.is_none() && self.round_requests.borrow().is_none() {
                self.socket.close();
            }
            let has_changed = tokio::select! {
                Ok(()) = mesh.changed() => true,
                (claim, is_reply) = self.socket.receive() => self.record(lan, claim, is_reply),
                () = sleep_until(due.unwrap_or(self.next_round)), if due.is_some() => self.run_due_rounds(lan).await,
                Ok(()) = self.vip_targets.changed() => {
                    let probes = self.monitor.add_targets(&self.vip_targets.borrow());
                    self.probe_new_hosts(probes).await
                }
                Ok(()) = self.routers.changed() => {
                    let probes = self.monitor.routers.set(&self.routers.borrow());
                    self.probe_new_hosts(probes).await
                }
                Ok(()) = self.round_requests.changed(), if election.is_none() => {
                    self.start_election_round().await;
                    false
                }
            };
            if has_changed {
                return;
            }
        }
    }

    /// Records a host's claim to an address. Returns whether the host is a probed neighbour.
    fn record(&mut self, lan: &mut Lan, claim: Claim, is_reply: bool) -> bool {
        let now = Instant::now();
        self.monitor.record(claim, now);
        if let Some(round) = &mut self.election {
            round.record(claim, is_reply);
        }
        lan.claimed(claim.address, claim.mac, now)
    }

    /// Ends the rounds that are due, and starts the next ones. Returns whether the view may have changed.
    async fn run_due_rounds(&mut self, lan: &mut Lan) -> bool {
        // On a busy machine an answer may be waiting when its round ends. `now` is taken first, so that no round ends
        // before its answers have been read.
        let (now, mut has_changed) = (Instant::now(), false);
        for _ in 0..MAX_BACKLOG {
            let Some((claim, is_reply)) = self.socket.receive().now_or_never() else { break };
            has_changed |= self.record(lan, claim, is_reply);
        }
        if let Some(round) = self.election.take_if(|round| round.end <= now) {
            self.results.round.send_replace(round.result);
        }
        // A quick round that cannot be sent gets no answer from its reference host, and so does not count.
        self.socket.send(self.monitor.quick_round(now)).await;
        if self.next_round <= now {
            self.next_round = now + ROUND_INTERVAL;
            self.missed_probes.inc_by(self.monitor.missed_probes());
            // Targets are dropped only now. When other monitors make a dead node's VIPs move, the quick rounds here
            // are about to end, and the next holder needs their verdict.
            self.monitor.set_targets(&self.vip_targets.borrow());
            let is_probed =
                |router: &Probe| self.election.as_ref().is_some_and(|round| round.includes(router));
            let probes = self.monitor.round(now, is_probed);
            self.send_or_discard(probes).await;
        }
        has_changed |= self.publish();
        if lan.due().is_some_and(|due| due <= now) {
            self.socket.send(self.networks.round(lan).await).await;
            has_changed = true;
        }
        has_changed
    }

    /// Probes hosts without waiting for the next round: a node that is cut off before any host has answered would
    /// never find itself isolated. Returns whether the view may have changed.
    async fn probe_new_hosts(&mut self, probes: Vec<Probe>) -> bool {
        self.socket.send(probes).await;
        self.publish()
    }

    async fn start_election_round(&mut self) {
        let Some(request) = self.round_requests.borrow_and_update().clone() else { return };
        self.send_or_discard(election::probes(&request)).await;
        self.election = Some(ElectionRound::new(request, Instant::now()));
    }

    async fn send_or_discard(&mut self, probes: Vec<Probe>) {
        for interface in self.socket.send(probes).await {
            self.monitor.discard(&interface);
        }
    }

    /// Publishes who answers. Returns whether the results for the monitored nodes have changed.
    fn publish(&mut self) -> bool {
        let (results, report) = (&self.results, self.monitor.report(Instant::now()));
        let before = results.monitor_report.borrow().clone();
        if before.unreachable != report.unreachable {
            tracing::warn!(nodes = ?report.unreachable, "the set of nodes that do not answer neighbour probes changed");
        }
        if !report.absent.is_subset(&before.absent) {
            tracing::warn!(nodes = ?report.absent, "neighbours answer for no address while the router answers, reporting them as absent");
        }
        let is_isolated = self.monitor.is_isolated();
        if send_if_changed(&results.is_isolated, is_isolated) && is_isolated {
            tracing::warn!("no router or node answers neighbour probes; this node may be cut off");
        }
        self.unreachable_nodes.set(i64::try_from(report.unreachable.len()).unwrap_or(i64::MAX));
        send_if_changed(&results.router_states, self.monitor.routers.states());
        let has_changed = send_if_changed(&results.vips, self.monitor.results(&report));
        send_if_changed(&results.monitor_report, report);
        has_changed
    }
}
