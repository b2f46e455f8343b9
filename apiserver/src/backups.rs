//! The leader's loop around `litek8s_workloads::backups`: stores each decision, and follows the jobs that it names. restic
//! runs only on nodes. Without a BackupConfig the loop waits for one, and for nothing else.

mod agent;
mod job;
mod metrics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::select_all;
use litek8s_crds::backup::BackupConfigStatus;
use litek8s_store::{Command, GroupResource, Outcome, Precondition, View};
use litek8s_workloads::backups::{Event, Report, Start, config_key, decide};
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::endpoints::internal::{CONTROLLER_MANAGER, Internal, controller_user};
use crate::events::{EventWriter, NewEvent};
use job::Follower;
pub(crate) use metrics::observe;

const COMPONENT: &str = "backup-controller";
/// What a decision reads, beside the BackupConfig.
const INPUTS: [&str; 5] = ["namespaces", "secrets", "persistentvolumeclaims", "persistentvolumes", "nodes"];
/// Changes of those cause at most one decision in this time. It is also the delay after a failed write.
const PAUSE: Duration = Duration::from_secs(2);

/// Runs until `over`. Jobs go on after that, for the next leader to follow.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    if !api.controllers.backups {
        return over.cancelled().await;
    }
    let user = controller_user(COMPONENT);
    let internal = Internal { api: &api, user: &user, manager: CONTROLLER_MANAGER, term };
    let controller = Controller {
        internal: &internal,
        followers: BTreeMap::new(),
        reports: watch::Sender::new(BTreeMap::new()),
        events: EventWriter::default(),
    };
    tokio::select! {
        () = over.cancelled() => {}
        () = controller.run() => {}
    }
}

struct Controller<'a> {
    internal: &'a Internal<'a>,
    /// By the ID of their job, as are the reports.
    followers: BTreeMap<String, Follower>,
    reports: watch::Sender<BTreeMap<String, Report>>,
    events: EventWriter,
}

impl Controller<'_> {
    async fn run(mut self) {
        let replica = &self.internal.api.replica;
        let (mut config, mut reports) = (replica.changes(&config_key().resource), self.reports.subscribe());
        let mut inputs = INPUTS.map(|plural| replica.changes(&GroupResource::new("", plural)));
        loop {
            inputs.iter_mut().chain([&mut config]).for_each(watch::Receiver::mark_unchanged);
            let wait = self.sync().await.unwrap_or_else(|error| {
                tracing::warn!(%error, retry = true, "failed to update the status of backups, retrying");
                Some(PAUSE)
            });
            let input = async {
                tokio::time::sleep(PAUSE).await;
                drop(select_all(inputs.iter_mut().map(|input| Box::pin(input.changed()))).await);
            };
            tokio::select! {
                changed = config.changed() => if changed.is_err() { return },
                _ = reports.changed() => {}
                _ = tokio::time::timeout(wait.unwrap_or_default(), input), if wait.is_some() => {}
            }
        }
    }

    /// Returns the time until the next decision, if there is a BackupConfig.
    async fn sync(&mut self) -> anyhow::Result<Option<Duration>> {
        let api = self.internal.api;
        let (view, now, reports) = (api.replica.view(), api.clock.now(), self.reports.borrow().clone());
        let Some(decision) = decide(&view, &reports, now) else {
            self.follow(&BackupConfigStatus::default(), BTreeMap::new());
            return Ok(None);
        };
        if !self.store(&view, &decision.status).await? {
            return Ok(Some(PAUSE));
        }
        self.follow(&decision.status, decision.starts);
        for event in decision.events {
            self.record(&view, event).await;
        }
        Ok(Some(decision.requeue_at.duration_since(now).unsigned_abs()))
    }

    /// Returns false if the object has changed. Neither a broken webhook nor a nearly full disk may stop backups, so the
    /// write goes straight to the store.
    async fn store(&self, view: &View, status: &BackupConfigStatus) -> anyhow::Result<bool> {
        let key = config_key();
        let stored = view.get(&key).context("the BackupConfig is gone")?;
        let (mut object, status) =
            (serde_json::from_slice::<Value>(&stored.json)?, serde_json::to_value(status)?);
        if object["status"] == status {
            return Ok(true);
        }
        object["status"] = status;
        let (object, precondition) = (object.to_string().into(), Precondition::at(stored.revision));
        let update = Command::Update { key, object, precondition, claims: stored.claims.to_vec() };
        let outcome = self.internal.api.replica.propose_essential(update, self.internal.term).await?;
        Ok(!matches!(outcome, Outcome::Rejected(_)))
    }

    fn follow(&mut self, status: &BackupConfigStatus, mut starts: BTreeMap<String, Start>) {
        let mut others = std::mem::take(&mut self.followers);
        for job in status.all_tasks().filter_map(|task| task.job.as_ref()) {
            let spawn =
                || Follower::spawn(self.internal.api, job, starts.remove(&job.id), self.reports.clone());
            self.followers
                .entry(job.id.clone())
                .or_insert_with(|| others.remove(&job.id).unwrap_or_else(spawn));
        }
        self.reports.send_if_modified(|reports| {
            others.retain(|id, _| !matches!(reports.get(id), Some(Report::Ended(_))));
            reports.retain(|id, _| self.followers.contains_key(id));
            false
        });
        others.into_values().for_each(Follower::cancel);
    }

    async fn record(&self, view: &View, Event { about, type_, reason, message, .. }: Event) {
        if type_ == "Warning" {
            tracing::warn!(object = %about, reason, cause = message, "failed to back up as configured");
        } else {
            tracing::info!(object = %about, "{message}");
        }
        let (api_version, kind) = if about == config_key() {
            ("litek8s.dev/v1", "BackupConfig")
        } else {
            ("v1", "PersistentVolumeClaim")
        };
        if let Some(object) = view.get(&about) {
            let event =
                NewEvent { component: COMPONENT, api_version, kind, type_, reason, message: &message };
            self.events.record(self.internal, object, event).await;
        }
    }
}
