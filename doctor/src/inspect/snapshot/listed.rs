//! The objects of one kind, and why they are not all known. Pure.

mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use kube::{Resource, ResourceExt};
use serde::Serialize;

use crate::inspect::request::Failure;
pub use update::Update;

/// How much of a kind is known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", content = "detail", rename_all = "camelCase")]
pub enum Access {
    /// The first list of a watch has not ended.
    Loading,
    /// No object is missing.
    Complete,
    /// The user may list only this namespace.
    Namespace(String),
    /// The user may not list the kind.
    Forbidden(Failure),
    /// The cluster does not serve the kind.
    Absent,
    /// The list has failed.
    Failed(Failure),
    /// The watch has failed. The objects are those from before.
    Stale(Failure),
    /// Complete but for this many objects that do not fit their type.
    Unreadable(usize),
}

/// The objects of one kind that could be read. A kind that the cluster does not have is complete and empty.
#[derive(Debug)]
pub struct Listed<K> {
    items: Vec<Arc<K>>,
    /// The positions in `items`, by namespace and name.
    index: BTreeMap<String, BTreeMap<String, usize>>,
    /// The same by namespace, label and value, from the first selection on.
    by_label: OnceLock<BTreeMap<[String; 3], Vec<usize>>>,
    /// The objects that do not fit their type, as `namespace/name`.
    unreadable: BTreeSet<String>,
    pub(super) access: Access,
    /// The namespace that was listed in place of all.
    pub(super) only: Option<String>,
    /// Whether the objects come from a watch.
    pub(super) is_watched: bool,
}

impl<K> Listed<K> {
    /// A list that has failed.
    pub fn failed(failure: Failure) -> Self {
        let access = match failure.code {
            Some(404) => Access::Absent,
            _ if failure.is_forbidden() => Access::Forbidden(failure),
            _ => Access::Failed(failure),
        };
        Self { access, ..Self::default() }
    }

    /// How much of the kind is known.
    pub fn access(&self) -> Access {
        if self.access == Access::Complete && !self.unreadable.is_empty() {
            Access::Unreadable(self.unreadable.len())
        } else {
            self.access.clone()
        }
    }

    /// The objects, if none is missing.
    pub fn complete(&self) -> Result<&[Arc<K>], Failure> {
        match self.access() {
            Access::Complete | Access::Absent => Ok(&self.items),
            Access::Forbidden(failure) | Access::Failed(failure) | Access::Stale(failure) => Err(failure),
            Access::Loading | Access::Namespace(_) | Access::Unreadable(_) => {
                Err(Failure::new(None, "not all objects are known"))
            }
        }
    }

    /// Shares the objects, if a watch keeps them complete. Otherwise the result is as if nothing had been listed yet.
    pub(super) fn watched(&self) -> Self {
        if !self.is_watched || self.access() != Access::Complete {
            return Self::default();
        }
        // In the order of a list, on which the choice among equal findings depends.
        let (mut items, mut index) = (Vec::with_capacity(self.items.len()), self.index.clone());
        for position in index.values_mut().flat_map(BTreeMap::values_mut) {
            items.push(self.items[*position].clone());
            *position = items.len() - 1;
        }
        Self { items, index, is_watched: true, ..Self::default() }
    }

    pub(crate) fn is_narrowed(&self) -> bool {
        self.only.is_some()
    }

    pub(crate) fn is_served(&self) -> bool {
        self.access != Access::Absent
    }

    /// The objects, in the server's order until an [`Update`] changes it.
    pub fn iter(&self) -> impl Iterator<Item = &K> + Clone {
        self.items.iter().map(|item| &**item)
    }

    /// The objects, by namespace and name.
    pub fn sorted(&self) -> impl Iterator<Item = &K> {
        self.index.values().flatten().map(|(_, position)| &*self.items[*position])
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

    /// A clone has no spare capacity. Decoding leaves room for four containers and four volumes, which is most of a pod.
    pub(super) fn push(&mut self, object: K)
    where
        K: Clone,
    {
        self.items.push(Arc::new(object.clone()));
        self.index_at(self.items.len() - 1);
    }

    fn index_at(&mut self, position: usize) {
        if let Some(object) = self.items.get(position) {
            let names = self.index.entry(object.namespace().unwrap_or_default()).or_default();
            names.insert(object.name_any(), position);
        }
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
        matches!(self.access, Access::Forbidden(_)).then(|| K::plural(&()).into_owned())
    }

    /// The name of the kind and the cause, if objects are missing.
    pub(crate) fn gap(&self) -> Option<(String, Failure)> {
        Some((K::plural(&()).into_owned(), self.complete().err()?))
    }

    /// Fails unless all objects of a namespace are known.
    pub(crate) fn require(&self, namespace: &str) -> anyhow::Result<()> {
        self.complete().map_err(|failure| litek8s_command::failure(failure.code, failure))?;
        match self.only.as_deref().filter(|only| *only != namespace) {
            Some(only) => anyhow::bail!(
                "you are not allowed to list all {}, so only the namespace {only} was read: add -n \
                 {namespace}, or use another kubeconfig",
                K::plural(&())
            ),
            None => Ok(()),
        }
    }
}

/// Each [`Listed::gap`] in words. The forbidden kinds share a sentence.
pub(crate) fn describe_gaps(gaps: impl IntoIterator<Item = Option<(String, Failure)>>) -> Vec<String> {
    let (forbidden, failed): (Vec<_>, Vec<_>) =
        gaps.into_iter().flatten().partition(|(_, failure)| failure.is_forbidden());
    let kinds = Vec::from_iter(forbidden.into_iter().map(|(kind, _)| kind)).join(", ");
    let forbidden = (!kinds.is_empty()).then(|| format!("you are not allowed to list all {kinds}"));
    failed.into_iter().map(|(_, failure)| failure.message).chain(forbidden).collect()
}

impl<K> Default for Listed<K> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            index: BTreeMap::new(),
            by_label: OnceLock::new(),
            unreadable: BTreeSet::new(),
            access: Access::Complete,
            only: None,
            is_watched: false,
        }
    }
}

impl<K> Deref for Listed<K> {
    type Target = [Arc<K>];

    fn deref(&self) -> &[Arc<K>] {
        &self.items
    }
}

impl<K: ResourceExt + Clone> From<Vec<K>> for Listed<K> {
    fn from(objects: Vec<K>) -> Self {
        let mut listed = Self::default();
        for object in objects {
            listed.push(object);
        }
        listed
    }
}
