//! Records the Events of the controllers in this process. A repeated Event is counted, and a failed write is dropped.

use std::sync::{Mutex, PoisonError};

use k8s_openapi::api::core::v1::ObjectReference;
use litek8s_protocol::event::{Correlator, EventType, Occurrence};
use litek8s_store::Object;
use serde_json::Value;

use crate::endpoints::internal::Internal;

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

/// Stores Events directly, within the limits of the [`Correlator`].
#[derive(Default)]
pub(crate) struct EventWriter {
    correlator: Mutex<Correlator>,
}

impl EventWriter {
    /// Records an Event about an object, or increments the count of an existing one.
    pub(crate) async fn record(&self, internal: &Internal<'_>, about: &Object, new: NewEvent<'_>) {
        let api = internal.api;
        let Some(served) = api.registry.get("", "v1", "events") else { return };
        let occurrence = Occurrence {
            component: new.component.to_owned(),
            object: ObjectReference {
                api_version: Some(new.api_version.to_owned()),
                kind: Some(new.kind.to_owned()),
                namespace: (!about.key.namespace.is_empty()).then(|| about.key.namespace.to_string()),
                name: Some(about.key.name.to_string()),
                uid: Some(about.meta.uid.to_string()),
                resource_version: Some(about.revision.to_string()),
                field_path: None,
            },
            type_: if new.type_ == "Warning" { EventType::Warning } else { EventType::Normal },
            reason: new.reason.to_owned(),
            message: new.message.to_owned(),
            time: api.clock.now(),
        };
        let counted = self.correlator.lock().unwrap_or_else(PoisonError::into_inner).count(&occurrence);
        let Some(mut counted) = counted else { return };
        let known =
            api.replica.view().get(&served.object_key(occurrence.namespace(), &counted.name)).cloned();
        let written = match known.and_then(|object| serde_json::from_slice::<Value>(&object.json).ok()) {
            Some(mut event) => {
                // The stored count includes what earlier leaders have counted.
                let stored = event["count"].as_i64().and_then(|count| i32::try_from(count).ok()).unwrap_or(1);
                counted.count = counted.count.max(stored.saturating_add(1));
                json_patch::merge(&mut event, &occurrence.repetition(&counted));
                internal.update(&served, "", event).await
            }
            None => internal.create(&served, occurrence.event(&counted, None)).await.map(drop),
        };
        if let Err(status) = written {
            tracing::debug!(message = status.message, "failed to write an event");
        }
    }
}
