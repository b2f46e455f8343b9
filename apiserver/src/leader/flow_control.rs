//! Keeps the FlowSchemas and priority levels that kube-apiserver creates, and the condition that says whether the
//! priority level of a FlowSchema exists.

use bytes::Bytes;
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::object::metadata;
use litek8s_store::{Command, GroupResource, ObjectKey, Precondition};
use litek8s_workloads::Change;
use serde_json::Value;

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::bootstrap;
use crate::flow_control::{levels, schemas};

/// The condition of a FlowSchema whose priority level does not exist.
const DANGLING: &str = "Dangling";

/// Its keys are those of the FlowSchemas, and one that stands for all initial objects.
pub(super) struct FlowControl {
    schemas: GroupResource,
    initial_objects: ObjectKey,
}

impl FlowControl {
    pub(super) fn new() -> Self {
        Self { schemas: schemas(), initial_objects: ObjectKey::new(levels(), "", "") }
    }
}

impl Controller for FlowControl {
    fn name(&self) -> &'static str {
        "flow-control"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        queue.add(self.initial_objects.clone());
        queue.extend(cx.view.list(&self.schemas, None).map(|schema| schema.key.clone()));
    }

    fn on_change(&mut self, cx: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let key = &change.event.object.key;
        if key.resource == self.schemas {
            queue.extend([self.initial_objects.clone(), key.clone()]);
        } else if key.resource == self.initial_objects.resource {
            self.list(cx, queue);
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        if *key != self.initial_objects {
            return Work::proposing(cx, status_update(cx, key).into_iter().collect());
        }
        let (api, term) = (cx.api.clone(), cx.term);
        Work::writing(async move {
            bootstrap::keep_flow_control(&api, term).await.map_or_else(Outcome::failed, |()| Outcome::Done)
        })
    }
}

/// The update of a FlowSchema whose condition is out of date.
fn status_update(cx: &Context<'_>, key: &ObjectKey) -> Option<Command> {
    let object = cx.view.get(key)?;
    let mut value: Value = serde_json::from_slice(&object.json).ok()?;
    let level = value["spec"]["priorityLevelConfiguration"]["name"].as_str()?.to_owned();
    let exists = cx.view.get(&ObjectKey::new(levels(), "", &level)).is_some();
    let before = value["status"].clone();
    set_dangling(metadata::object(&mut value, "status"), &level, exists, cx.now);
    metadata::set(&mut value, "resourceVersion", None);
    (value["status"] != before).then(|| Command::Update {
        key: key.clone(),
        object: Bytes::from(value.to_string()),
        precondition: Precondition::at(object.revision),
        claims: Vec::new(),
    })
}

fn set_dangling(status: &mut Value, level: &str, exists: bool, now: jiff::Timestamp) {
    let about = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?}");
    let (dangling, reason, why) = if exists {
        ("False", "Found", format!("{about} and it exists"))
    } else {
        ("True", "NotFound", format!("{about} but there is no such object"))
    };
    condition::set(status, &Condition { ty: DANGLING, status: dangling, reason, message: &why }, now);
}
