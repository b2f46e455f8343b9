//! The Nodes as an agent sees them. It trims them itself, so its components get the same from every server, and one that
//! reads a trimmed field fails on every cluster and in every test. A litek8s server trims them before it sends them.

use std::collections::BTreeMap;

use anyhow::Context;
use http::HeaderValue;
use litek8s_protocol::watch::{Delta, TrimmedNode};
use serde::Deserialize;

/// The `resourceVersion` of every Node but the agent's own. No server accepts it, so an update with such a Node fails
/// instead of deleting what was trimmed.
const TRIMMED_VERSION: &str = "trimmed";

/// The texts to which deltas apply.
pub(super) struct NodeView {
    reader: String,
    /// By name.
    texts: BTreeMap<String, String>,
    /// Whether a delta did not fit. Whole Nodes are requested from then on.
    has_failed: bool,
}

#[derive(Deserialize)]
struct DeltaEvent {
    metadata: Metadata,
    delta: Delta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    resource_version: String,
}

impl NodeView {
    /// The view of the agent of the Node `reader`.
    pub(super) fn new(reader: String) -> Self {
        Self { reader, texts: BTreeMap::new(), has_failed: false }
    }

    /// The value of the header that asks a server for this view.
    pub(super) fn header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&self.reader).ok().filter(|_| !self.has_failed)
    }

    /// Asks for trimmed Nodes and deltas again, in a new session.
    pub(super) fn retry_deltas(&mut self) {
        self.has_failed = false;
    }

    /// Forgets all Nodes, before a list.
    pub(super) fn clear(&mut self) {
        self.texts.clear();
    }

    /// Takes a Node that was listed, added or modified, and returns its JSON; `None` if the view has not changed.
    pub(super) fn apply(&mut self, json: &str) -> Option<String> {
        // The decoder reports what is no Node.
        let Some(node) = TrimmedNode::of(json.as_bytes(), &self.reader) else { return Some(json.to_owned()) };
        let is_news = node.name == self.reader || self.texts.get(&node.name) != Some(&node.text);
        let json = is_news.then(|| self.json(&node.name, &node.text, &node.resource_version));
        self.texts.insert(node.name, node.text);
        json
    }

    /// Takes a Node that was deleted, and returns its JSON.
    pub(super) fn delete(&mut self, json: &str) -> String {
        let Some(node) = TrimmedNode::of(json.as_bytes(), &self.reader) else { return json.to_owned() };
        self.texts.remove(&node.name);
        self.json(&node.name, &node.text, &node.resource_version)
    }

    /// Takes the object of a delta event, and returns the JSON of the Node. After an error, the Nodes must be listed.
    pub(super) fn apply_delta(&mut self, event: &str) -> anyhow::Result<String> {
        self.try_delta(event).inspect_err(|_| self.has_failed = true)
    }

    fn try_delta(&mut self, event: &str) -> anyhow::Result<String> {
        let DeltaEvent { metadata: Metadata { name, resource_version }, delta } =
            serde_json::from_str(event).context("a delta is malformed")?;
        let text = self.texts.get(&name).and_then(|old| delta.apply(old));
        let text = text.with_context(|| format!("a delta does not fit the Node {name}"))?;
        let json = self.json(&name, &text, &resource_version);
        self.texts.insert(name, text);
        Ok(json)
    }

    fn json(&self, name: &str, text: &str, resource_version: &str) -> String {
        TrimmedNode::json(text, if name == self.reader { resource_version } else { TRIMMED_VERSION })
    }
}
