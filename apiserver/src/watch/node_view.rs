//! Nodes as agents ask for them: trimmed, and their changes as deltas. A revision has two forms, one for its own agent
//! and one for all others, and each is computed once while [`watch_cache`] has room for it.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use litek8s_machinery::status::Status;
use litek8s_protocol::watch::{Delta, NODE_VIEW_HEADER, TrimmedNode};
use litek8s_store::{GroupResource, Object};
use serde_json::json;

use crate::api::registry::Served;
use crate::response::{Failure, Form, Media, Output};
use crate::watch_cache;

/// The most bytes in the name of a Node.
const MAX_NAME: usize = 253;

/// What is cached of a revision.
#[derive(Clone, Copy)]
enum Entry {
    Object,
    /// From the revision before. It is empty if the reader sees no change.
    Delta,
}

/// The Nodes as one agent sees them.
pub(crate) struct NodeView {
    /// The name of the agent's Node. It grants nothing: whoever may list Nodes may read them whole.
    reader: String,
}

impl NodeView {
    /// The view that a list or watch asks for. Other resources and forms have none.
    pub(crate) fn requested(served: &Served, headers: &HeaderMap, output: Output) -> Option<Self> {
        let reader = headers.get(NODE_VIEW_HEADER)?.to_str().ok().filter(|name| name.len() <= MAX_NAME)?;
        let applies = served.key == GroupResource::new("", "nodes")
            && (output.media, output.form) == (Media::Json, Form::Object);
        applies.then(|| Self { reader: reader.to_owned() })
    }

    /// The JSON of a trimmed Node.
    pub(crate) fn object(&self, served: &Served, node: &Arc<Object>) -> Result<Bytes, Failure> {
        self.cached(node, Entry::Object, || {
            Ok(TrimmedNode::json(&self.text(served, node)?, &node.revision.to_string()))
        })
    }

    /// The object of the event for a change; `None` if the reader sees none. It gets every revision of its own Node,
    /// because it may name that in a write.
    pub(super) fn delta(
        &self,
        served: &Served,
        previous: &Arc<Object>,
        node: &Arc<Object>,
    ) -> Result<Option<Bytes>, Failure> {
        let event = self.cached(node, Entry::Delta, || {
            let (old, new) = (self.text(served, previous)?, self.text(served, node)?);
            if old == new && !self.is_own(node) {
                return Ok(String::new());
            }
            let metadata = json!({"name": *node.key.name, "resourceVersion": node.revision.to_string()});
            Ok(json!({"metadata": metadata, "delta": Delta::between(&old, &new)}).to_string())
        })?;
        Ok((!event.is_empty()).then_some(event))
    }

    fn is_own(&self, node: &Object) -> bool {
        *node.key.name == *self.reader
    }

    fn text(&self, served: &Served, node: &Arc<Object>) -> Result<String, Failure> {
        let json = served.encoder(node).body(Media::Json, Form::Object)?;
        let trimmed = TrimmedNode::of(&json, &self.reader);
        Ok(trimmed.ok_or_else(|| Status::internal(format!("{} cannot be read", node.key.name)))?.text)
    }

    fn cached(
        &self,
        node: &Arc<Object>,
        entry: Entry,
        make: impl FnOnce() -> Result<String, Failure>,
    ) -> Result<Bytes, Failure> {
        // The tags of the encoder count up from 0.
        let tag = u64::MAX - 2 * entry as u64 - u64::from(self.is_own(node));
        if let Some(known) = watch_cache::get(node, tag) {
            return Ok(known);
        }
        let bytes = Bytes::from(make()?.into_bytes().into_boxed_slice());
        watch_cache::insert(node, tag, &bytes);
        Ok(bytes)
    }
}
