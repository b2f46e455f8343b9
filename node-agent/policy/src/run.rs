//! The component: it starts the task that keeps the tables, and the tasks beside it.

mod lookups;
mod pass;
mod saved;
mod task;
mod update;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use litek8s_client::Client;
use litek8s_client::diagnostics::{Entry, Kind};
use litek8s_daemon::metrics::Metrics;
use litek8s_kernel::{Netns, PacketLog};
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::checkpoint::Checkpoints;
use crate::dataplane::{Dataplane, LOG_GROUP};
use crate::gate::{Applied, Attachments};
use crate::metrics::{PacketCounters, PolicyMetrics};
use crate::view::View;
use crate::{Gate, Lookups, ack, drop_log, retention, sweep};
use lookups::LookupSchedule;
use saved::Saved;
use task::{Outputs, Task};

/// What the enforcer is built from.
#[derive(Debug)]
pub struct Config {
    /// Whether policies are enforced. If not, the rules of an earlier run are removed.
    pub enabled: bool,
    /// The agent's state directory.
    pub state_dir: PathBuf,
    /// The agent's client.
    pub client: Client,
    /// Where it registers its metrics.
    pub metrics: Metrics,
}

/// Enforces the network policies of this node.
#[derive(Debug)]
pub struct Enforcer {
    config: Config,
    attachments: watch::Receiver<Option<Attachments>>,
    applied: watch::Sender<Applied>,
    max_downtime: Option<Duration>,
    lookups: Lookups,
}

impl Enforcer {
    /// An enforcer that does nothing until it is run, and the gate for the pod network.
    pub fn new(config: Config) -> (Self, Gate) {
        let (attachments_tx, attachments) = watch::channel(None);
        let (applied, applied_rx) = watch::channel(Applied::default());
        let gate = if config.enabled {
            Gate::new(config.client.clone(), attachments_tx, applied_rx)
        } else {
            Gate::OPEN
        };
        let lookups = Lookups::default();
        // The DNS server answers the queries that have waited for this agent before the first pass is done.
        if config.enabled
            && lookups.load(&config.state_dir)
            && let Ok(Some(rules)) = Checkpoints::new(&config.state_dir).load()
        {
            lookups.views().send_replace(Arc::new(View::new(Arc::new(rules), &[])));
        }
        (Self { config, attachments, applied, max_downtime: None, lookups }, gate)
    }

    /// Where the node's DNS server has to report its answers, for rules with domain names.
    pub fn lookups(&self) -> Lookups {
        self.lookups.clone()
    }

    /// Ignores the saved policies after the machine was off for longer than this. Pods then wait for a server.
    #[must_use]
    pub fn checkpoint_expiry(self, max_downtime: Option<Duration>) -> Self {
        Self { max_downtime, ..self }
    }

    /// Takes over the state directory of a release before 0.2, in which a node without policies has no checkpoint.
    pub fn upgrade_checkpoint(&self) {
        if let Err(error) = Checkpoints::new(&self.config.state_dir).create_empty() {
            tracing::warn!(%error, "failed to record that the node has no network policies; pods wait for a server");
        }
    }

    /// Keeps the rules until `shutdown`, and leaves them in place.
    ///
    /// # Errors
    /// When the kernel's sockets cannot be opened. What it refuses later is logged and tried again.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            if self.config.enabled {
                return self.enforce(&shutdown).await;
            }
            if let Err(error) = Self::cleanup(&self.config.state_dir).await {
                tracing::warn!(%error, "failed to remove the rules of network policies; they stay in force");
            }
            shutdown.cancelled().await;
            Ok(())
        })
    }

    /// Removes the tables and the saved policies. What is missing is no error.
    ///
    /// # Errors
    /// When the kernel refuses, or the file cannot be removed.
    pub async fn cleanup(state_dir: &Path) -> anyhow::Result<()> {
        let netns = Netns::current()?;
        spawn_blocking(move || Dataplane::open(&netns)?.remove()).await??;
        Ok(Checkpoints::new(state_dir).remove()?)
    }

    async fn enforce(self, shutdown: &CancellationToken) -> anyhow::Result<()> {
        let Self {
            config: Config { state_dir, client, metrics, .. },
            attachments,
            applied,
            max_downtime,
            lookups,
        } = self;
        let netns = Arc::new(Netns::current()?);
        let mut dataplane = Dataplane::open(&netns)?;
        let has_table = dataplane.counters().is_ok_and(|chains| !chains.is_empty());
        let revision = dataplane.revision().unwrap_or_default();
        let dataplane = Arc::new(Mutex::new(dataplane));
        let packets = PacketCounters { dataplane: dataplane.clone(), applied: applied.subscribe() };
        let metrics = PolicyMetrics::new(&metrics, packets);
        let mut checkpoints = Checkpoints::new(&state_dir);
        checkpoints.rules = checkpoints.rules.expiring_after(max_downtime);
        let (saved, damage) = Saved::load(&checkpoints, has_table, revision);
        let observed = applied.subscribe();
        client.diagnostics().register(move || diagnose(&observed.borrow(), &damage));
        let log = PacketLog::open(&netns, LOG_GROUP)
            .inspect_err(
                |error| tracing::warn!(%error, "failed to open the packet log; drops are only counted"),
            )
            .ok();

        let outputs = Outputs {
            applied,
            views: lookups.views().clone(),
            lookups: LookupSchedule::new(lookups.clone()),
            sweep: Arc::new(Notify::new()),
            acks: watch::Sender::new(None),
            states: watch::Sender::default(),
            gateways: watch::Sender::default(),
        };
        let reviews = retention::run(netns.clone(), lookups.clone());
        let sweeps = sweep::run(netns, lookups, outputs.sweep.clone(), metrics.revoked.clone());
        let acks = ack::run(client.clone(), outputs.acks.subscribe());
        let logs = log.is_some();
        let drops = OptionFuture::from(log.map(|log| drop_log::run(log, outputs.applied.subscribe())));
        let stopped = shutdown.child_token();
        let saves = checkpoints.run(outputs.states.subscribe(), outputs.gateways.subscribe(), &stopped);
        let saves_lookups = checkpoints.lookups.run(outputs.lookups.saved.subscribe(), |_| (), &stopped);
        let task = Task::new(dataplane, saved, &checkpoints, logs, metrics, outputs);
        let work = async {
            let _stopped = stopped.clone().drop_guard();
            tokio::select! {
                ended = task.run(&client, attachments) => ended,
                _ = futures::future::join4(sweeps, reviews, acks, drops) => Ok(()),
                () = shutdown.cancelled() => Ok(()),
            }
        };
        tokio::join!(work, saves, saves_lookups).0
    }
}

/// `damage` is that of the checkpoints at the start. The first list repairs it.
fn diagnose(applied: &Applied, damage: &[Entry]) -> Vec<Entry> {
    let source = if applied.is_listed { "API" } else { "checkpoint" };
    let state = match &applied.rules {
        Some(rules) => {
            Entry::ok(Kind::Policy, "", format!("{} in force, from the {source}", rules.policies.len()))
        }
        None => Entry::waiting(
            Kind::Policy,
            "",
            "the node's network policies are not loaded, so no pod is connected to the network",
        ),
    };
    damage.iter().filter(|_| !applied.is_listed).cloned().chain([state]).collect()
}
