//! Runs the pure attach and detach controller of `litek8s_workloads::attach`, and makes its writes through the API's own verbs.

use std::sync::Arc;

use futures::StreamExt;
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::{EventKind, ObjectKey, View};
use litek8s_workloads::Change;
use litek8s_workloads::attach::{AttachDetach, AttachedVolume, Event, Item, Plan};
use serde_json::{Value, json};

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::api::registry::Served;
use crate::endpoints::internal::{CONTROLLER_MANAGER, Internal, controller_user};
use crate::events::{EventWriter, NewEvent};
use crate::request::UserInfo;

/// The controller's ServiceAccount, as in kube-controller-manager.
const ACCOUNT: &str = "attachdetach-controller";
/// How many writes of one sync are in flight.
const MAX_CONCURRENT: usize = 16;

/// Keeps VolumeAttachments and the Nodes' `volumesAttached`.
#[derive(Default)]
pub(super) struct Attachments {
    state: AttachDetach,
    events: Arc<EventWriter>,
}

impl Controller for Attachments {
    fn name(&self) -> &'static str {
        "attach-detach"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        let (state, items) = AttachDetach::new(cx.view);
        self.state = state;
        self.state.disable_force_detach(cx.api.controllers.disable_force_detach_on_timeout);
        queue.extend(items.iter().map(Item::key));
    }

    fn on_change(&mut self, _: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let object = &*change.event.object;
        let present = (change.event.kind != EventKind::Deleted).then_some(object);
        queue.extend(self.state.apply(&object.key, present).iter().map(Item::key));
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let plan = self.state.sync(&Item::from_key(key), cx.now);
        let requeue_at = plan.requeue_at;
        if !plan.has_writes() {
            return Work { writes: None, requeue_at };
        }
        let writer = Writer {
            api: cx.api.clone(),
            term: cx.term,
            user: controller_user(ACCOUNT),
            view: cx.view.clone(),
            events: self.events.clone(),
        };
        Work { requeue_at, ..Work::writing(writer.execute(key.clone(), plan)) }
    }
}

/// Makes the writes of one sync.
struct Writer {
    api: Arc<Api>,
    term: u64,
    user: UserInfo,
    /// What the sync saw. Its resourceVersions and UIDs are the preconditions of the writes.
    view: View,
    events: Arc<EventWriter>,
}

impl Writer {
    async fn execute(self, key: ObjectKey, plan: Plan) -> Outcome {
        let Plan { volumes_attached, detach, attach, events, on_failure, .. } = plan;
        let mut outcome = Outcome::Done;
        if let Some(volumes) = volumes_attached {
            outcome = outcome_of(self.report(&key, volumes).await);
        }
        if outcome == Outcome::Done {
            outcome = all(detach.into_iter().map(|key| self.detach(key)).collect()).await;
        }
        if outcome == Outcome::Done {
            outcome = all(attach.into_iter().map(|attachment| self.attach(attachment)).collect()).await;
        }
        let (events, suffix) = match &outcome {
            Outcome::Done => (events, String::new()),
            Outcome::Failed(failure) => (on_failure, failure.message.clone()),
            Outcome::Requeue => return outcome,
        };
        // The node's next volume does not wait for the Events of this one.
        tokio::spawn(async move {
            for event in events {
                self.record(&event, &suffix).await;
            }
        });
        outcome
    }

    async fn report(&self, node: &ObjectKey, volumes: Vec<AttachedVolume>) -> Result<(), Status> {
        let served = self.served("", "nodes")?;
        let mut node = served.value(self.view.get(node).ok_or_else(Status::unknown_resource)?)?;
        node["status"]["volumesAttached"] = json!(volumes);
        self.client().update(&served, "status", node).await
    }

    async fn detach(&self, attachment: ObjectKey) -> Result<(), Status> {
        let Some(attachment) = self.view.get(&attachment) else { return Ok(()) };
        self.client()
            .delete(&self.served("storage.k8s.io", "volumeattachments")?, attachment, "", false)
            .await
    }

    async fn attach(&self, attachment: Value) -> Result<(), Status> {
        self.client().create(&self.served("storage.k8s.io", "volumeattachments")?, attachment).await.map(drop)
    }

    async fn record(&self, event: &Event, suffix: &str) {
        let Some(about) = self.view.get(&event.regarding) else { return };
        let Ok(served) = self.served("", &about.key.resource.resource) else { return };
        let new = NewEvent {
            component: ACCOUNT,
            api_version: &served.api_version,
            kind: &served.resource.kind,
            type_: event.type_,
            reason: event.reason,
            message: &format!("{}{suffix}", event.message),
        };
        self.events.record(&self.client(), about, new).await;
    }

    fn client(&self) -> Internal<'_> {
        Internal { api: &self.api, user: &self.user, manager: CONTROLLER_MANAGER, term: self.term }
    }

    fn served(&self, group: &str, plural: &str) -> Result<Arc<Served>, Status> {
        self.api.registry.get(group, "v1", plural).ok_or_else(Status::unknown_resource)
    }
}

async fn all(writes: Vec<impl Future<Output = Result<(), Status>>>) -> Outcome {
    let results: Vec<_> = futures::stream::iter(writes).buffer_unordered(MAX_CONCURRENT).collect().await;
    results.into_iter().map(outcome_of).fold(Outcome::Done, Outcome::worse)
}

/// An object that came or went meanwhile makes the rest of the plan void.
fn outcome_of(result: Result<(), Status>) -> Outcome {
    match result {
        Err(status) if matches!(status.reason, Reason::NotFound | Reason::AlreadyExists) => Outcome::Requeue,
        result => Outcome::of_update(result),
    }
}
