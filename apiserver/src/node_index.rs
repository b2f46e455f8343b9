//! The index of pods by `spec.nodeName`, for the lists of kubelets and for the node authorizer.

use std::sync::Arc;

use litek8s_machinery::resource::builtin;
use litek8s_store::{GroupResource, Object, View};
use serde::Deserialize;

use crate::watch_cache::{Index, IndexKey, SelectableFields};

/// The field of a pod that is indexed, as field selectors name it.
pub(crate) const NODE_NAME: &str = "spec.nodeName";

/// The pods of each node.
#[derive(Debug)]
pub(crate) struct NodeIndex(Index);

impl Default for NodeIndex {
    fn default() -> Self {
        let resource = builtin().iter().find(|it| it.group.is_empty() && *it.plural == *"pods");
        let fields = resource.map(|pods| SelectableFields::of(pods)).unwrap_or_default();
        let key = IndexKey::Field(fields.index(NODE_NAME).unwrap_or_default());
        Self(Index::new(pods(), Arc::new(fields), key))
    }
}

impl NodeIndex {
    /// The pods of `view` that are bound to `node`, ordered by namespace and name. If pods were bound or removed after
    /// that view, it is scanned.
    pub(crate) fn pods<'a>(&self, view: &'a View, node: &str) -> Vec<&'a Arc<Object>> {
        let is_on_node = |pod: &&Arc<Object>| self.0.value_of(pod).is_some_and(|bound| bound == node);
        self.0
            .get(view, node, usize::MAX)
            .unwrap_or_else(|| view.list(&pods(), None).filter(is_on_node).collect())
    }
}

/// The resource of pods in the store.
pub(crate) fn pods() -> GroupResource {
    GroupResource::new("", "pods")
}

/// `spec.nodeName` of a stored object; `None` if it is empty.
pub(crate) fn node_name(object: &Object) -> Option<String> {
    #[derive(Deserialize)]
    struct Bound {
        spec: Spec,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        node_name: Option<String>,
    }
    serde_json::from_slice::<Bound>(&object.json).ok()?.spec.node_name.filter(|node| !node.is_empty())
}

#[cfg(test)]
mod tests {
    use litek8s_store::{Command, Entry, Limits, ObjectKey, Precondition, Store};
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    const NODES: [&str; 3] = ["", "n1", "n11"];

    /// Puts the pod on a node of `NODES`, or deletes it if there is no such node.
    fn write(store: &mut Store, pod: u8, node: usize) {
        let key = ObjectKey::new(pods(), ["a", "b"][usize::from(pod % 2)], &format!("p{pod}"));
        let precondition = Precondition::default();
        let command = match NODES.get(node) {
            None => Command::Delete { key, precondition },
            Some(node) => {
                let pod = json!({"metadata": {"labels": {"nodeName": "n1"}}, "spec": {"nodeName": node}});
                let (object, claims) = (pod.to_string().into(), Vec::new());
                match store.view().get(&key) {
                    None => Command::Create { key, object, claims },
                    Some(_) => Command::Update { key, object, precondition, claims },
                }
            }
        };
        store.apply(1, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command });
    }

    proptest! {
        #[test]
        fn the_index_answers_like_a_scan_for_new_and_old_views_and_after_lost_history(
            steps in proptest::collection::vec((0..6_u8, 0..4_usize, proptest::option::of(0..4_usize)), 1..60),
            events in 1..8_usize,
        ) {
            let (mut store, index) = (Store::new(Limits { events, ..Limits::default() }), NodeIndex::default());
            let mut views = Vec::new();
            for (pod, node, read) in steps {
                write(&mut store, pod, node);
                views.push(store.view());
                let Some(view) = read.and_then(|age| views.iter().rev().nth(age)) else { continue };
                for node in &NODES[1..] {
                    let here = |pod: &&Arc<Object>| {
                        serde_json::from_slice::<Value>(&pod.json).unwrap()["spec"]["nodeName"] == *node
                    };
                    let scanned: Vec<_> = view.list(&pods(), None).filter(here).collect();
                    prop_assert_eq!(index.pods(view, node), scanned);
                }
            }
        }
    }
}
