//! Writes watch events as lines (JSON) or frames (protobuf), and decides what a change means to a watcher with a
//! selector.

use std::sync::Arc;

use bytes::BytesMut;
use litek8s_machinery::status::Status;
use litek8s_protocol::watch::DELTA_EVENT;
use litek8s_store::{Event, EventKind, Object, Revision};
use serde_json::json;

use super::{NodeView, Shape};
use crate::api::Api;
use crate::api::registry::Served;
use crate::metrics::Sent;
use crate::response::Item;
use crate::selection::Selection;

/// The annotation of the bookmark that ends the initial events.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// Writes the events of one watcher.
pub(super) struct Writer {
    api: Arc<Api>,
    served: Arc<Served>,
    shape: Shape,
    node_view: Option<NodeView>,
    /// Whether an object could not be written. The client was told, and the watch must end.
    pub(super) failed: bool,
    /// Whether the next table is the first one. Only that one has column definitions.
    first: bool,
    sent: Sent,
}

impl Writer {
    /// A writer of objects of `served` in `shape`.
    pub(super) fn new(served: Arc<Served>, shape: Shape, node_view: Option<NodeView>, api: Arc<Api>) -> Self {
        let sent = api.metrics.watch_events(&served.resource);
        Self { api, served, shape, node_view, failed: false, first: true, sent }
    }

    /// Writes what `event`, a change of this resource, means to a watcher with this selection. That may be nothing.
    pub(super) fn event(
        &mut self,
        event: &Event,
        selection: &Selection,
        namespace: Option<&str>,
        out: &mut BytesMut,
    ) {
        if namespace.is_some_and(|only| *event.object.key.namespace != *only) {
            return;
        }
        let matches = |state: Option<&Arc<Object>>| state.map_or(Ok(false), |state| selection.matches(state));
        let is = matches((event.kind != EventKind::Deleted).then_some(&event.object));
        let before =
            if event.kind == EventKind::Deleted { Some(&event.object) } else { event.previous.as_ref() };
        let (was, is) = match (matches(before.filter(|_| event.kind != EventKind::Added)), is) {
            (Ok(was), Ok(is)) => (was, is),
            (Err(status), _) | (_, Err(status)) => return self.error(&status, out),
        };
        match (was, is) {
            (false, false) => {}
            (false, true) => self.write("ADDED", &event.object, out),
            (true, true) => self.modified(event, out),
            (true, false) if event.kind == EventKind::Deleted => self.write("DELETED", &event.object, out),
            (true, false) => {
                if let Some(previous) = before {
                    self.write_state("DELETED", &event.object, Some(previous), out);
                }
            }
        }
    }

    fn modified(&mut self, event: &Event, out: &mut BytesMut) {
        let (Some(view), Some(previous)) = (&self.node_view, &event.previous) else {
            return self.write("MODIFIED", &event.object, out);
        };
        match view.delta(&self.served, previous, &event.object) {
            Ok(Some(delta)) => self.put(DELTA_EVENT, &Item::whole(delta), out),
            Ok(None) => {}
            Err(status) => self.error(&status, out),
        }
    }

    /// Writes an object in its current state.
    pub(super) fn write(&mut self, kind: &str, object: &Arc<Object>, out: &mut BytesMut) {
        let Some(view) = &self.node_view else { return self.write_state(kind, object, None, out) };
        match view.object(&self.served, object) {
            Ok(object) => self.put(kind, &Item::whole(object), out),
            Err(status) => self.error(&status, out),
        }
    }

    /// With `previous`, writes that state at the revision of `object`: the last state in which it was selected.
    fn write_state(
        &mut self,
        kind: &str,
        object: &Arc<Object>,
        previous: Option<&Object>,
        out: &mut BytesMut,
    ) {
        let first = std::mem::take(&mut self.first);
        let encoder = self.served.encoder(object).before(previous);
        match self.shape.encode(&self.served, &encoder, object.revision, first, self.api.clock.now()) {
            Ok(object) => self.put(kind, &object, out),
            Err(status) => self.error(&status, out),
        }
    }

    /// Writes a bookmark: everything up to `revision` was sent.
    pub(super) fn bookmark(&mut self, revision: Revision, end_of_existing: bool, out: &mut BytesMut) {
        let resource = &self.served.resource;
        let mut object = json!({
            "kind": *resource.kind,
            "apiVersion": *self.served.api_version,
            "metadata": {"resourceVersion": revision.to_string(), "creationTimestamp": null},
        });
        if end_of_existing {
            object["metadata"]["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        let first = std::mem::take(&mut self.first);
        match self.shape.encode_value(&self.served, object, first, self.api.clock.now()) {
            Ok(object) => self.put("BOOKMARK", &Item::whole(object), out),
            Err(status) => self.error(&status, out),
        }
    }

    /// Writes an `ERROR` event, after which the watch ends.
    pub(super) fn error(&mut self, status: &Status, out: &mut BytesMut) {
        self.failed = true;
        // A Status can be encoded in every media type.
        if let Ok(status) = self.shape.written(&status.to_json()) {
            self.put("ERROR", &Item::whole(status), out);
        }
    }

    fn put(&self, kind: &str, object: &Item, out: &mut BytesMut) {
        let before = out.len();
        self.shape.put(kind, object, out);
        self.sent.event(out.len() - before);
    }
}
