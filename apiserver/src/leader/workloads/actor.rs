//! Executes the actions of a decision through the API's own verbs, with admission and validation, bound to the leader's
//! term.

use std::sync::Arc;

use futures::StreamExt;
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::{Object, ObjectKey};
use litek8s_workloads::{Action, Controller, Event, Failure, Kind};

use crate::api::Api;
use crate::api::registry::Served;
use crate::endpoints::internal::{CONTROLLER_MANAGER, Internal, controller_user};
use crate::events::{EventWriter, NewEvent};
use crate::leader::controller::{Context, Outcome, is_transient};
use crate::request::UserInfo;

/// How many writes of one sync are in flight.
const MAX_CONCURRENT: usize = 16;
/// The largest number of creations that are begun before the earlier ones have succeeded.
const MAX_BATCH: usize = 64;

/// Executes the actions for one key.
pub(super) struct Actor {
    api: Arc<Api>,
    user: UserInfo,
    term: u64,
    controller: &'static Controller,
    /// The object that Events are about.
    object: Option<Arc<Object>>,
    events: Arc<EventWriter>,
}

impl Actor {
    /// An actor that writes as the controller's ServiceAccount.
    pub(super) fn new(
        cx: &Context<'_>,
        controller: &'static Controller,
        key: &ObjectKey,
        events: Arc<EventWriter>,
    ) -> Self {
        let (user, object) = (controller_user(controller.account), cx.view.get(key).cloned());
        Self { api: cx.api.clone(), user, term: cx.term, controller, object, events }
    }

    /// Executes the actions in order. The number of concurrent creations starts at one and doubles while they succeed,
    /// so that a reason for refusal, such as an exhausted quota, is met once and not five hundred times.
    pub(super) async fn execute(&self, actions: Vec<Action>) -> Outcome {
        let mut rest = actions.into_iter().peekable();
        let mut creations = 1;
        while let Some(first) = rest.next() {
            let verb = std::mem::discriminant(&first);
            let size = match first {
                Action::Create { .. } => creations,
                Action::Delete { .. } => MAX_CONCURRENT,
                Action::Update { .. } => 1,
            };
            let mut batch = vec![first];
            while batch.len() < size
                && let Some(next) = rest.next_if(|next| std::mem::discriminant(next) == verb)
            {
                batch.push(next);
            }
            creations = (creations * 2).min(MAX_BATCH);
            let writes = batch.into_iter().map(|action| self.write(action));
            let outcomes: Vec<Outcome> =
                futures::stream::iter(writes).buffer_unordered(MAX_CONCURRENT).collect().await;
            let outcome = outcomes.into_iter().fold(Outcome::Done, Outcome::worse);
            if outcome != Outcome::Done {
                return outcome;
            }
        }
        Outcome::Done
    }

    async fn write(&self, action: Action) -> Outcome {
        let internal = self.internal();
        match action {
            Action::Create { kind, object, event } => {
                let Some(served) = self.served(kind) else { return Outcome::Done };
                match internal.create(&served, object).await {
                    Ok(made) => self.succeeded(event, &made.key.name).await,
                    Err(status) if is_namespace_terminating(&status) => Outcome::Done,
                    Err(status) => self.failed("FailedCreate", "Error creating", &status).await,
                }
            }
            Action::Update { kind, subresource, object, event } => {
                let Some(served) = self.served(kind) else { return Outcome::Done };
                let name = metadata::text(&object, "name").to_owned();
                match internal.update(&served, subresource, object).await {
                    Ok(()) => self.succeeded(event, &name).await,
                    Err(status) if status.reason == Reason::NotFound => Outcome::Done,
                    Err(status) => self.failed("FailedUpdate", "Error updating", &status).await,
                }
            }
            Action::Delete { kind, object, propagation, immediately, event } => {
                let Some(served) = self.served(kind) else { return Outcome::Done };
                match internal.delete(&served, &object, propagation, immediately).await {
                    Ok(()) => self.succeeded(event, &object.key.name).await,
                    Err(status) if status.reason == Reason::NotFound => Outcome::Done,
                    Err(status) => self.failed("FailedDelete", "Error deleting", &status).await,
                }
            }
        }
    }

    fn internal(&self) -> Internal<'_> {
        Internal { api: &self.api, user: &self.user, manager: CONTROLLER_MANAGER, term: self.term }
    }

    fn served(&self, kind: Kind) -> Option<Arc<Served>> {
        let (group, version, plural) = kind.path();
        self.api.registry.get(group, version, plural)
    }

    async fn failed(&self, reason: &'static str, doing: &str, status: &Status) -> Outcome {
        if is_transient(status) {
            return Outcome::Requeue;
        }
        self.record("Warning", reason, &format!("{doing}: {}", status.message)).await;
        Outcome::Failed(Failure { reason, message: status.message.clone() })
    }

    async fn succeeded(&self, event: Option<Event>, name: &str) -> Outcome {
        if let Some(Event { ty, reason, message }) = event {
            self.record(ty, &reason, &message.replace("{}", name)).await;
        }
        Outcome::Done
    }

    /// Records an Event about the key's object, or increments the count of an existing one. Failures are ignored.
    async fn record(&self, ty: &str, reason: &str, message: &str) {
        let Some(about) = &self.object else { return };
        let (component, kind) = (self.controller.account, self.controller.kind);
        let api_version = &kind.api_version();
        let new = NewEvent { component, api_version, kind: kind.name(), type_: ty, reason, message };
        self.events.record(&self.internal(), about, new).await;
    }
}

/// Whether a creation failed because the namespace is terminating; then nothing has to be created any more.
fn is_namespace_terminating(status: &Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.reason == "NamespaceTerminating")
}
