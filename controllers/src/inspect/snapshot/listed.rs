//! The objects of one kind, and why they are not all known. Pure.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use kube::ResourceExt;

use crate::inspect::request::Failure;

/// The objects of one kind that could be read. A kind that the cluster does not have is complete and empty.
#[derive(Debug)]
pub struct Listed<K> {
    items: Vec<Arc<K>>,
    /// The positions in `items`, by namespace and name.
    index: BTreeMap<String, BTreeMap<String, usize>>,
    pub(super) failure: Option<Failure>,
}

impl<K> Listed<K> {
    /// A list that has failed.
    pub fn failed(failure: Failure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }

    /// The objects, if none is missing.
    pub fn complete(&self) -> Result<&[Arc<K>], Failure> {
        match &self.failure {
            Some(failure) if self.is_served() => Err(failure.clone()),
            Some(_) | None => Ok(&self.items),
        }
    }

    pub(crate) fn is_served(&self) -> bool {
        self.failure.as_ref().is_none_or(|failure| failure.code != Some(404))
    }

    /// The objects, in the server's order.
    pub fn iter(&self) -> impl Iterator<Item = &K> + Clone {
        self.items.iter().map(|item| &**item)
    }

    /// The objects of a namespace, by name.
    pub fn in_namespace<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a K> + use<'a, K> {
        self.index.get(namespace).into_iter().flatten().map(|(_, position)| &*self.items[*position])
    }

    /// One object. `namespace` is empty for a kind without namespaces.
    pub fn named(&self, namespace: &str, name: &str) -> Option<&K> {
        Some(&*self.items[*self.index.get(namespace)?.get(name)?])
    }
}

impl<K> Default for Listed<K> {
    fn default() -> Self {
        Self { items: Vec::new(), index: BTreeMap::new(), failure: None }
    }
}

impl<K> Deref for Listed<K> {
    type Target = [Arc<K>];

    fn deref(&self) -> &[Arc<K>] {
        &self.items
    }
}

impl<K: ResourceExt> From<Vec<K>> for Listed<K> {
    fn from(objects: Vec<K>) -> Self {
        let mut listed = Self::default();
        for object in objects {
            let names = listed.index.entry(object.namespace().unwrap_or_default()).or_default();
            names.insert(object.name_any(), listed.items.len());
            listed.items.push(Arc::new(object));
        }
        listed
    }
}
