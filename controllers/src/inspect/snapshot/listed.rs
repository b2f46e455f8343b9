//! The objects of one kind, and why they are not all known. Pure.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use kube::{Resource, ResourceExt};

use crate::inspect::request::Failure;

/// The objects of one kind that could be read. A kind that the cluster does not have is complete and empty.
#[derive(Debug)]
pub struct Listed<K> {
    items: Vec<Arc<K>>,
    /// The positions in `items`, by namespace and name.
    index: BTreeMap<String, BTreeMap<String, usize>>,
    /// The same by namespace, label and value, from the first selection on.
    by_label: OnceLock<BTreeMap<[String; 3], Vec<usize>>>,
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

impl<K: ResourceExt> Listed<K> {
    /// The objects of a namespace that have all these labels; none for no labels. Only those with the rarest label are
    /// looked at, so that a selection for each Service does not take quadratic time.
    pub fn with_labels(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<&K> {
        let index = self.by_label.get_or_init(|| self.index_labels());
        let positions = labels
            .iter()
            .map(|(label, value)| index.get(&[namespace.to_owned(), label.clone(), value.clone()]));
        let rarest = positions.min_by_key(|found| found.map(Vec::len)).flatten();
        let candidates = rarest.into_iter().flatten().map(|position| &*self.items[*position]);
        candidates
            .filter(|one| labels.iter().all(|(label, value)| one.labels().get(label) == Some(value)))
            .collect()
    }

    fn index_labels(&self) -> BTreeMap<[String; 3], Vec<usize>> {
        let mut index = BTreeMap::<[String; 3], Vec<usize>>::new();
        for (position, object) in self.iter().enumerate() {
            for (label, value) in object.labels() {
                let key = [object.namespace().unwrap_or_default(), label.clone(), value.clone()];
                index.entry(key).or_default().push(position);
            }
        }
        index
    }
}

impl<K: Resource<DynamicType = ()>> Listed<K> {
    /// The name of the kind, if the user may not list it.
    pub(crate) fn forbidden(&self) -> Option<String> {
        self.failure.as_ref().filter(|failure| failure.is_forbidden()).map(|_| K::plural(&()).into_owned())
    }
}

impl<K> Default for Listed<K> {
    fn default() -> Self {
        Self { items: Vec::new(), index: BTreeMap::new(), by_label: OnceLock::new(), failure: None }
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
