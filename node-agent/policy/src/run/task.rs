//! The task that owns the tables. It writes each change at once; changes are merged only if they arrive while the kernel
//! is busy with an earlier one.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, select_all};
use litek8s_client::{Backoff, Client, Selector, Subscription};
use litek8s_crds::VipRoute;
use litek8s_crds::policy::{FIELD_NODE, NodePolicy, NodeRules};
use litek8s_kernel::KernelError;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use super::lookups::LookupSchedule;
use super::pass::{Inputs, Outcome, reconcile};
use super::saved::Saved;
use super::update::Update;
use crate::ack::Ack;
use crate::checkpoint::{Checkpoints, GatewayPods, Objects, revision};
use crate::compile::Compiler;
use crate::dataplane::Dataplane;
use crate::gate::{Applied, Attachments};
use crate::metrics::PolicyMetrics;
use crate::orphans::checkpoint::OrphanCheckpoint;
use crate::orphans::{Unlisted, unaccounted, unlisted};
use crate::view::View;

/// The delays after the kernel has refused something.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// The pause before a failed save of the orphans is repeated.
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What the other tasks follow.
pub(super) struct Outputs {
    pub(super) applied: watch::Sender<Applied>,
    pub(super) views: watch::Sender<Arc<View>>,
    pub(super) sweep: Arc<Notify>,
    pub(super) acks: watch::Sender<Option<Ack>>,
    pub(super) states: watch::Sender<Objects>,
    pub(super) gateways: watch::Sender<GatewayPods>,
    pub(super) lookups: LookupSchedule,
}

pub(super) struct Task {
    dataplane: Arc<Mutex<Dataplane>>,
    compiler: Compiler,
    inputs: Inputs,
    outputs: Outputs,
    orphan_checkpoint: OrphanCheckpoint,
    /// Whether that file has to be replaced, once the rules are known.
    is_orphan_checkpoint_damaged: bool,
    /// Whether an earlier agent has left a table.
    had_table: bool,
    /// When to save the orphans again, if that has failed.
    save_retry: Option<Instant>,
    /// Whether newer rules wait for a server to say if a Pod exists.
    is_outdated: bool,
    metrics: PolicyMetrics,
    backoff: Backoff,
    retry: Option<Instant>,
    /// Why the kernel refused the rules in the last pass.
    refused: Option<String>,
    /// The last warning, which is not repeated.
    warned: Option<String>,
}

impl Task {
    pub(super) fn new(
        dataplane: Arc<Mutex<Dataplane>>,
        saved: Saved,
        checkpoints: &Checkpoints,
        logs: bool,
        metrics: PolicyMetrics,
        outputs: Outputs,
    ) -> Self {
        let is_orphan_checkpoint_damaged = saved.orphans.is_none();
        let inputs = Inputs {
            rules: saved.rules.map(Arc::new),
            revision: saved.revision,
            orphans: saved.orphans.unwrap_or_default(),
            saved_gateways: checkpoints.load_gateways(),
            is_adopted: saved.has_table,
            logs,
            ..Inputs::default()
        };
        Self {
            dataplane,
            compiler: Compiler::default(),
            inputs,
            outputs,
            orphan_checkpoint: checkpoints.orphans.clone(),
            is_orphan_checkpoint_damaged,
            had_table: saved.has_table,
            save_retry: None,
            is_outdated: false,
            metrics,
            backoff: BACKOFF,
            retry: None,
            refused: None,
            warned: None,
        }
    }

    pub(super) async fn run(
        mut self,
        client: &Client,
        mut attachments: watch::Receiver<Option<Attachments>>,
    ) -> anyhow::Result<()> {
        let node = client.node_name();
        let mut parts = client.watch::<NodePolicy>(Selector::all().fields(&format!("{FIELD_NODE}={node}")));
        let mut routes = client.watch::<VipRoute>(Selector::all());
        let mut watches = lock(&self.dataplane).watches();
        let first = attachments.wait_for(Option::is_some).await?.clone();
        self.inputs.attachments = first.unwrap_or_default();
        self.update_orphans(Vec::new()).await?;
        let (mut update, mut is_due) = (None, true);
        loop {
            if is_due {
                self.pass().await?;
            }
            if let Some(rules) = self.inputs.rules.as_ref().filter(|_| self.inputs.is_listed) {
                // Serials begin again after the node had no objects.
                let mut objects = parts.objects();
                objects.retain(|object| object.spec.state == rules.state);
                let ack = Ack::due(&objects, rules.serial, self.refused.as_deref());
                self.outputs.acks.send_if_modified(|known| std::mem::replace(known, ack) != *known);
            }
            is_due = tokio::select! {
                _ = parts.next(), if update.is_none() => {
                    update = self.follow_rules(&mut parts, client);
                    false
                }
                Some(resolved) = OptionFuture::from(update.as_mut()) => {
                    update = None;
                    self.set_rules(resolved).await?;
                    true
                }
                _ = routes.next() => self.follow_gateways(&mut routes, node),
                Ok(()) = attachments.changed() => {
                    self.inputs.attachments = attachments.borrow_and_update().clone().unwrap_or_default();
                    self.update_orphans(Vec::new()).await?;
                    self.inputs.is_adopted = false;
                    true
                }
                () = select_all(watches.iter_mut().map(|table| table.changed().boxed())).map(drop) => {
                    (self.inputs.is_touched, self.inputs.is_adopted) = (true, false);
                    true
                }
                () = self.outputs.lookups.due() => !self.write_lookups().await?,
                Some(()) = OptionFuture::from(self.retry.map(sleep_until)) => true,
                Some(()) = OptionFuture::from(self.save_retry.map(sleep_until)) => {
                    self.update_orphans(Vec::new()).await?;
                    false
                }
            };
        }
    }

    /// `None` unless the objects form a new state.
    fn follow_rules<'a>(
        &mut self,
        parts: &mut Subscription<NodePolicy>,
        client: &'a Client,
    ) -> Option<BoxFuture<'a, Update>> {
        while parts.try_next().is_some() {}
        let objects = parts.objects();
        let state = objects.iter().map(|object| object.spec.digest).sum();
        let serial = objects.iter().map(|object| object.spec.serial).max().unwrap_or(0);
        let is_known =
            self.inputs.rules.as_ref().is_some_and(|rules| (rules.state, rules.serial) == (state, serial));
        if is_known && self.inputs.is_listed {
            return None;
        }
        let rules = NodeRules::assemble(objects.iter().map(|object| &object.spec))?;
        let Inputs { rules: before, orphans, attachments, .. } = &self.inputs;
        let unlisted = match before {
            Some(before) => unlisted(before, &rules, attachments),
            None if self.had_table => unaccounted(&rules, orphans, attachments),
            None => Vec::new(),
        };
        if !unlisted.is_empty() {
            self.is_outdated = true;
            self.metrics.in_sync.set(0);
        }
        Some(match before {
            Some(_) => Update::resolve(client, Objects(objects), rules, unlisted).boxed(),
            None => Update::resolve_by_uid(client, Objects(objects), rules, unlisted).boxed(),
        })
    }

    async fn set_rules(&mut self, Update { objects, rules, orphans }: Update) -> anyhow::Result<()> {
        if !std::mem::replace(&mut self.inputs.is_listed, true) {
            // An earlier agent may have ended between a change and its sweep.
            self.inputs.is_adopted = false;
            let view = View::new(rules.clone(), &self.inputs.attachments);
            self.outputs.views.send_replace(Arc::new(view));
            if !rules.policies.is_empty() {
                self.outputs.sweep.notify_one();
            }
        }
        self.inputs.revision = revision(objects.0.iter().map(|object| &object.spec), &rules);
        (self.inputs.rules, self.is_outdated) = (Some(rules), false);
        // The orphans reach the disk before the rules that lack them.
        self.update_orphans(orphans).await?;
        self.outputs.states.send_replace(objects);
        Ok(())
    }

    /// Adds orphans, drops those that have ended or are listed again, and saves a change.
    async fn update_orphans(&mut self, added: Vec<Unlisted>) -> anyhow::Result<()> {
        let Inputs { rules, orphans, attachments, .. } = &mut self.inputs;
        let is_listed =
            |orphan: &Unlisted| rules.as_ref().is_some_and(|rules| rules.pods.contains_key(&orphan.pod.uid));
        let all = orphans.iter().cloned().chain(added);
        let kept: Vec<_> =
            all.filter(|orphan| orphan.is_attached(attachments) && !is_listed(orphan)).collect();
        // Until the rules are known, the damaged file tells the next agent that orphans may be missing.
        let is_repair = rules.is_some() && std::mem::take(&mut self.is_orphan_checkpoint_damaged);
        if kept == *orphans && self.save_retry.is_none() && !is_repair {
            return Ok(());
        }
        orphans.clone_from(&kept);
        let checkpoint = self.orphan_checkpoint.clone();
        let error = spawn_blocking(move || checkpoint.save(kept)).await?.err();
        if let Some(error) = error.as_ref().filter(|_| self.save_retry.is_none()) {
            tracing::warn!(%error, retry = true, "failed to save the deleted pods that still run, retrying");
        }
        self.save_retry = error.map(|_| Instant::now() + SAVE_RETRY_INTERVAL);
        Ok(())
    }

    /// Returns whether the node has other gateway pods.
    fn follow_gateways(&mut self, routes: &mut Subscription<VipRoute>, node: &str) -> bool {
        while routes.try_next().is_some() {}
        let routes = routes.objects();
        let own = routes.iter().filter(|route| route.spec.node == node);
        let gateways: BTreeSet<IpAddr> = own.filter_map(|route| route.spec.pod_ip.parse().ok()).collect();
        let to_save = GatewayPods::new(gateways.clone());
        self.outputs.gateways.send_if_modified(|saved| std::mem::replace(saved, to_save) != *saved);
        self.inputs.gateways.replace(gateways) != self.inputs.gateways
    }

    /// Writes only the elements that lookups and their expiry have changed, which forbids no open connection. Returns
    /// `false` if it takes a whole pass, because the kernel's table is not known or not as expected.
    async fn write_lookups(&mut self) -> anyhow::Result<bool> {
        if std::mem::take(&mut self.inputs.is_adopted) {
            return Ok(false);
        }
        let (began, dataplane) = (Instant::now(), self.dataplane.clone());
        let changes = self.outputs.lookups.take_changes();
        let is_written = spawn_blocking(move || lock(&dataplane).write_elements(changes)).await?;
        if is_written {
            self.outputs.lookups.applied();
            self.outputs.lookups.pause(began);
        }
        Ok(is_written)
    }

    async fn pass(&mut self) -> anyhow::Result<()> {
        let book = self.outputs.lookups.take_all(&self.inputs.attachments);
        let (began, inputs) = (Instant::now(), self.inputs.clone());
        let (dataplane, views) = (self.dataplane.clone(), self.outputs.views.clone());
        let mut compiler = std::mem::take(&mut self.compiler);
        let pass =
            move || (reconcile(&mut lock(&dataplane), &mut compiler, &inputs, &book, &views), compiler);
        let (Outcome { guarded, written, sites }, compiler) = spawn_blocking(pass).await?;
        self.compiler = compiler;
        self.metrics.sync_duration.observe(began.elapsed().as_secs_f64());

        let (is_guard_changed, is_table_changed) = (matches!(guarded, Ok(true)), matches!(written, Ok(true)));
        if std::mem::take(&mut self.inputs.is_touched) && (is_guard_changed || is_table_changed) {
            tracing::info!("restored the rules of network policies, which another program had changed");
            self.metrics.repairs.inc();
        }
        // The saved rules may lack peers that are allowed by now, so they end no connection.
        if is_table_changed && self.inputs.is_listed {
            self.outputs.sweep.notify_one();
        }
        if written.is_ok() && !self.inputs.is_adopted {
            self.outputs.lookups.applied();
        } else {
            // Until a pass succeeds, each lookup causes another one.
            self.outputs.lookups.pause(began);
        }
        if written.is_ok() {
            let Inputs { attachments, rules, is_listed, .. } = self.inputs.clone();
            self.outputs.applied.send_replace(Applied {
                attachments,
                rules,
                is_listed,
                sites: Arc::new(sites),
            });
            let view = self.outputs.views.borrow().clone();
            let pods: BTreeSet<&str> = view.subjects.values().map(|subject| subject.uid.as_str()).collect();
            self.metrics.isolated_pods.set(pods.len().try_into().unwrap_or(i64::MAX));
        }
        self.refused = written.err().map(|error| error.to_string());
        self.report(guarded.err());
        Ok(())
    }

    /// Pods start although their ports cannot be guarded: tables of the families `netdev` and `bridge` are optional.
    fn report(&mut self, unguarded: Option<KernelError>) {
        let refused = self.refused.as_ref().map(|error| format!("failed to write network policies: {error}"));
        let failure = refused.or(unguarded.map(|error| format!("failed to guard the pods' ports: {error}")));
        self.retry = failure.is_some().then(|| Instant::now() + self.backoff.next_delay());
        if failure.is_some() {
            self.metrics.sync_failures.inc();
        } else {
            self.backoff.reset();
        }
        let on_link = self.inputs.attachments.iter().find(|pod| !pod.is_routed).map(|pod| {
            format!(
                "source addresses are not checked until the pod at {}, which an earlier release started, \
                 is replaced",
                pod.link
            )
        });
        let warning = failure.or(on_link);
        self.metrics.in_sync.set((warning.is_none() && self.inputs.is_listed && !self.is_outdated).into());
        if let Some(warning) = warning.as_ref().filter(|_| warning != self.warned) {
            tracing::warn!("{warning}");
        }
        self.warned = warning;
    }
}

fn lock(dataplane: &Mutex<Dataplane>) -> MutexGuard<'_, Dataplane> {
    dataplane.lock().unwrap_or_else(PoisonError::into_inner)
}
