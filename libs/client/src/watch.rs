//! Lists and watches.
//!
//! ```text
//! list_watch (JSON text) ─► decode (typed, one object at a time) ─► shared (cache, subscribers)
//!   └ node_view (trimmed Nodes, deltas)
//! ```
//!
//! An object that cannot be decoded is reported by name. It ends no list or watch, and its last readable version stays
//! in force.

mod decode;
mod list_watch;
mod node_view;
mod shared;
mod split;

use kube::Resource;
use serde::de::DeserializeOwned;

pub use decode::{Unreadable, list, try_watcher, watcher};
pub(crate) use shared::Watches;
pub use shared::{Change, Subscription};

/// A kind that can be watched.
pub trait Object: Resource<DynamicType = ()> + Clone + DeserializeOwned + Send + Sync + 'static {}

impl<K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Send + Sync + 'static> Object for K {}

/// Which objects of a kind are wanted.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Selector {
    namespace: Option<String>,
    fields: Option<String>,
    labels: Option<String>,
    /// For Nodes: the node for whose agent they are trimmed.
    node_view: Option<String>,
}

impl Selector {
    /// All objects, in all namespaces.
    pub fn all() -> Self {
        Self::default()
    }

    /// All Nodes, as the agent of this node sees them.
    pub(crate) fn node_view(reader: &str) -> Self {
        Self { node_view: Some(reader.to_owned()), ..Self::all() }
    }

    /// All objects in a namespace.
    pub fn namespace(namespace: &str) -> Self {
        Self::all().in_namespace(namespace)
    }

    /// The object with this name.
    pub fn named(name: &str) -> Self {
        let escaped = name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        Self::all().fields(&format!("metadata.name={escaped}"))
    }

    /// Only objects in this namespace.
    #[must_use]
    pub fn in_namespace(mut self, namespace: &str) -> Self {
        self.namespace = Some(namespace.to_owned());
        self
    }

    /// Only objects that also match this field selector, such as `spec.nodeName=node-1`.
    #[must_use]
    pub fn fields(mut self, selector: &str) -> Self {
        self.fields = Some(and(self.fields, selector));
        self
    }

    /// Only objects that also match this label selector.
    #[must_use]
    pub fn labels(mut self, selector: &str) -> Self {
        self.labels = Some(and(self.labels, selector));
        self
    }
}

fn and(selector: Option<String>, more: &str) -> String {
    selector.map_or_else(|| more.to_owned(), |selector| format!("{selector},{more}"))
}
