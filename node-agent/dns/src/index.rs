//! A table of objects with a secondary index. A change costs as much as the object that changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// `NAME.NAMESPACE`, as it appears in a query, or a host's name.
pub(crate) type Key = Arc<str>;

/// What an object is found by, besides its key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Term {
    Address(IpAddr),
    /// The namespace of a Service, or the Service of an EndpointSlice.
    Parent(Key),
}

/// An object of an [`Index`].
pub(crate) trait Indexed: PartialEq {
    fn terms(&self) -> impl Iterator<Item = Term>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Index<T> {
    objects: BTreeMap<Key, T>,
    terms: BTreeSet<(Term, Key)>,
}

impl<T: Indexed> Index<T> {
    pub(crate) fn get(&self, key: &str) -> Option<&T> {
        self.objects.get(key)
    }

    pub(crate) fn len(&self) -> usize {
        self.objects.len()
    }

    /// The objects that have this term, by key.
    pub(crate) fn find(&self, term: Term) -> impl Iterator<Item = (&str, &T)> {
        let from = self.terms.range((term.clone(), Key::default())..);
        from.take_while(move |(found, _)| *found == term)
            .filter_map(|(_, key)| Some((&**key, self.get(key)?)))
    }

    /// Stores an object, or with `None` removes it. Returns whether that changed anything.
    pub(crate) fn set(&mut self, key: Key, object: Option<T>) -> bool {
        if self.get(&key) == object.as_ref() {
            return false;
        }
        for term in self.objects.remove(&key).iter().flat_map(T::terms) {
            self.terms.remove(&(term, key.clone()));
        }
        if let Some(object) = object {
            self.terms.extend(object.terms().map(|term| (term, key.clone())));
            self.objects.insert(key, object);
        }
        true
    }
}

impl<T> Default for Index<T> {
    fn default() -> Self {
        Self { objects: BTreeMap::new(), terms: BTreeSet::new() }
    }
}

impl<T: Indexed> From<BTreeMap<Key, T>> for Index<T> {
    fn from(objects: BTreeMap<Key, T>) -> Self {
        let terms = objects.iter().flat_map(|(key, object)| object.terms().map(|term| (term, key.clone())));
        Self { terms: terms.collect(), objects }
    }
}

impl<T: Serialize> Serialize for Index<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.objects.serialize(serializer)
    }
}

impl<'de, T: Indexed + Deserialize<'de>> Deserialize<'de> for Index<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<Key, T>::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::{option, prop_assert_eq, proptest};

    use super::*;
    use crate::fixtures::seeded;
    use crate::objects::Host;

    proptest! {
        #![proptest_config(seeded(200))]

        #[test]
        fn changes_give_the_same_index_as_a_list(changes in vec(("[a-d]", option::of(vec(0..4_u8, 0..3))), 0..30)) {
            let (mut index, mut listed) = (Index::default(), BTreeMap::new());
            for (key, addresses) in changes {
                let key = Key::from(key);
                let host = addresses.map(|last| Host(last.into_iter().map(|last| [10, 0, 0, last].into()).collect()));
                let before = match host.clone() {
                    Some(host) => listed.insert(key.clone(), host),
                    None => listed.remove(&key),
                };
                prop_assert_eq!(index.set(key, host.clone()), before != host);
            }
            prop_assert_eq!(index, Index::from(listed));
        }
    }
}
