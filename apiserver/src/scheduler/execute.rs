//! Executes the tasks of the scheduler and the binder through the API's own verbs, with admission and validation,
//! under the names that upstream's components have.

use std::sync::Arc;

use litek8s_cluster::features::{self, STANDBY_COPIES};
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::object::metadata;
use litek8s_machinery::patch;
use litek8s_machinery::status::{Reason, Status};
use litek8s_scheduler::{Action, Attempt, Event, EventType, Kind, Outcome, Reference, SCHEDULER_NAME, Task};
use litek8s_store::{GroupResource, Object, ObjectKey};
use serde_json::{Value, json};

use crate::api::Api;
use crate::api::registry::Served;
use crate::endpoints::internal::Internal;
use crate::events::{EventWriter, NewEvent};
use crate::request::{AUTHENTICATED, UserInfo};

/// Who writes, as admission, `managedFields` and Events name it.
struct Identity {
    user: UserInfo,
    manager: &'static str,
    component: &'static str,
}

/// Makes the writes of one term.
pub(super) struct Executor {
    api: Arc<Api>,
    term: u64,
    events: EventWriter,
    scheduler: Identity,
    binder: Identity,
}

impl Executor {
    pub(super) fn new(api: Arc<Api>, term: u64) -> Self {
        let scheduler = Identity {
            user: UserInfo::new("system:kube-scheduler", [AUTHENTICATED]),
            manager: "kube-scheduler",
            component: SCHEDULER_NAME,
        };
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", AUTHENTICATED];
        let binder = Identity {
            user: UserInfo::new("system:serviceaccount:kube-system:persistent-volume-binder", groups),
            manager: "kube-controller-manager",
            component: "persistentvolume-controller",
        };
        Self { api, term, events: EventWriter::default(), scheduler, binder }
    }

    pub(super) async fn for_scheduler(self: Arc<Self>, task: Task<Attempt>) -> (Attempt, Outcome) {
        (task.id, self.run(&self.scheduler, task.actions, task.on_failure).await)
    }

    /// Also for the controller of standby copies.
    pub(super) async fn for_binder<Item>(self: Arc<Self>, task: Task<Item>) -> (Item, Outcome) {
        (task.id, self.run(&self.binder, task.actions, task.on_failure).await)
    }

    async fn run(&self, identity: &Identity, actions: Vec<Action>, on_failure: Option<Event>) -> Outcome {
        for action in actions {
            let Err(status) = self.execute(identity, action).await else { continue };
            if matches!(status.reason, Reason::Conflict | Reason::NotFound | Reason::AlreadyExists) {
                return Outcome::Conflict;
            }
            let object = on_failure.as_ref().map(|event| event.regarding.key.to_string());
            let (component, error) = (identity.component, &status.message);
            tracing::warn!(component, object, error, retry = true, "failed to write an object, retrying");
            if let Some(event) = on_failure {
                self.record(identity, Event { message: format!("{}: {error}", event.message), ..event })
                    .await;
            }
            return Outcome::Failed;
        }
        Outcome::Done
    }

    async fn execute(&self, identity: &Identity, action: Action) -> Result<(), Status> {
        let internal = self.internal(identity);
        let now = self.api.clock.now();
        match action {
            Action::Bind { pod, node } => {
                let binding = json!({
                    "metadata": {"namespace": &*pod.key.namespace, "name": &*pod.key.name, "uid": pod.uid},
                    "target": {"kind": "Node", "name": node},
                });
                internal.bind(&self.served(Kind::Pod)?, &binding).await
            }
            Action::MarkUnschedulable { pod, message, nominated_node } => {
                let edit = |pod: &Value| unschedulable(pod, &message, nominated_node.as_deref(), now);
                self.edit(identity, &pod, "status", &edit).await
            }
            Action::MarkPreempted(pod) if self.get(&pod).is_none() => Ok(()),
            Action::MarkPreempted(pod) => {
                self.edit(identity, &pod, "status", &|pod| Ok(preempted(pod, now))).await
            }
            Action::Create(kind, object) => internal.create(&self.served(kind)?, object).await.map(drop),
            Action::Patch { target, subresource, patch } => {
                self.edit(identity, &target, subresource, &|object| patch::merge(object, &patch)).await
            }
            Action::Delete(target) => self.delete(identity, &target, false).await,
            Action::DeleteAtOnce(target) => self.delete(identity, &target, true).await,
            // Not as a conflict, which is retried without a word.
            Action::EnableStandbys => features::activate(&self.api.replica, now, STANDBY_COPIES)
                .await
                .map_err(|status| Status::service_unavailable(status.message)),
            Action::Record(event) => {
                self.record(identity, event).await;
                Ok(())
            }
        }
    }

    async fn delete(&self, identity: &Identity, target: &Reference, at_once: bool) -> Result<(), Status> {
        let Some(object) = self.get(target) else { return Ok(()) };
        self.internal(identity).delete(&self.served(target.kind)?, &object, "", at_once).await
    }

    async fn edit(
        &self,
        identity: &Identity,
        target: &Reference,
        subresource: &str,
        edit: &(dyn Fn(&Value) -> Result<Value, Status> + Sync),
    ) -> Result<(), Status> {
        let with_uid = |current: &Value| {
            let mut object = edit(current)?;
            metadata::set(&mut object, "uid", Some(json!(target.uid)));
            Ok(object)
        };
        self.internal(identity)
            .edit(&self.served(target.kind)?, &object_key(target), subresource, with_uid)
            .await
    }

    async fn record(&self, identity: &Identity, event: Event) {
        let (Some(about), Ok(served)) = (self.get(&event.regarding), self.served(event.regarding.kind))
        else {
            return;
        };
        let new = NewEvent {
            component: identity.component,
            api_version: &served.api_version,
            kind: &served.resource.kind,
            type_: match event.type_ {
                EventType::Normal => "Normal",
                EventType::Warning => "Warning",
            },
            reason: event.reason,
            message: &event.message,
        };
        self.events.record(&self.internal(identity), &about, new).await;
    }

    fn internal<'a>(&'a self, identity: &'a Identity) -> Internal<'a> {
        Internal { api: &self.api, user: &identity.user, manager: identity.manager, term: self.term }
    }

    fn served(&self, kind: Kind) -> Result<Arc<Served>, Status> {
        let (group, plural) = kind.resource();
        self.api.registry.get(group, "v1", plural).ok_or_else(Status::unknown_resource)
    }

    /// The present state of an object, unless it is gone or another one has its name.
    fn get(&self, reference: &Reference) -> Option<Arc<Object>> {
        self.api.replica.view().get(&object_key(reference)).filter(|it| it.meta.uid == reference.uid).cloned()
    }
}

fn object_key(Reference { kind, key, .. }: &Reference) -> ObjectKey {
    let (group, plural) = kind.resource();
    ObjectKey::new(GroupResource::new(group, plural), &key.namespace, &key.name)
}

/// A pod with the reason why it has no node. Fails if somebody else has given it one meanwhile.
fn unschedulable(
    pod: &Value,
    message: &str,
    nominated_node: Option<&str>,
    now: jiff::Timestamp,
) -> Result<Value, Status> {
    if pod["spec"]["nodeName"].as_str().is_some_and(|node| !node.is_empty()) {
        let pods = litek8s_machinery::gvk::GroupResource::new("", "pods");
        return Err(Status::modified(&pods, metadata::text(pod, "name")));
    }
    let mut pod = patch::merge(pod, &json!({"status": {"nominatedNodeName": nominated_node}}))?;
    condition::set_observed(
        &mut pod,
        &Condition { ty: "PodScheduled", status: "False", reason: "Unschedulable", message },
        now,
    );
    Ok(pod)
}

fn preempted(pod: &Value, now: jiff::Timestamp) -> Value {
    let message = &format!("{SCHEDULER_NAME}: preempting to accommodate a higher priority pod");
    let condition =
        Condition { ty: "DisruptionTarget", status: "True", reason: "PreemptionByScheduler", message };
    let mut pod = pod.clone();
    condition::set_observed(&mut pod, &condition, now);
    pod
}
