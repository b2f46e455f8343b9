//! The component for virtual IPs and gateways.
//!
//! ```text
//! watches, probes ─► Event ─► NodeState ─► NodePlan ─► Dataplane ─► kernel
//!                                 │   ▲                     │
//!       status patches, Lease ◄───┘   └── Observed, Refusal ┘
//! ```
//!
//! A single task, the owner, runs this loop from the start; sessions with the API come and go beside it. The state and
//! the plan are pure, and only the dataplane and the handover's tasks write them to the kernel.

mod cleanup;
mod diff;

mod advertisement;
mod bgp;

mod candidates;
mod connectivity;
mod election;

mod contest;
mod detect;
mod handover;
mod session;

mod coexistence;
mod egress;
mod filters;
mod gateways;
mod index;
mod unguarded;
mod vips;

mod dataplane;
mod ledger;
mod node_plan;
mod node_state;
mod owner;
mod standing;
mod state;

mod attachment;
mod bypass;
mod diagnostics;
mod fitness;
mod link_detection;
mod mdns;
mod metrics;
mod monitored;
mod survey;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::FutureExt;
use futures::future::BoxFuture;
use ipnet::IpNet;
use litek8s_kernel::{Kernel, Monitor, Netns};
use litek8s_plan::mesh::MeshGateways;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::client_gateways::{ClientGateways, Reports};
use crate::component::{Component, Context, Drain, Mode, NEEDS_CAPABILITIES, Startup};
use dataplane::Dataplane;
pub use diff::diff;
pub(crate) use egress::EgressGate;
use index::Index;
use metrics::AgentMetrics;
use node_state::{Event, NodeState};
use owner::{Outputs, Owner, Tasks};
use session::Api;
use state::StateFile;

/// Capacities of the channels for events and for status patches. A full event channel delays this component's
/// subscriptions. A patch that does not fit is dropped; a later pass produces it again.
const EVENTS: usize = 256;
const PATCHES: usize = 1024;
/// The capacity of the channel for requests to check addresses for conflicts. One request covers all addresses that are
/// due at the same time.
const QUESTIONS: usize = 64;
/// How long a stopping machine waits for its VIPs to move. They are served meanwhile.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The VIPs and gateways of this node.
pub(crate) struct Vips {
    owner: Owner,
    monitor: Monitor,
    events: mpsc::Receiver<Event>,
    events_tx: mpsc::Sender<Event>,
    /// The tasks that feed the owner.
    inputs: Vec<BoxFuture<'static, ()>>,
}

impl Vips {
    /// Opens the kernel's sockets and reads the saved state. `over_mesh` gets the gateways that concern the mesh.
    pub(crate) fn open(
        context: &Context<'_>,
        over_mesh: watch::Sender<Option<MeshGateways>>,
    ) -> anyhow::Result<Self> {
        let Context { options, client, .. } = context;
        let metrics = AgentMetrics::new(&context.metrics);
        let dataplane = Dataplane::open(&options.state_dir, metrics.drift.clone())?;
        let (kernel, monitor) = (&dataplane.kernel, dataplane.monitor()?);
        let mut file = StateFile::new(&options.state_dir)
            .expiring_after(context.components.saved_state_expiry)
            .reporting_to(client.diagnostics().slot());
        let known = file.load();
        let mut index = Index::new(client.node_name(), &context.addresses.borrow());
        if let Some(known) = &known {
            index.remember(&known.saved.facts);
            // After a boot, each pod passes the gate again.
            if !known.rebooted {
                index.restore_starting(known.saved.guards.starting.clone());
            }
        }
        let mut client_gateways = known.as_ref().map(|known| known.saved.client_gateways.clone());
        // The boot has ended the connections of the VIPs that this node held or drained.
        let lost = known.iter().filter(|known| known.rebooted).flat_map(|known| {
            let own = known.saved.candidates.iter().filter(|one| one.assigned_node().is_none());
            let held = own.filter(|one| !one.is_anycast()).map(|one| &one.vip);
            held.chain(known.saved.drains.iter().map(|drain| &drain.vip))
        });
        let lost = lost.map(|vip| (vip.address(), vip.interface.clone())).collect();
        // Another pod network gives out new addresses at a boot, so the saved ones may be those of other pods.
        let last = known
            .filter(|known| !known.rebooted || context.mode == Mode::Standalone)
            .map(|known| known.saved);
        if let (Some(saved), None) = (&mut client_gateways, &last) {
            saved.gateways.iter_mut().for_each(|gateway| gateway.pods.clear());
        }

        let (events_tx, events) = mpsc::channel(EVENTS);
        let (patches_tx, patches_rx) = mpsc::channel(PATCHES);
        let (questions_tx, questions_rx) = mpsc::channel(QUESTIONS);
        let (ours_tx, ours_rx) = watch::channel(detect::Ours::new());
        let (pools_tx, pools_rx) = watch::channel(detect::Ours::new());
        let mut inputs =
            vec![detect::run(kernel.prober()?, questions_rx, [ours_rx, pools_rx], events_tx.clone()).boxed()];
        inputs.push(
            forward(context.probes.router_states.subscribe(), Event::Routers, events_tx.clone()).boxed(),
        );
        inputs.push(forward(context.probes.round.subscribe(), Event::Round, events_tx.clone()).boxed());
        inputs.push(forward(context.addresses.clone(), Event::OwnAddresses, events_tx.clone()).boxed());
        inputs.push(forward(context.reachability.clone(), Event::Reachability, events_tx.clone()).boxed());
        inputs.push(forward(context.probes.vips.subscribe(), Event::Probes, events_tx.clone()).boxed());
        let api = Api {
            client: client.clone(),
            probes: context.probes.clone(),
            events: events_tx.clone(),
            patches: patches_rx.into(),
            metrics: metrics.clone(),
        };
        inputs.push(api.run().boxed());
        let peers = last.as_ref().map(|last| last.bgp_peers.clone()).unwrap_or_default();
        let peers =
            bgp::PeerSource::new(client.clone(), options.agent_namespace.clone(), context.key.clone(), peers);
        let (handover, tasks) =
            handover::HandoverTasks::open(&Netns::current()?, context.reachability.clone())?;
        inputs.extend(tasks);
        let (bypass, probes) = bypass::BypassCheck::new(client.clone());
        inputs.extend((context.mode == Mode::BesideKubelet).then(|| probes.boxed()));
        let (unguarded, attribution) = unguarded::UnguardedPods::new(client.clone());
        inputs.extend((context.mode == Mode::BesideKubelet).then(|| attribution.boxed()));
        let (mdns_tx, mdns_rx) = watch::channel(BTreeMap::new());
        inputs.push(mdns::run(client.clone(), mdns_rx).boxed());
        let state = NodeState::new(index, last, lost, metrics.withdrawals.clone());
        let owner = Owner {
            tasks: Tasks {
                patches: patches_tx,
                questions: questions_tx,
                ours: ours_tx,
                pools: pools_tx,
                routers: context.probes.routers.clone(),
                rounds: context.probes.round_request.clone(),
                mdns: mdns_tx,
                handover,
                bypass,
                unguarded,
            },
            outputs: Outputs {
                synced: CancellationToken::new(),
                lease: context.probes.vip_report.clone(),
                over_mesh,
                ports: watch::Sender::new(state.filters.ports.clone()),
                client_gateways: watch::Sender::new(client_gateways),
                gateway_source: watch::Sender::new(egress::GatewaySource::Unknown),
                holds: watch::Sender::new(false),
                diagnostics: client.diagnostics().slot(),
            },
            state,
            dataplane,
            file,
            bgp: bgp::Bgp::new(peers, &context.metrics),
            client: client.clone(),
            metrics,
            stopping: context.stopping.clone(),
            survey: Default::default(),
            logged: Default::default(),
            last_run: None,
        };
        Ok(Self { owner, monitor, events, events_tx, inputs })
    }

    /// The gateways that select their clients, and where their component reports on them.
    pub(crate) fn client_gateways(
        &mut self,
    ) -> (watch::Receiver<Option<ClientGateways>>, watch::Sender<Reports>) {
        let (reports_tx, reports) = watch::channel(Reports::new());
        self.inputs.push(forward(reports, Event::ClientReports, self.events_tx.clone()).boxed());
        (self.owner.outputs.client_gateways.subscribe(), reports_tx)
    }

    /// The VIPs that this node holds or would take over, with their ports.
    pub(crate) fn ports(&self) -> watch::Receiver<BTreeMap<IpNet, litek8s_plan::VipPorts>> {
        self.owner.outputs.ports.subscribe()
    }

    /// The gate for the pods that this agent starts.
    pub(crate) fn egress_gate(&mut self, context: &Context<'_>) -> EgressGate {
        let (gate, follow) = EgressGate::new(
            context.client.clone(),
            &context.options.state_dir,
            self.events_tx.clone(),
            self.owner.outputs.gateway_source.subscribe(),
        );
        self.inputs.push(follow.boxed());
        gate
    }
}

/// Tells the owner of each change of a value.
async fn forward<T: Clone>(
    mut values: watch::Receiver<T>,
    event: fn(T) -> Event,
    events: mpsc::Sender<Event>,
) {
    while values.changed().await.is_ok() {
        let value = values.borrow_and_update().clone();
        let _ = events.send(event(value)).await;
    }
}

impl Component for Vips {
    fn name(&self) -> &'static str {
        "vips"
    }

    fn readiness(&self) -> Option<Startup> {
        Some(Startup {
            reason: "the agent has not read and applied the cluster's objects yet",
            done: self.owner.outputs.synced.clone(),
        })
    }

    fn drain(&self) -> Option<Drain> {
        Some(Drain { what: "VIPs", busy: self.owner.outputs.holds.subscribe(), timeout: DRAIN_TIMEOUT })
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let Self { owner, monitor, events, inputs, .. } = *self;
        Box::pin(async move {
            let stop = shutdown.child_token();
            let mut inputs: JoinSet<_> =
                inputs.into_iter().map(|input| stop.clone().run_until_cancelled_owned(input)).collect();
            let supervise = async {
                while let Some(joined) = inputs.join_next().await {
                    if let Err(error) = joined {
                        stop.cancel();
                        bail!(error);
                    }
                }
                Ok(())
            };
            // The owner finishes its current pass before it ends.
            tokio::join!(owner.run(monitor, events, stop.clone()), supervise).1
        })
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        let kernel = Kernel::open(Netns::current()?).context(NEEDS_CAPABILITIES)?;
        cleanup::remove(kernel, &options.state_dir).await
    }
}
