//! The task that runs the mesh: it turns what happens into events for the [`State`], and carries out what that decides.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::OptionFuture;
use litek8s_plan::mesh::{MeshOp, MeshTask, Navigator, PathTask};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ground::Ground;
use super::last::LastKnown;
use super::mapping::Mapping;
use super::members::{Heard, Nodes};
use super::probes::Probes;
use super::reading::Reading;
use super::resolver::Resolver;
use super::scout::Scout;
use super::state::{Effect, Event, Settings, State};
use super::tls::Wanted;
use super::trusted_lan::{Inputs, TrustedLan};
use super::{Means, MeshMetrics, Says};
use crate::probe_results::{MeshProbe, send_if_changed};

/// The interval of full passes. Each looks at the networks around the node and compares the complete desired state with
/// the kernel, even if nothing seems to have changed.
const FULL_PASS: Duration = Duration::from_secs(10);

pub(super) struct Owner<'a> {
    means: &'a Means,
    state: State,
    ground: Ground,
    reading: Reading,
    scout: Scout,
    probes: Probes,
    resolver: Resolver,
    mapping: Mapping,
    last: LastKnown,
    says: &'a watch::Sender<Says>,
    metrics: &'a MeshMetrics,
    next_full_pass: Instant,
}

impl<'a> Owner<'a> {
    pub(super) fn new(
        means: &'a Means,
        (ground, scout): (Ground, Scout),
        nodes: Nodes,
        says: &'a watch::Sender<Says>,
        metrics: &'a MeshMetrics,
    ) -> Self {
        let last = LastKnown::at(&means.state_dir);
        let settings = Settings {
            node: means.node.clone(),
            port: means.port,
            external: means.external.clone(),
            names: means.names.clone(),
            is_standalone: means.connects_pods,
            begun: now(),
            epoch: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
            punched: last.ports(),
        };
        Self {
            state: State::new(settings, ground.opened(), nodes, last.nodes(), says.borrow().clone()),
            mapping: Mapping::start(means.addresses.clone(), means.port, &ground.key, &means.state_dir),
            means,
            ground,
            reading: Reading::default(),
            scout,
            probes: Probes::new(),
            resolver: Resolver::start(),
            last,
            says,
            metrics,
            next_full_pass: Instant::now(),
        }
    }

    pub(super) async fn run(mut self, heard: &mut mpsc::Receiver<Heard>, shutdown: &CancellationToken) {
        let Means { mut addresses, mut gateways, mut vips, mut tls_links, .. } = self.means.clone();
        let mut mapped = self.mapping.port.clone();
        let (mut resolved, mut filter) = (self.resolver.found.clone(), self.ground.overlay.watch_filter());
        self.update(Event::Addresses(addresses.borrow_and_update().clone()));
        self.update(Event::Vips(vips.borrow_and_update().clone()));
        let known = gateways.borrow_and_update().clone();
        known.into_iter().for_each(|known| self.update(Event::Gateways(known.remote)));
        self.hear(Vec::new());
        loop {
            let wake = self.wake();
            let event = tokio::select! {
                () = shutdown.cancelled() => return,
                change = heard.recv() => {
                    let Some(change) = change else { return };
                    self.hear([change].into_iter().chain(std::iter::from_fn(|| heard.try_recv().ok())).collect());
                    None
                }
                answer = self.probes.answered() => answer.map(Event::Answered),
                received = self.scout.receive() => self.scout.hear(&received).map(Event::Found),
                Ok(()) = gateways.changed() => gateways.borrow_and_update().clone().map(|known| Event::Gateways(known.remote)),
                Ok(()) = addresses.changed() => Some(Event::Addresses(addresses.borrow_and_update().clone())),
                Ok(()) = vips.changed() => Some(Event::Vips(vips.borrow_and_update().clone())),
                Ok(()) = mapped.changed() => Some(Event::Mapped(*mapped.borrow_and_update())),
                Ok(()) = tls_links.changed() => Some(Event::TlsLinks(tls_links.borrow_and_update().clone())),
                Ok(()) = resolved.changed() => {
                    self.next_full_pass = Instant::now();
                    None
                }
                () = filter.changed() => {
                    self.ground.repair_filter().await;
                    Some(Event::Disturbed)
                }
                Some(()) = OptionFuture::from(self.ground.lan.as_mut().map(TrustedLan::changed)) => None,
                () = self.ground.precedence.changed() => None,
                () = tokio::time::sleep_until(wake) => None,
            };
            event.into_iter().for_each(|event| self.update(event));
            self.pass().await;
        }
    }

    fn wake(&self) -> Instant {
        // Without a device, nothing but its creation can be done.
        let due = match self.reading.next_attempt() {
            Some(attempt) => [Some(attempt), None],
            None => {
                [self.state.next_poll(now()), self.state.next_retry()].map(|at| at.map(Instant::from_std))
            }
        };
        due.into_iter().chain([self.scout.wake()]).flatten().fold(self.next_full_pass, Instant::min)
    }

    /// Does everything that is due.
    async fn pass(&mut self) {
        if Instant::now() >= self.next_full_pass {
            self.look_around().await;
            self.prefer_mapping();
        }
        self.take_answers();
        if self.state.next_poll(now()).is_some_and(|due| due <= now()) {
            if !self.read_device().await {
                return self.publish();
            }
            self.poll().await;
        }
        self.scout();
        self.apply().await;
        self.route_lan().await;
        self.publish();
    }

    fn update(&mut self, event: Event) {
        self.state.update(event, now());
        self.carry_out_effects();
    }

    fn carry_out_effects(&mut self) {
        for effect in self.state.take_effects() {
            match effect {
                Effect::Send(task) => self.send(task),
                Effect::Members(members) => {
                    self.scout.know(&self.ground.key, &members);
                    self.resolver.want(&members);
                    self.last.save_if_members_changed(self.state.nodes.iter());
                }
                Effect::RestartScout => self.scout.restart(),
                Effect::RenewMapping => self.mapping.renew(),
                Effect::FullPass => self.next_full_pass = Instant::now(),
            }
        }
    }

    fn hear(&mut self, changes: Vec<Heard>) {
        let dialled = self.means.dialled.borrow().clone();
        self.update(Event::Nodes(changes, dialled));
        if self.state.nodes.listed() {
            self.ground.inherited = None;
        }
        self.prefer_mapping();
    }

    fn prefer_mapping(&self) {
        self.mapping.prefer(self.state.mapping_preference().filter(|_| self.means.maps));
    }

    fn take_answers(&mut self) {
        self.probes
            .waiting()
            .into_iter()
            .for_each(|answer| self.state.update(Event::Answered(answer), now()));
    }

    /// Starts a full pass.
    async fn look_around(&mut self) {
        self.next_full_pass = Instant::now() + FULL_PASS;
        if self.state.navigator.is_none() {
            return;
        }
        let links = self.ground.overlay.around().await.inspect_err(|error| {
            tracing::warn!(%error, retry = true, "failed to read this node's networks, retrying");
        });
        if let Ok(counters) = self.ground.overlay.counters().await {
            self.metrics.relayed(counters);
        }
        self.ground.doubt(links.as_deref().unwrap_or_default());
        let resolved = self.resolver.found.borrow().clone();
        self.update(Event::Around(links.ok(), resolved));
        self.last.save_nodes(self.state.nodes.iter());
    }

    /// Reads the device unless its state is recent enough, and recreates a missing one with the same peers. Returns
    /// whether there is a device.
    async fn read_device(&mut self) -> bool {
        if let Some(is_there) = self.reading.recent() {
            return is_there;
        }
        let mut device = self.ground.observe().await;
        if device.is_none() {
            // The interface may have been replaced. The sockets of probes are bound to the old one, and its addresses are
            // gone. If the userspace WireGuard process has ended, the next read starts it again.
            self.probes.close();
            self.next_full_pass = Instant::now();
            device = self.ground.observe().await;
        }
        if device.is_none() {
            self.recreate_device().await;
        }
        self.reading.record(device)
    }

    async fn recreate_device(&mut self) {
        match super::begin(self.means).await {
            Ok((ground, scout)) => {
                (self.ground, self.scout) = (ground, scout);
                self.ground.restore(&self.reading.device).await;
                self.update(Event::Reopened(Ok(self.ground.opened())));
                self.hear(Vec::new());
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, retry = true, "failed to recreate the WireGuard device, retrying");
                self.update(Event::Reopened(Err(error)));
            }
        }
    }

    /// Has the navigator judge the paths, and sends what it asks for.
    async fn poll(&mut self) {
        // On a busy machine an answer may have been waiting for this task. It must be processed before its probe is judged
        // as lost.
        let millis = self.state.millis(now());
        self.take_answers();
        let Some(navigator) = &mut self.state.navigator else { return };
        let tasks = navigator.poll(millis, &self.reading.device);
        self.metrics.seen(&self.reading.device, navigator);
        for task in navigator.take_path_tasks() {
            self.improve(task).await;
        }
        // Probes are timed from now. The packets of hole punching wait for the device and the filter, which have to be
        // ready for the answers.
        let (probes, punches): (Vec<_>, Vec<_>) =
            tasks.into_iter().partition(|task| matches!(task, MeshTask::Probe { .. }));
        probes.into_iter().for_each(|task| self.send(task));
        self.apply().await;
        punches.into_iter().for_each(|task| self.send(task));
    }

    fn send(&mut self, task: MeshTask) {
        let navigator = self.state.navigator.as_ref();
        let key_of = |peer: &str| navigator?.paths().find(|path| path.peer == peer).map(|path| path.key);
        match task {
            MeshTask::Probe { from, to, number, size, .. } => {
                self.probes.ask(None, from, to, number, size.min(self.reading.device.mtu));
            }
            MeshTask::Discover { peer, port } => {
                self.scout.discover(&peer, port, &navigator.map(Navigator::observers).unwrap_or_default());
            }
            MeshTask::Open { peer, ports, to } => {
                tracing::info!(peer, port = ports.0, %to, "punching a hole");
                key_of(&peer).into_iter().for_each(|key| self.scout.call_shortly(key, ports, to));
            }
            MeshTask::Spray { peer, from, to, count } => {
                key_of(&peer).into_iter().for_each(|key| self.scout.call_many(key, from, to.ip(), count));
            }
        }
    }

    async fn improve(&mut self, task: PathTask) {
        match task {
            PathTask::Ask(key, at) => self.scout.ask_at(key, at),
            PathTask::Move(key, endpoint) => {
                self.ground.change(&MeshOp::SetEndpoint { key, endpoint }).await;
                self.reading.invalidate();
            }
            PathTask::LanProbe { via, from, to, number, size } => {
                // The first probe of a lane needs its routes.
                self.route_lan().await;
                if let Some(link) = self.ground.lan.as_ref().and_then(|lan| lan.link_to(via)) {
                    self.probes.ask(Some(link), from, to, number, size.min(self.reading.device.mtu));
                }
            }
        }
    }

    /// Begins or ends a round of the questions by which the node finds out how others see it.
    fn scout(&mut self) {
        let observers = self.state.observers();
        self.carry_out_effects();
        let nowhere = BTreeSet::new();
        let own = self.state.navigator.as_ref().map_or(&nowhere, |navigator| &navigator.surroundings().own);
        if let Some((nat, seen)) =
            self.scout.look(&observers, own, self.state.nat(), self.state.longest_rtt())
        {
            self.mapping.seen_at(&seen);
            self.update(Event::Scouted(nat, seen));
        }
    }

    /// Applies the desired state of device, addresses, routes and filter, if it may have changed.
    async fn apply(&mut self) {
        let Some((mut mesh, external)) = self.state.plan(now()) else { return };
        let Some(navigator) = &self.state.navigator else { return };
        self.last.save_ports(navigator.punched());
        let own = self.means.connects_pods.then(|| navigator.own().pod_cidrs.clone());
        self.reading.invalidate();
        let applied = self.ground.settle(&mut mesh, &external, own.as_deref()).await;
        if applied.is_ok()
            && self.state.reports_sessions(&external)
            && let Some(device) = self.ground.observe().await
        {
            self.metrics.external(&self.state.externals.present(&external, &device).collect::<Vec<_>>());
            self.state.report_sessions(&external, &device, now());
        }
        self.update(Event::Applied(applied));
    }

    /// Applies the routing rules of the pod network, and plain routing.
    async fn route_lan(&mut self) {
        let Some(navigator) = &self.state.navigator else { return };
        let (pods, own) = (self.state.nodes.mesh_networks(), navigator.own().pod_cidrs.clone());
        let host = self.ground.precedence.sync(&own, &pods, self.means.port).await;
        let Some(lan) = &mut self.ground.lan else { return };
        let gateways = self.means.gateways.borrow().clone().unwrap_or_default();
        let inputs = Inputs { own, pods, lanes: navigator.lanes().collect(), gateways, host };
        lan.sync(inputs, &self.ground.overlay).await;
        let is_trusted = self.state.nodes.get(&self.means.node).is_some_and(|own| own.trusts_lan);
        let drops = lan.firewall_drops(is_trusted).await;
        self.state.update(Event::FirewallDrops(drops), now());
    }

    /// Passes on what has changed to the Node, to the other components, and to the task of the TLS connection.
    fn publish(&mut self) {
        self.state.report();
        if *self.says.borrow() != self.state.says {
            self.says.send_replace(self.state.says.clone());
        }
        let Some(navigator) = &self.state.navigator else { return };
        let results = navigator.reach().map(|(peer, reach)| (peer.to_owned(), MeshProbe::from(reach)));
        send_if_changed(&self.means.results, Some(results.collect()));
        let servers = navigator.tls_servers().clone();
        let inner = if servers.is_empty() { BTreeSet::new() } else { navigator.surroundings().inner.clone() };
        send_if_changed(&self.means.tls_wanted, Wanted { servers, inner });
    }
}

fn now() -> std::time::Instant {
    Instant::now().into_std()
}
