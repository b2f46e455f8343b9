//! Keeps the objects of one kind current from what a watch reports. Pure.

use kube::ResourceExt;
use kube::api::DynamicObject;
use serde::de::DeserializeOwned;

use super::{Access, Failure, Listed};
use crate::inspect::objects::key;

/// What a watch reports.
#[derive(Debug)]
pub enum Update {
    /// Replaces all objects.
    Listed(Access, Vec<DynamicObject>),
    /// An object is new or has changed.
    Applied(Box<DynamicObject>),
    /// An object is gone.
    Deleted(Box<DynamicObject>),
    /// The list or the watch has failed.
    Failed(Failure),
}

impl<K: ResourceExt + Clone + DeserializeOwned> Listed<K> {
    /// Applies one report.
    pub fn update(&mut self, update: Update) {
        self.by_label.take();
        match update {
            Update::Listed(access, objects) => {
                *self = Self { access, is_watched: true, ..Self::default() };
                objects.into_iter().for_each(|object| self.insert(object));
            }
            Update::Applied(object) => self.insert(*object),
            Update::Deleted(object) => self.remove(&object),
            Update::Failed(failure) => {
                let listed =
                    matches!(self.access, Access::Complete | Access::Namespace(_) | Access::Stale(_));
                self.access = if listed { Access::Stale(failure) } else { Access::Failed(failure) };
            }
        }
    }

    fn insert(&mut self, mut object: DynamicObject) {
        self.remove(&object);
        object.metadata.managed_fields = None;
        if let Ok(typed) = serde_json::to_vec(&object).and_then(|json| litek8s_codec::decode_slice(&json)) {
            self.push(typed);
        } else {
            self.unreadable.insert(key(&object));
        }
    }

    fn remove(&mut self, object: &DynamicObject) {
        self.unreadable.remove(&key(object));
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        if let Some(position) = self.index.get_mut(&namespace).and_then(|names| names.remove(&name)) {
            self.items.swap_remove(position);
            self.index_at(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Node;
    use serde_json::{Value, json};

    use super::*;

    fn listing(objects: Value) -> Listed<Node> {
        let mut nodes = Listed::default();
        nodes.update(Update::Listed(Access::Complete, serde_json::from_value(objects).unwrap()));
        nodes
    }

    fn object(name: &str) -> Box<DynamicObject> {
        serde_json::from_value(json!({"metadata": {"name": name, "labels": {"app": name}}})).unwrap()
    }

    #[test]
    fn objects_are_found_by_name_and_label_after_others_came_and_went() {
        let mut nodes = listing(json!(["b", "c", "d"].map(object)));
        let labels = object("d").labels().clone();
        for update in
            [Update::Deleted(object("b")), Update::Applied(object("a")), Update::Applied(object("d"))]
        {
            nodes.update(update);
            assert_eq!(nodes.with_labels("", &labels), [nodes.named("", "d").unwrap()]);
        }
        assert_eq!(Vec::from_iter(nodes.sorted().map(ResourceExt::name_any)), ["a", "c", "d"]);
        assert_eq!(nodes.len(), 3);
    }

    #[test]
    fn only_the_objects_of_a_working_watch_are_shared() {
        let mut nodes = listing(json!(["b", "a"].map(object)));
        let shared = nodes.watched();
        assert!(shared.is_watched && Arc::ptr_eq(&shared[0], &nodes[1]));
        assert_eq!(shared.named("", "b"), nodes.named("", "b"));
        nodes.update(Update::Failed(Failure::new(None, "refused")));
        for other in [nodes, Listed::default()] {
            assert!(!other.watched().is_watched && other.watched().is_empty());
        }
    }

    #[test]
    fn an_unreadable_object_is_counted_and_hides_no_other() {
        let mut nodes = listing(
            json!([{"metadata": {"name": "a"}}, {"metadata": {"name": "b"}, "spec": {"podCIDRs": 1}}]),
        );
        assert_eq!((nodes.iter().count(), nodes.access()), (1, Access::Unreadable(1)));
        nodes.update(Update::Deleted(object("b")));
        assert_eq!(nodes.access(), Access::Complete);
    }

    #[test]
    fn a_failed_watch_keeps_its_objects_and_a_lost_right_does_not() {
        let mut nodes = listing(json!([{"metadata": {"name": "a"}}]));
        nodes.update(Update::Failed(Failure::new(None, "refused")));
        assert_eq!((nodes.iter().count(), nodes.access()), (1, Access::Stale(Failure::new(None, "refused"))));
        nodes.update(Update::Listed(Access::Forbidden(Failure::new(None, "no")), Vec::new()));
        assert_eq!((nodes.iter().count(), nodes.access()), (0, Access::Forbidden(Failure::new(None, "no"))));
    }
}
