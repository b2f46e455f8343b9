//! The index of pods by `spec.nodeName`, for the lists of kubelets and for the node authorizer.
//!
//! It is derived from the store's events when it is read, and is never stored. An answer is always exact for the view
//! that it is asked with: if pods were bound or removed after that view, the view is scanned instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use litek8s_machinery::resource::builtin;
use litek8s_store::{Event, EventKind, GroupResource, Object, ObjectKey, Revision, View};
use serde::Deserialize;

use crate::watch_cache::SelectableFields;

/// The field of a pod that is indexed, as field selectors name it.
pub(crate) const NODE_NAME: &str = "spec.nodeName";

/// Up to this many events are applied one by one even in a cluster with fewer pods.
const MIN_EVENTS: usize = 256;

/// The pods of each node.
#[derive(Debug, Default)]
pub(crate) struct NodeIndex(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The revision up to which events were applied; `None` before the first read.
    revision: Option<Revision>,
    /// `by_node` is the same for all revisions from this one to `revision`.
    unchanged_since: Revision,
    /// Sets are never empty.
    by_node: BTreeMap<String, BTreeSet<ObjectKey>>,
}

impl NodeIndex {
    /// The pods of `view` that are bound to `node`, ordered by namespace and name.
    pub(crate) fn pods<'a>(&self, view: &'a View, node: &str) -> Vec<&'a Arc<Object>> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.catch_up(view);
        if state.unchanged_since <= view.revision() {
            return state.by_node.get(node).into_iter().flatten().filter_map(|key| view.get(key)).collect();
        }
        drop(state);
        view.list(&pods(), None).filter(|pod| node_of_pod(pod).is_some_and(|bound| bound == node)).collect()
    }
}

impl State {
    fn catch_up(&mut self, view: &View) {
        if self.revision.is_some_and(|at| at >= view.revision()) {
            return;
        }
        // With more events than pods, reading all pods is less work.
        let most = view.count(&pods()).max(MIN_EVENTS);
        let events = self.revision.and_then(|at| view.events_of(&pods(), at, most).ok());
        match events.filter(|events| events.len() < most) {
            Some(events) => events.iter().for_each(|event| self.apply(event)),
            None => self.rebuild(view),
        }
        self.revision = Some(view.revision());
    }

    fn rebuild(&mut self, view: &View) {
        self.by_node.clear();
        self.unchanged_since = view.revision();
        for pod in view.list(&pods(), None) {
            if let Some(node) = node_of_pod(pod) {
                self.by_node.entry(node).or_default().insert(pod.key.clone());
            }
        }
    }

    fn apply(&mut self, event: &Event) {
        let (before, after) = match event.kind {
            EventKind::Added => (None, node_of_pod(&event.object)),
            EventKind::Modified => {
                (event.previous.as_ref().and_then(node_of_pod), node_of_pod(&event.object))
            }
            EventKind::Deleted => (node_of_pod(&event.object), None),
        };
        if before == after {
            return;
        }
        self.unchanged_since = event.revision;
        if let Some(node) = before
            && let Some(keys) = self.by_node.get_mut(&node)
        {
            keys.remove(&event.object.key);
            if keys.is_empty() {
                self.by_node.remove(&node);
            }
        }
        if let Some(node) = after {
            self.by_node.entry(node).or_default().insert(event.object.key.clone());
        }
    }
}

/// Like [`node_name`] for a pod, from the values that selectors read too.
fn node_of_pod(pod: &Arc<Object>) -> Option<String> {
    static FIELDS: LazyLock<Option<SelectableFields>> = LazyLock::new(|| {
        let pods = builtin().iter().find(|resource| resource.group.is_empty() && *resource.plural == *"pods");
        pods.map(|pods| SelectableFields::of(pods))
    });
    let fields = FIELDS.as_ref()?;
    let index = fields.index(NODE_NAME)?;
    let node = fields.read(pod, |values| String::from_utf8_lossy(values.get(index)).into_owned());
    (!node.is_empty()).then_some(node)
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
    use litek8s_store::{Command, Entry, Limits, Precondition, Store};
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
