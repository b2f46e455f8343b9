//! A ReplicaSet, as its Deployment sees it.

use std::sync::Arc;

use litek8s_store::Object;
use serde_json::{Value, json};

use super::Deployment;
use super::annotation;
use crate::action::{Action, Event};
use crate::kind::Kind;
use crate::read;

/// The label that separates the pods of one template from those of others.
pub(super) const HASH: &str = "pod-template-hash";

/// A ReplicaSet.
pub(super) struct Set<'a> {
    pub(super) object: &'a Arc<Object>,
    /// The object, parsed.
    pub(super) value: Value,
}

impl<'a> Set<'a> {
    /// Reads a ReplicaSet.
    pub(super) fn read(object: &'a Arc<Object>) -> Option<Self> {
        Some(Self { object, value: read::value(object)? })
    }

    /// The number of pods it should have.
    pub(super) fn replicas(&self) -> i64 {
        self.value["spec"]["replicas"].as_i64().unwrap_or(1)
    }

    /// A numeric field of its status.
    pub(super) fn counted(&self, field: &str) -> i64 {
        self.value["status"][field].as_i64().unwrap_or(0)
    }

    /// The number of available pods.
    pub(super) fn available(&self) -> i64 {
        self.counted("availableReplicas")
    }

    /// The number of available pods that it is going to keep. After a scale-down, its status still counts the pods that
    /// are about to be deleted.
    pub(super) fn staying(&self) -> i64 {
        self.available().min(self.replicas())
    }

    /// Sorts sets by age, the oldest first.
    pub(super) fn age(&self) -> (Option<&str>, &str) {
        (self.object.meta.creation_timestamp.as_deref(), &self.object.key.name)
    }

    /// Whether its pod template equals `template`, apart from the hash label.
    pub(super) fn has_template(&self, template: &Value) -> bool {
        read::same(&without_hash(&self.value["spec"]["template"]), &without_hash(template))
    }

    /// The update that sets the number of replicas and the annotations for it; `None` when both are already right.
    pub(super) fn scaled(&self, deployment: &Deployment<'_>, replicas: i64) -> Option<Action> {
        let before = self.replicas();
        let mut changed = self.value.clone();
        let noted = annotation::set_replicas(&mut changed, deployment);
        if before == replicas {
            return noted.then(|| Action::update(Kind::ReplicaSet, changed));
        }
        changed["spec"]["replicas"] = json!(replicas);
        let way = if replicas > before { "up" } else { "down" };
        let text = format!("Scaled {way} replica set {{}} from {before} to {replicas}");
        Some(Action::update(Kind::ReplicaSet, changed).with_event(Event::new("ScalingReplicaSet", text)))
    }
}

fn without_hash(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(labels) = template.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(HASH);
    }
    template
}
