//! The single task that owns this node's VIPs. It gives all events to the pure [`NodeState`], and runs a pass when that
//! or the kernel has changed.

mod advertise;
mod pass;
mod probes;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use ipnet::IpNet;
use litek8s_client::Client;
use litek8s_client::diagnostics::Slot;
use litek8s_daemon::backoff::Exponential;
use litek8s_kernel::{Monitor, Notice};
use litek8s_liveness::AgentReport;
use litek8s_plan::mesh::MeshGateways;
use litek8s_plan::{Flow, Op, VipPorts};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::client_gateways::ClientGateways;
use crate::departure;
use crate::probe_targets::{RoundRequest, Routers};
use crate::vip::bgp::Bgp;
use crate::vip::bypass::BypassCheck;
use crate::vip::dataplane::Dataplane;
use crate::vip::detect::{Ours, Questions};
use crate::vip::egress::GatewaySource;
use crate::vip::handover::{self, HandoverTasks};
use crate::vip::mdns::Publication;
use crate::vip::metrics::AgentMetrics;
use crate::vip::node_plan::TableId;
pub(crate) use crate::vip::node_state::Event;
use crate::vip::node_state::{FULL_PASS, NodeState, SETTLE_MOVES};
use crate::vip::session::StatusPatch;
use crate::vip::state::StateFile;
use crate::vip::survey::Survey;
use crate::vip::unguarded::UnguardedPods;

/// If more time than this passed since the last pass, the process was suspended. Addresses may have expired and moved
/// to other nodes meanwhile, and the known objects are as old.
pub(super) const ASLEEP: Duration = Duration::from_secs(40);
/// How often the WireGuard interfaces that lead to gateway pods are polled: the kernel sends no notification when their
/// owner changes them.
const TUNNEL_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for further changes of the kernel. It doubles while another program keeps reverting ours.
const SETTLE_KERNEL: Exponential = Exponential::new(Duration::from_millis(20), Duration::from_secs(5));
/// The pause after a failed pass. It doubles up to the interval of full comparisons.
const RETRY: Exponential = Exponential::new(Duration::from_millis(250), FULL_PASS);

/// The state of the node, and its connections to the kernel, the API and the other tasks.
pub(crate) struct Owner {
    pub(crate) state: NodeState,
    pub(crate) dataplane: Dataplane,
    pub(crate) file: StateFile,
    pub(crate) bgp: Bgp,
    pub(crate) tasks: Tasks,
    pub(crate) outputs: Outputs,
    /// Records events, and makes the watches list all objects again.
    pub(crate) client: Client,
    pub(crate) metrics: AgentMetrics,
    /// Whether the machine is shutting down.
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) survey: Survey,
    pub(crate) logged: report::Logged,
    /// When the owner last ran, by the monotonic and by the system clock.
    pub(crate) last_run: Option<(Instant, SystemTime)>,
}

/// The tasks that work for the owner.
pub(crate) struct Tasks {
    pub(crate) patches: mpsc::Sender<StatusPatch>,
    /// The addresses to probe for conflicts.
    pub(crate) questions: mpsc::Sender<Questions>,
    /// The VIPs and the addresses of pools for which claims of other hosts are reported.
    pub(crate) ours: watch::Sender<Ours>,
    pub(crate) pools: watch::Sender<Ours>,
    /// The routers to probe.
    pub(crate) routers: watch::Sender<Routers>,
    /// Requests the next round of the election's probes.
    pub(crate) rounds: watch::Sender<Option<RoundRequest>>,
    /// The names to answer for.
    pub(crate) mdns: watch::Sender<BTreeMap<String, Publication>>,
    pub(crate) handover: HandoverTasks,
    pub(crate) bypass: BypassCheck,
    pub(crate) unguarded: UnguardedPods,
}

/// What the agent's other components read.
pub(crate) struct Outputs {
    /// Cancelled once all API objects are known and applied.
    pub(crate) synced: CancellationToken,
    /// The annotations of the agent's Lease.
    pub(crate) lease: watch::Sender<AgentReport>,
    /// The gateways that concern the mesh.
    pub(crate) over_mesh: watch::Sender<Option<MeshGateways>>,
    /// The VIPs that this node holds or would take over, with their ports.
    pub(crate) ports: watch::Sender<BTreeMap<IpNet, VipPorts>>,
    /// The gateways that select their clients; `None` while they are neither saved nor listed.
    pub(crate) client_gateways: watch::Sender<Option<ClientGateways>>,
    /// Tells the gate for pods that the gateways are in the kernel.
    pub(crate) gateway_source: watch::Sender<GatewaySource>,
    /// Whether this node has VIPs, including those that it is releasing.
    pub(crate) holds: watch::Sender<bool>,
    /// The entries for `litek8s doctor` on this node.
    pub(crate) diagnostics: Slot,
}

impl Owner {
    /// Runs until `shutdown`. It leaves the kernel's state in place, with lifetimes long enough to start another agent.
    pub(crate) async fn run(
        mut self,
        mut monitor: Monitor,
        mut events: mpsc::Receiver<Event>,
        shutdown: CancellationToken,
    ) {
        self.inherit().await;
        let [mut full, mut tunnels] = [FULL_PASS, TUNNEL_POLL_INTERVAL].map(tokio::time::interval);
        full.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tunnels.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut due, mut failures) = (None, 0);
        loop {
            let pools_due = self.probe_pools();
            // Each branch says how soon it needs a pass, if it needs one.
            let delay = tokio::select! {
                biased;
                () = shutdown.cancelled() => return self.stop().await,
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    // A claim, or the successor of a lingering VipAddress, may be queued behind the deadline that it met.
                    // Later events wait, so that they cannot starve the pass.
                    for _ in 0..events.len() {
                        let Ok(event) = events.try_recv() else { break };
                        self.receive(event);
                    }
                    due = self.timed_pass(&mut failures).await;
                    None
                }
                () = tokio::time::sleep_until(pools_due.unwrap_or_else(Instant::now)), if pools_due.is_some() => None,
                () = self.bgp.changed() => Some(SETTLE_MOVES),
                Some(event) = events.recv() => Some(self.receive(event)),
                Some(notice) = self.tasks.handover.notices.recv() => self.receive_notice(&notice).then_some(SETTLE_MOVES),
                notice = monitor.next() => match notice {
                    Some(Notice::ForeignRoute) if !self.depends_on_routes() => None,
                    Some(Notice::PodRoute) if self.dataplane.next_hops.is_empty() => None,
                    Some(notice) => Some(self.settle_kernel(notice)),
                    None => self.reopen(&mut monitor).await,
                },
                _ = tunnels.tick(), if !self.dataplane.tunnels.is_empty() => {
                    self.dataplane.have_tunnels_changed().await.then_some(Duration::ZERO)
                }
                _ = full.tick() => {
                    self.dataplane.next_hops.invalidate();
                    self.dataplane.invalidate();
                    Some(Duration::ZERO)
                }
                table = self.dataplane.writers.changed() => {
                    self.dataplane.table_changed(table);
                    Some(self.settle_kernel(Notice::Nft))
                }
                () = self.tasks.unguarded.changed() => Some(SETTLE_MOVES),
                () = self.tasks.bypass.changed() => Some(SETTLE_MOVES),
                () = self.dataplane.forgetting.done() => {
                    self.dataplane.continue_forgetting();
                    None
                }
            };
            due = due.into_iter().chain(delay.map(|delay| Instant::now() + delay)).min();
        }
    }

    /// Whether the routes of other programs matter: for the next hops of gateway pods, or to detect a link.
    fn depends_on_routes(&self) -> bool {
        !self.dataplane.next_hops.is_empty() || self.state.index.undeclared().next().is_some()
    }

    /// Reads what an earlier agent has left in the kernel.
    async fn inherit(&mut self) {
        let table = self.dataplane.writers.table(TableId::Handover).read().await.ok().flatten();
        let mut vips: BTreeMap<IpAddr, String> = table.iter().flat_map(handover::draining).collect();
        match self.dataplane.kernel.observe().await {
            Ok(observed) => {
                vips.extend(observed.addresses.into_keys().map(|key| (key.address.addr(), key.interface)))
            }
            Err(error) => tracing::warn!(%error, "failed to read the VIPs of the previous agent, continuing"),
        }
        self.state.inherit(vips, table.is_some() || self.tasks.handover.was_forwarding, Instant::now());
        self.state.hidden = std::mem::take(&mut self.dataplane.writers.inherited_hidden);
    }

    async fn stop(mut self) {
        let is_stopping = *self.stopping.borrow();
        if is_stopping {
            // On a machine that is shutting down, no other agent takes over.
            self.bgp.cease().await;
        } else if self.state.is_connected() {
            self.dataplane.extend_lifetimes().await;
        }
        // The kernel goes on serving draining connections unless the machine stops. `stopping` is only set on a node
        // that still had VIPs or pods.
        if !self.state.handovers.drains().is_empty() && (is_stopping || departure::machine_stops().await) {
            self.tasks.handover.abandon_drains();
        }
        self.dataplane.finish_forgetting().await;
        self.file.close().await;
    }

    /// Gives an event to the state, and returns how long to wait for further ones before the next pass.
    fn receive(&mut self, event: Event) -> Duration {
        self.state.api.last_contact = self.client.diagnostics().server_contact().map(Instant::from_std);
        if matches!(event, Event::Gateway(_) | Event::Route(_)) {
            // The routes to a pod go with its link, of which no notice tells.
            self.dataplane.invalidate();
        }
        let ends_round = matches!(event, Event::Round(_));
        let delay = self.state.update(event, Instant::now());
        if ends_round {
            self.tasks.rounds.send_if_modified(|request| {
                request.as_mut().map(|last| self.state.next_round(last)).is_some()
            });
        }
        delay
    }

    /// Returns whether a pass is needed.
    fn receive_notice(&mut self, notice: &handover::Notice) -> bool {
        match *notice {
            handover::Notice::Released(release) => self.state.released(release, Instant::now()),
            handover::Notice::Drained(vip, released) => {
                let has_ended = self.state.handovers.drained(vip, released);
                self.tasks.handover.publish(&self.state.handovers);
                if has_ended {
                    // Closed connections are left, and the open ones of this node's pods.
                    self.dataplane.forget(&[Op::Forget(Flow::Address(vip))], &BTreeSet::from([vip]));
                }
                has_ended
            }
        }
    }

    fn settle_kernel(&mut self, notice: Notice) -> Duration {
        tracing::trace!(?notice, "the kernel changed");
        self.dataplane.invalidate();
        if notice != Notice::Nft {
            self.dataplane.next_hops.invalidate();
        }
        SETTLE_KERNEL.delay(self.dataplane.repairs)
    }

    /// Subscribes to the kernel's notifications again after they have ended.
    async fn reopen(&mut self, monitor: &mut Monitor) -> Option<Duration> {
        match self.dataplane.monitor() {
            Ok(opened) => {
                *monitor = opened;
                Some(self.settle_kernel(Notice::Lost))
            }
            Err(error) => {
                tracing::error!(%error, retry = true, "failed to watch the kernel's network state, retrying");
                tokio::time::sleep(RETRY.delay(0)).await;
                None
            }
        }
    }

    /// Detects that this process was suspended for a while, and returns whether it was since the last call.
    fn detect_suspension(&mut self) -> bool {
        let now = (Instant::now(), SystemTime::now());
        let was_suspended = self.last_run.replace(now).is_some_and(|before| slept(before, now));
        if was_suspended {
            tracing::warn!("agent was suspended; expired VIPs are restored only after a relist or probes");
            self.state.suspended();
            self.dataplane.invalidate();
            self.client.reconnect();
        }
        was_suspended
    }

    /// Runs one pass, and counts the consecutive `failures`. Returns when the next pass is due.
    async fn timed_pass(&mut self, failures: &mut u32) -> Option<Instant> {
        let started = Instant::now();
        let result = self.pass().instrument(tracing::debug_span!("vip_pass")).await;
        self.metrics.passes.inc();
        self.metrics.seconds.observe(started.elapsed().as_secs_f64());
        let error = match result {
            Ok(needs_check) => {
                *failures = 0;
                let survey = self.survey.deadline.filter(|time| *time > started);
                let check = needs_check.then(|| Instant::now() + SETTLE_KERNEL.delay(self.dataplane.repairs));
                let deadlines = [self.state.deadline(started), self.bgp.sessions.deadline(), survey, check];
                return deadlines.into_iter().flatten().min();
            }
            Err(error) => error,
        };
        self.metrics.failures.inc();
        self.dataplane.abandon_pass();
        let delay = RETRY.delay(*failures);
        *failures += 1;
        tracing::warn!(
            error = format!("{error:#}"),
            ?delay,
            retry = true,
            "failed to apply the VIPs and gateways of this node, retrying"
        );
        Some(Instant::now() + delay)
    }
}

/// Whether this process was suspended between two passes. While the machine sleeps, the monotonic clock and the
/// lifetimes of addresses stand still, so only the system clock shows it. Setting that clock may cause an unnecessary
/// pass.
fn slept(before: (Instant, SystemTime), now: (Instant, SystemTime)) -> bool {
    let by_the_wall = now.1.duration_since(before.1).unwrap_or_default();
    (now.0 - before.0).max(by_the_wall) > ASLEEP
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_was_suspended_has_slept() {
        let (looked, seconds) = ((Instant::now(), SystemTime::now()), Duration::from_secs);
        let after =
            |monotonic, wall| slept(looked, (looked.0 + seconds(monotonic), looked.1 + seconds(wall)));
        assert!(!after(20, 20) && after(60, 60), "the process stood still");
        assert!(after(1, 3600), "the machine did");
        let set_back = (looked.0 + seconds(20), looked.1 - seconds(3600));
        assert!(!slept(looked, set_back));
    }
}
