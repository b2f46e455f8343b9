//! Changes as the components' indexes take them: owned, and reduced to the fields that an index reads. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

/// A change reported by a watch.
#[derive(Debug, Clone)]
pub(crate) enum Change<K> {
    /// The complete list of objects.
    Reset(Vec<K>),
    /// An object was added or modified.
    Apply(K),
    /// An object was deleted.
    Delete(K),
}

impl<K: Clone> From<litek8s_client::Change<K>> for Change<K> {
    fn from(change: litek8s_client::Change<K>) -> Self {
        match change {
            litek8s_client::Change::Listed(all) => {
                Self::Reset(all.into_iter().map(Arc::unwrap_or_clone).collect())
            }
            litek8s_client::Change::Applied(object) => Self::Apply(Arc::unwrap_or_clone(object)),
            litek8s_client::Change::Deleted(object) => Self::Delete(Arc::unwrap_or_clone(object)),
        }
    }
}

/// Reduces changes of Nodes to a `T`, and drops those that leave it the same: a Node's status is written all the time.
pub(crate) struct NodeProjection<T> {
    of: fn(&Node) -> T,
    known: BTreeMap<String, T>,
}

impl<T: Clone + PartialEq> NodeProjection<T> {
    pub(crate) fn new(of: fn(&Node) -> T) -> Self {
        Self { of, known: BTreeMap::new() }
    }

    pub(crate) fn apply(&mut self, change: litek8s_client::Change<Node>) -> Option<Change<T>> {
        match change {
            litek8s_client::Change::Listed(all) => {
                self.known = all.iter().map(|node| (node.name_any(), (self.of)(node))).collect();
                Some(Change::Reset(self.known.values().cloned().collect()))
            }
            litek8s_client::Change::Applied(node) => {
                let projected = (self.of)(&node);
                let before = self.known.insert(node.name_any(), projected.clone());
                (before.as_ref() != Some(&projected)).then_some(Change::Apply(projected))
            }
            litek8s_client::Change::Deleted(node) => {
                self.known.remove(&node.name_any());
                Some(Change::Delete((self.of)(&node)))
            }
        }
    }
}
