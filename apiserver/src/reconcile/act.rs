//! Executes the actions of a decision through the API's own verbs, with admission and validation, bound to the leader's
//! term.

use std::sync::Arc;

use futures::StreamExt;
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::Object;

use super::action::{Action, Failed, Note};
use super::kind::Kind;
use super::subject::Subject;
use crate::api::Api;
use crate::api::registry::Served;
use crate::endpoints::internal::{CONTROLLER_MANAGER, Internal, controller_user};
use crate::events::{EventWriter, NewEvent};
use crate::request::UserInfo;

/// How many writes of one round are in flight.
const SIDE_BY_SIDE: usize = 16;

/// The outcome of a round.
#[derive(Debug)]
pub(super) enum Ending {
    /// All writes succeeded.
    Done,
    /// A conflict or a temporary error: the subject has to be examined again.
    Again,
    /// The API refused a write.
    Refused(Failed),
}

/// Executes the actions for one subject.
pub(super) struct Actor {
    api: Arc<Api>,
    user: UserInfo,
    term: u64,
    subject: Subject,
    object: Option<Arc<Object>>,
    recorder: Arc<EventWriter>,
}

impl Actor {
    /// An actor that writes as the ServiceAccount of the subject's controller.
    pub(super) fn new(
        api: Arc<Api>,
        term: u64,
        subject: &Subject,
        object: Option<Arc<Object>>,
        recorder: Arc<EventWriter>,
    ) -> Self {
        let user = controller_user(subject.duty.account());
        Self { api, user, term, subject: subject.clone(), object, recorder }
    }

    /// Executes the actions in order. The number of concurrent creations starts at one and doubles while they succeed,
    /// so that a reason for refusal, such as an exhausted quota, is met once and not five hundred times.
    pub(super) async fn act(&self, actions: Vec<Action>) -> Ending {
        let mut rest = actions.into_iter().peekable();
        let mut batch = 1;
        while let Some(first) = rest.next() {
            let sort = std::mem::discriminant(&first);
            let most = match first {
                Action::Create { .. } => batch,
                Action::Delete { .. } => SIDE_BY_SIDE,
                Action::Update { .. } => 1,
            };
            let mut now = vec![first];
            while now.len() < most
                && let Some(next) = rest.next_if(|next| std::mem::discriminant(next) == sort)
            {
                now.push(next);
            }
            batch = (batch * 2).min(SIDE_BY_SIDE * 4);
            let writes = now.into_iter().map(|action| self.one(action));
            let endings: Vec<Ending> =
                futures::stream::iter(writes).buffer_unordered(SIDE_BY_SIDE).collect().await;
            let mut worst = Ending::Done;
            for ending in endings {
                match (&worst, &ending) {
                    (_, Ending::Done) | (Ending::Refused(_), _) | (Ending::Again, Ending::Again) => {}
                    (Ending::Done | Ending::Again, _) => worst = ending,
                }
            }
            if !matches!(worst, Ending::Done) {
                return worst;
            }
        }
        Ending::Done
    }

    async fn one(&self, action: Action) -> Ending {
        let internal =
            Internal { api: &self.api, user: &self.user, manager: CONTROLLER_MANAGER, term: self.term };
        match action {
            Action::Create { kind, object, note } => {
                let Some(served) = self.served(kind) else { return Ending::Done };
                match internal.create(&served, object).await {
                    Ok(made) => self.tell(note, &made.key.name).await,
                    Err(status) if is_ending(&status) => Ending::Done,
                    Err(status) => self.refused("FailedCreate", "Error creating", &status).await,
                }
            }
            Action::Update { kind, subresource, object, note } => {
                let Some(served) = self.served(kind) else { return Ending::Done };
                let name = metadata::text(&object, "name").to_owned();
                match internal.update(&served, subresource, object).await {
                    Ok(()) => self.tell(note, &name).await,
                    Err(status) if status.reason == Reason::NotFound => Ending::Done,
                    Err(status) => self.refused("FailedUpdate", "Error updating", &status).await,
                }
            }
            Action::Delete { kind, object, propagation, at_once, note } => {
                let Some(served) = self.served(kind) else { return Ending::Done };
                match internal.delete(&served, &object, propagation, at_once).await {
                    Ok(()) => self.tell(note, &object.key.name).await,
                    Err(status) if status.reason == Reason::NotFound => Ending::Done,
                    Err(status) => self.refused("FailedDelete", "Error deleting", &status).await,
                }
            }
        }
    }

    fn served(&self, kind: Kind) -> Option<Arc<Served>> {
        let (group, version, plural) = kind.path();
        self.api.registry.get(group, version, plural)
    }

    async fn refused(&self, reason: &'static str, doing: &str, status: &Status) -> Ending {
        let raced = matches!(
            status.reason,
            Reason::Conflict | Reason::ServerTimeout | Reason::Timeout | Reason::ServiceUnavailable
        );
        if raced {
            return Ending::Again;
        }
        tracing::warn!(subject = ?self.subject, message = status.message, "{doing} failed");
        self.event("Warning", reason, &format!("{doing}: {}", status.message)).await;
        Ending::Refused(Failed { reason, message: status.message.clone() })
    }

    async fn tell(&self, note: Option<Note>, name: &str) -> Ending {
        if let Some(Note { ty, reason, text }) = note {
            self.event(ty, &reason, &text.replace("{}", name)).await;
        }
        Ending::Done
    }

    /// Records an Event about the subject, or increments the count of an existing one. Failures are ignored.
    async fn event(&self, ty: &str, reason: &str, message: &str) {
        let Some(about) = &self.object else { return };
        let (component, kind) = (self.subject.duty.account(), self.subject.duty.kind());
        let api_version = &kind.api_version();
        let new = NewEvent { component, api_version, kind: kind.name(), type_: ty, reason, message };
        let internal =
            Internal { api: &self.api, user: &self.user, manager: CONTROLLER_MANAGER, term: self.term };
        self.recorder.record(&internal, about, new).await;
    }
}

/// Whether a creation failed because the namespace is terminating; then nothing has to be created any more.
fn is_ending(status: &Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.reason == "NamespaceTerminating")
}
