//! Finds the objects that a selector may match, and the selectors that match an object, without examining all of a
//! namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use litek8s_machinery::selector::{LabelSelector, Operator, Requirement};
use litek8s_store::{Object, ObjectKey};

/// The label under which every name is found. No real label has an empty key.
const ANY: (&str, &str) = ("", "");

/// Names by namespace and label.
#[derive(Debug, Default)]
struct Buckets(BTreeMap<String, BTreeSet<Arc<str>>>);

fn bucket(namespace: &str, (key, value): (&str, &str)) -> String {
    // A namespace has no slash and a key has no equals sign.
    [namespace, "/", key, "=", value].concat()
}

impl Buckets {
    fn insert(&mut self, key: &ObjectKey, label: (&str, &str)) {
        self.0.entry(bucket(&key.namespace, label)).or_default().insert(key.name.clone());
    }

    fn remove(&mut self, key: &ObjectKey, label: (&str, &str)) {
        let bucket = bucket(&key.namespace, label);
        if self.0.get_mut(&bucket).is_some_and(|names| names.remove(&key.name) && names.is_empty()) {
            self.0.remove(&bucket);
        }
    }

    fn get(&self, namespace: &str, label: (&str, &str)) -> Option<&BTreeSet<Arc<str>>> {
        self.0.get(&bucket(namespace, label))
    }

    /// Of the labels that a selector requires, the one with the fewest names; [`ANY`] if it requires none.
    fn rarest<'s>(&self, namespace: &str, selector: &'s LabelSelector) -> (&'s str, &'s str) {
        let required = selector.requirements().iter().filter_map(required_label);
        required.min_by_key(|label| self.get(namespace, *label).map_or(0, BTreeSet::len)).unwrap_or(ANY)
    }
}

fn required_label(requirement: &Requirement) -> Option<(&str, &str)> {
    let [value] = requirement.values.as_slice() else { return None };
    let is_equality =
        matches!(requirement.operator, Operator::In | Operator::Equals | Operator::DoubleEquals);
    is_equality.then_some((&requirement.key, value))
}

fn labels(object: &Object) -> impl Iterator<Item = (&str, &str)> {
    object.meta.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).chain([ANY])
}

/// Objects of one kind by their labels.
#[derive(Debug, Default)]
pub(crate) struct ByLabel(Buckets);

impl ByLabel {
    /// Replaces one state of an object by another; `None` stands for no member.
    pub(crate) fn update(&mut self, before: Option<&Object>, after: Option<&Object>) {
        if before.map(|object| &object.meta.labels) == after.map(|object| &object.meta.labels) {
            return;
        }
        if let Some(before) = before {
            labels(before).for_each(|label| self.0.remove(&before.key, label));
        }
        if let Some(after) = after {
            labels(after).for_each(|label| self.0.insert(&after.key, label));
        }
    }

    /// The names, in order, of at least those objects that the selector matches.
    pub(crate) fn candidates(
        &self,
        namespace: &str,
        selector: &LabelSelector,
    ) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.0.get(namespace, self.0.rarest(namespace, selector)).into_iter().flatten()
    }
}

/// The selectors of the objects of one kind. Each is filed under one label that it requires.
#[derive(Debug, Default)]
pub(crate) struct Selectors {
    by_label: Buckets,
    selectors: BTreeMap<ObjectKey, Filed>,
}

#[derive(Debug)]
struct Filed {
    selector: LabelSelector,
    label: (String, String),
}

impl Selectors {
    /// Replaces an object's selector; `None` removes it.
    pub(crate) fn set(&mut self, key: &ObjectKey, selector: Option<LabelSelector>) {
        if let Some(Filed { label, .. }) = self.selectors.remove(key) {
            self.by_label.remove(key, (&label.0, &label.1));
        }
        let Some(selector) = selector.filter(|selector| *selector != LabelSelector::nothing()) else {
            return;
        };
        let label = self.by_label.rarest(&key.namespace, &selector);
        self.by_label.insert(key, label);
        let label = (label.0.to_owned(), label.1.to_owned());
        self.selectors.insert(key.clone(), Filed { selector, label });
    }

    /// The keys of the objects whose selector matches `object`.
    pub(crate) fn matching(&self, object: &Object) -> Vec<ObjectKey> {
        let Some((any, _)) = self.selectors.first_key_value() else { return Vec::new() };
        let namespace = &object.key.namespace;
        let names = labels(object).filter_map(|label| self.by_label.get(namespace, label)).flatten();
        let keys = names.map(|name| ObjectKey {
            resource: any.resource.clone(),
            namespace: namespace.clone(),
            name: name.clone(),
        });
        keys.filter(|key| self.selectors.get(key).is_some_and(|it| it.selector.matches(&object.meta.labels)))
            .collect()
    }
}
