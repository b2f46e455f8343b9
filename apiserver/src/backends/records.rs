//! What this server has found out about backends: what they serve, and what they hold in terminating namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

/// What one backend serves.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Learned {
    /// Its resources in the form of aggregated discovery.
    pub(crate) resources: Vec<Value>,
    /// Whether the last fetch failed; the documents are then those of the last successful one.
    pub(crate) stale: bool,
    /// The URL of its OpenAPI v3 document.
    pub(crate) schema: Option<String>,
    /// Its part of the OpenAPI v2 document.
    pub(crate) swagger: Option<Value>,
}

/// What backends serve, by group and version.
pub(crate) type LearnedOf = BTreeMap<(String, String), Arc<Learned>>;

/// What backends still hold in a terminating namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Content {
    /// Group versions whose backend is unavailable or not discovered, each with the reason.
    pub(crate) unknown: Vec<String>,
    /// Errors of the other backends.
    pub(crate) failed: Vec<String>,
    /// The number of remaining objects by resource.
    pub(crate) remaining: BTreeMap<String, usize>,
}

impl Content {
    /// Whether the namespace's deletion must wait. Unavailable backends do not block it.
    pub(crate) fn holds(&self) -> bool {
        !self.failed.is_empty() || !self.remaining.is_empty()
    }
}

/// The remaining content by the namespace's uid.
pub(crate) type Contents = BTreeMap<String, Content>;
