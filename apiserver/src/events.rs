//! Records the Events of the controllers in this process. A repeated Event is counted, and a failed write is dropped.

mod record;

use std::sync::{Mutex, PoisonError};

use litek8s_machinery::object::metadata;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::endpoints::internal::Internal;
use record::{Happening, Recorder};

/// An Event to record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewEvent<'a> {
    /// The controller that reports it.
    pub(crate) component: &'a str,
    /// The `apiVersion` of the object that it is about.
    pub(crate) api_version: &'a str,
    /// The kind of that object.
    pub(crate) kind: &'a str,
    /// `Normal` or `Warning`.
    pub(crate) type_: &'a str,
    pub(crate) reason: &'a str,
    pub(crate) message: &'a str,
}

/// Writes Events, within the limits of client-go's correlator.
#[derive(Default)]
pub(crate) struct EventWriter {
    recorder: Mutex<Recorder>,
}

impl EventWriter {
    /// Records an Event about an object, or increments the count of an existing one.
    pub(crate) async fn record(&self, internal: &Internal<'_>, about: &Object, new: NewEvent<'_>) {
        let api = internal.api;
        let Some(served) = api.registry.get("", "v1", "events") else { return };
        let now = api.clock.now();
        let NewEvent { component, type_, reason, message, .. } = new;
        let happening = Happening { account: component, uid: &about.meta.uid, ty: type_, reason, message };
        let told = self.recorder.lock().unwrap_or_else(PoisonError::into_inner).correlate(&happening, now);
        let Some(told) = told else { return };
        let namespace = if about.key.namespace.is_empty() { "default" } else { &*about.key.namespace };
        let name = format!("{}.{:016x}", about.key.name, told.id);
        let known = api.replica.view().get(&served.object_key(namespace, &name)).cloned();
        let now = metadata::time(now);
        let written = match known.and_then(|object| serde_json::from_slice::<Value>(&object.json).ok()) {
            Some(mut event) => {
                event["count"] = json!(event["count"].as_i64().unwrap_or(1) + 1);
                event["lastTimestamp"] = json!(now);
                event["message"] = json!(told.message);
                internal.update(&served, "", event).await
            }
            None => {
                let event = json!({
                    "metadata": {"namespace": namespace, "name": name},
                    "involvedObject": {
                        "apiVersion": new.api_version, "kind": new.kind, "namespace": &*about.key.namespace,
                        "name": &*about.key.name, "uid": about.meta.uid,
                        "resourceVersion": about.revision.to_string(),
                    },
                    "type": type_, "reason": reason, "message": told.message, "count": 1,
                    "firstTimestamp": now, "lastTimestamp": now,
                    "source": {"component": component}, "reportingComponent": component,
                });
                internal.create(&served, event).await.map(drop)
            }
        };
        if let Err(status) = written {
            tracing::debug!(message = status.message, "failed to write an event");
        }
    }
}
