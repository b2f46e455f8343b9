//! The component that confines pods to the VipGateways that select them.
//!
//! ```text
//! gateways, local pods ─► plan ─┬─► DNS      asks for outside names through the gateway
//!                               ├─► ruleset  refuses every other way out
//!                               └─► routes   client ─► VXLAN ─► the gateway's node ─► gateway pod
//! ```
//!
//! Ruleset and routes each keep a client's packets in, should another program remove the other. While no gateway
//! selects clients, the component has no watch, socket or rule.

mod dataplane;
mod local;
mod plan;
mod report;
mod revision;
mod routes;
mod ruleset;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use litek8s_client::Client;
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_dns::{Clients, DnsOptions, Forwarding};
use litek8s_protocol::reachability::Reachability;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::client_gateways::{Admission, ClientGate, ClientGateways, Reports};
use crate::component::{Component, Context, Mode};
use crate::pod_attribution::held::Inquiries;
use crate::pod_attribution::{LocalPod, Starting};
use dataplane::Dataplane;
use local::{Attachments, Local, Watches};
use plan::{Host, Plan};

const FILE: &str = "gateway-clients.json";
/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of comparisons, for what the kernel does not report, such as a changed sysctl.
const RESYNC_INTERVAL: Duration = Duration::from_secs(20);
const MAX_ADMISSIONS: usize = 64;

pub(crate) struct GatewayClients {
    client: Client,
    host: Host,
    dns_options: DnsOptions,
    checkpoint: Checkpoint,
    /// Whether an earlier agent has left something.
    has_leftovers: bool,
    gateways: watch::Receiver<Option<ClientGateways>>,
    attachments: watch::Receiver<Option<Attachments>>,
    reachability: watch::Receiver<Reachability>,
    admissions: mpsc::Receiver<Admission>,
    dns: watch::Sender<Clients>,
    reports: watch::Sender<Reports>,
}

impl GatewayClients {
    /// Also returns the gate, for the pod network.
    pub(crate) fn new(
        context: &Context<'_>,
        in_mesh: bool,
        (gateways, reports): (watch::Receiver<Option<ClientGateways>>, watch::Sender<Reports>),
    ) -> (Self, ClientGate) {
        let (client, checkpoint) =
            (context.client.clone(), Checkpoint::new(&context.options.state_dir, FILE));
        let has_leftovers = checkpoint.path().exists() || dataplane::exists();
        // Queries of clients may have waited in the sockets while no agent ran.
        let forwarding = if has_leftovers { Forwarding::Unknown } else { Forwarding::Unrestricted };
        let (admissions_tx, admissions) = mpsc::channel(MAX_ADMISSIONS);
        let gate =
            ClientGate { client: client.clone(), gateways: gateways.clone(), admissions: admissions_tx };
        let beside_kubelet = context.mode == Mode::BesideKubelet;
        let component = Self {
            host: Host { name: client.node_name().to_owned(), in_mesh, beside_kubelet },
            client,
            dns_options: context.components.dns.clone(),
            checkpoint,
            has_leftovers,
            gateways,
            attachments: watch::channel(Some(Attachments::new())).1,
            reachability: context.reachability.clone(),
            admissions,
            dns: watch::Sender::new(Clients::new([].into(), forwarding)),
            reports,
        };
        (component, gate)
    }

    /// For an agent that attaches the pods itself. Returns what its DNS server has to know.
    pub(crate) fn follow(
        &mut self,
        attachments: watch::Receiver<Option<Attachments>>,
    ) -> watch::Receiver<Clients> {
        self.attachments = attachments;
        self.dns.subscribe()
    }

    async fn work(mut self, shutdown: &CancellationToken) {
        while !shutdown.is_cancelled() {
            let is_used = self.gateways.borrow_and_update().as_ref().and_then(|known| {
                let is_used = !known.gateways.is_empty();
                // The saved state may be older than the first gateway.
                (is_used || known.is_listed || !dataplane::exists()).then_some(is_used)
            });
            let result = match is_used {
                Some(true) => self.enforce(shutdown).await,
                Some(false) if self.has_leftovers => self.release().await,
                Some(false) | None => {
                    tokio::select! {
                        biased;
                        () = shutdown.cancelled() => {}
                        Ok(()) = self.gateways.changed() => {}
                        Some((_, done)) = self.admissions.recv() => drop(done.send(Err("it has changed".to_owned()))),
                    }
                    Ok(())
                }
            };
            if let Err(error) = result {
                tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to apply the gateways' clients, retrying"
                );
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn release(&mut self) -> anyhow::Result<()> {
        self.dns.send_replace(Clients::default());
        self.reports.send_replace(Reports::new());
        dataplane::remove().await?;
        self.checkpoint.remove()?;
        self.has_leftovers = false;
        Ok(())
    }

    /// Returns when no gateway selects clients any more, or at `shutdown`. The last state is saved before that.
    async fn enforce(&mut self, shutdown: &CancellationToken) -> anyhow::Result<()> {
        self.has_leftovers = true;
        let dataplane = Dataplane::open(self.dns_options.clone(), self.dns.subscribe())?;
        let (checkpoint, never) = (self.checkpoint.clone(), CancellationToken::new());
        let (local, to_save) = watch::channel(Local::load(&checkpoint));
        let reconcile = async { shutdown.run_until_cancelled(self.reconcile(dataplane, local)).await };
        tokio::join!(reconcile, checkpoint.run(to_save, Local::clone, &never)).0.unwrap_or(Ok(()))
    }

    async fn reconcile(
        &mut self,
        mut dataplane: Dataplane,
        saved: watch::Sender<Local>,
    ) -> anyhow::Result<()> {
        let (mut watches, mut local) = (Watches::new(&self.client), saved.borrow().clone());
        let mut waiting: Vec<Admission> = Vec::new();
        let (mut starting, mut inquiries) = (Starting::default(), Inquiries::new(ruleset::TABLE));
        let mut identified = BTreeSet::new();
        // Files that are older than the kernel's table would release clients, and reset their connections.
        let in_force = dataplane.revision().await?;
        let mut is_outdated = self
            .gateways
            .borrow()
            .as_ref()
            .zip(in_force)
            .is_some_and(|(known, in_force)| revision::of(known, &local) != in_force);
        if is_outdated {
            tracing::info!(
                "the saved clients of gateways are not those that are in force, waiting for the API"
            );
        }
        loop {
            // A pod that is taken before the other inputs is not ahead of them.
            waiting.extend(std::iter::from_fn(|| self.admissions.try_recv().ok()));
            waiting.retain(|(_, done)| !done.is_closed());
            let known = self.gateways.borrow_and_update().clone();
            let Some(known) = known.filter(|known| !known.gateways.is_empty()) else { return Ok(()) };
            let attached = self.attachments.borrow_and_update().clone();
            let mut pause = RESYNC_INTERVAL;
            if let Some(attached) = &attached {
                waiting.iter().for_each(|(pod, _)| local.admit(pod));
                watches.update(&mut local, attached);
            }
            if is_outdated {
                // Without a table, old rules confine more than none.
                is_outdated = !(known.is_listed && local.is_listed) && dataplane.revision().await?.is_some();
            }
            // Beside a kubelet, the first gateway would otherwise stop all pods until they are listed.
            let is_known = !is_outdated && (local.is_known() || !self.host.beside_kubelet);
            if let Some(mut attached) = attached.filter(|_| is_known) {
                attached.extend(starting.update(&known, &local.pods, Instant::now()));
                let observed = dataplane.observe(&known, &self.host.name).await?;
                let reachability = self.reachability.borrow_and_update().clone();
                let plan = Plan::new(&self.host, &known, &local, &attached, &observed, &reachability);
                self.dns.send_replace(plan.dns());
                saved.send_if_modified(|before| std::mem::replace(before, local.clone()) != *before);
                let failures = dataplane.apply(&plan).await;
                if failures.any() {
                    pause = RETRY_INTERVAL;
                }
                identified.clone_from(&plan.identified);
                let mut reports = report::reports(&plan, &failures);
                for clients in reports.values_mut().filter_map(|report| report.clients.as_mut()) {
                    clients.impaired =
                        clients.impaired.take().or_else(|| starting.impairment(Instant::now()));
                }
                self.reports.send_if_modified(|before| std::mem::replace(before, reports) != *before);
                for (_, done) in waiting.drain(..) {
                    let _ = done.send(failures.ruleset.clone().map_or(Ok(()), Err));
                }
            }
            let may_hold = self.host.beside_kubelet && local.pods.values().any(LocalPod::is_starting);
            if !may_hold {
                inquiries = Inquiries::new(ruleset::TABLE);
            }
            tokio::select! {
                evidence = inquiries.next(&self.client, &identified, starting.client_addresses()), if may_hold => {
                    starting.conclude(&known, &evidence, Instant::now());
                }
                Some(admission) = self.admissions.recv() => waiting.push(admission),
                Ok(()) = self.gateways.changed() => {}
                Ok(()) = self.attachments.changed() => {}
                Ok(()) = self.reachability.changed() => {}
                () = watches.changed(&local) => {}
                changed = dataplane.changed() => changed?,
                () = sleep(pause) => {}
            }
        }
    }
}

impl Component for GatewayClients {
    fn name(&self) -> &'static str {
        "gateway clients"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            (*self).work(&shutdown).await;
            Ok(())
        })
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        dataplane::remove().await?;
        Ok(Checkpoint::new(&options.state_dir, FILE).remove()?)
    }
}
