//! The cluster's objects as the user may see them, and for each kind how complete that is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Namespace, Node, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{DynamicObject, ObjectMeta};
use litek8s_controllers::inspect::NodeStates;
use litek8s_crds::VipAddress;
use litek8s_crds::policy::ClusterNetworkPolicy;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Namespace and name; the namespace is empty for a kind without namespaces.
pub(crate) type Key = (String, String);

/// How much of a kind is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(tag = "state", content = "detail", rename_all = "camelCase")]
pub(crate) enum Access {
    #[default]
    Loading,
    Complete,
    /// The user may list only this namespace.
    Namespace(String),
    /// With the server's message.
    Forbidden(String),
    /// The cluster does not serve the kind.
    Absent,
    /// The list has failed with this error, and no objects are known.
    Failed(String),
    /// The watch has failed with this error. The objects are those from before.
    Stale(String),
    /// Complete but for this many objects that do not fit their type.
    Unreadable(usize),
}

/// What a watch reports.
#[derive(Debug)]
pub(crate) enum Update {
    /// Replaces all objects.
    Listed(Access, Vec<DynamicObject>),
    Applied(Box<DynamicObject>),
    Deleted(Key),
    Failed(String),
}

/// A [`Listing`] of any type.
pub(crate) trait Store {
    fn update(&mut self, update: Update);
}

/// The objects of one kind.
#[derive(Debug)]
pub(crate) struct Listing<K> {
    access: Access,
    items: BTreeMap<Key, K>,
    unreadable: BTreeSet<Key>,
    /// Counts the updates.
    pub(crate) version: u64,
    /// When the objects were last known to be current.
    updated: Timestamp,
}

impl<K> Default for Listing<K> {
    fn default() -> Self {
        Self {
            access: Access::Loading,
            items: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            version: 0,
            updated: Timestamp::now(),
        }
    }
}

impl<K> Listing<K> {
    /// Ordered by namespace and name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &K> {
        self.items.values()
    }

    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<&K> {
        self.items.get(&(namespace.to_owned(), name.to_owned()))
    }

    pub(crate) fn access(&self) -> Access {
        if self.access == Access::Complete && !self.unreadable.is_empty() {
            Access::Unreadable(self.unreadable.len())
        } else {
            self.access.clone()
        }
    }

    fn remove(&mut self, key: &Key) {
        self.items.remove(key);
        self.unreadable.remove(key);
    }
}

impl<K: DeserializeOwned> Listing<K> {
    fn insert(&mut self, mut object: DynamicObject) {
        let key = key(&object);
        self.remove(&key);
        object.metadata.managed_fields = None;
        if let Ok(typed) = serde_json::to_vec(&object).and_then(|json| serde_json::from_slice::<K>(&json)) {
            self.items.insert(key, typed);
        } else {
            self.unreadable.insert(key);
        }
    }
}

impl<K: DeserializeOwned> Store for Listing<K> {
    fn update(&mut self, update: Update) {
        self.version += 1;
        match update {
            Update::Listed(access, objects) => {
                *self = Self { access, version: self.version, ..Self::default() };
                objects.into_iter().for_each(|object| self.insert(object));
            }
            Update::Applied(object) => {
                self.updated = Timestamp::now();
                self.insert(*object);
            }
            Update::Deleted(key) => self.remove(&key),
            Update::Failed(error) => {
                let listed =
                    matches!(self.access, Access::Complete | Access::Namespace(_) | Access::Stale(_));
                self.access = if listed { Access::Stale(error) } else { Access::Failed(error) };
            }
        }
    }
}

pub(crate) fn key(object: &DynamicObject) -> Key {
    (object.metadata.namespace.clone().unwrap_or_default(), object.metadata.name.clone().unwrap_or_default())
}

/// What the page shows of a Deployment, StatefulSet, DaemonSet, Job or CronJob.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Controller {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: ControllerSpec,
    pub(crate) status: ControllerStatus,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct ControllerSpec {
    pub(crate) replicas: Option<usize>,
    pub(crate) schedule: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ControllerStatus {
    pub(crate) desired_number_scheduled: Option<usize>,
}

/// Everything that is watched.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    pub(crate) nodes: Listing<Arc<Node>>,
    pub(crate) leases: Listing<Lease>,
    pub(crate) namespaces: Listing<Namespace>,
    pub(crate) pods: Listing<Pod>,
    pub(crate) services: Listing<Service>,
    pub(crate) events: Listing<Event>,
    pub(crate) vips: Listing<VipAddress>,
    pub(crate) policies: Listing<NetworkPolicy>,
    pub(crate) cluster_policies: Listing<ClusterNetworkPolicy>,
    pub(crate) deployments: Listing<Controller>,
    pub(crate) stateful_sets: Listing<Controller>,
    pub(crate) daemon_sets: Listing<Controller>,
    pub(crate) jobs: Listing<Controller>,
    pub(crate) cron_jobs: Listing<Controller>,
}

impl Objects {
    /// The Leases are judged as of their last update: one that ages only because the watch has stalled shows nothing.
    pub(crate) fn node_states(&self) -> NodeStates {
        let nodes: Vec<&Node> = self.nodes.iter().map(Arc::as_ref).collect();
        NodeStates::new(&nodes, &Vec::from_iter(self.leases.iter()), self.leases.updated)
    }

    /// The kinds of workloads by name.
    pub(crate) fn controllers(&self) -> [(&'static str, &Listing<Controller>); 5] {
        [
            ("Deployment", &self.deployments),
            ("StatefulSet", &self.stateful_sets),
            ("DaemonSet", &self.daemon_sets),
            ("Job", &self.jobs),
            ("CronJob", &self.cron_jobs),
        ]
    }
}

/// Written by the watches, read by requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shared(Arc<Mutex<Objects>>);

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Objects> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A complete listing of a JSON array.
#[cfg(test)]
pub(crate) fn listing<K: DeserializeOwned>(objects: serde_json::Value) -> Listing<K> {
    let mut listing = Listing::<K>::default();
    listing.update(Update::Listed(Access::Complete, serde_json::from_value(objects).unwrap()));
    listing
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unreadable_object_is_counted_and_hides_no_other() {
        let mut nodes: Listing<Node> = listing(
            json!([{"metadata": {"name": "a"}}, {"metadata": {"name": "b"}, "spec": {"podCIDRs": 1}}]),
        );
        assert_eq!((nodes.iter().count(), nodes.access()), (1, Access::Unreadable(1)));
        nodes.update(Update::Deleted((String::new(), "b".into())));
        assert_eq!(nodes.access(), Access::Complete);
    }

    #[test]
    fn a_failed_watch_keeps_its_objects_and_a_lost_right_does_not() {
        let mut nodes: Listing<Node> = listing(json!([{"metadata": {"name": "a"}}]));
        nodes.update(Update::Failed("refused".into()));
        assert_eq!((nodes.iter().count(), nodes.access()), (1, Access::Stale("refused".into())));
        nodes.update(Update::Listed(Access::Forbidden("no".into()), Vec::new()));
        assert_eq!((nodes.iter().count(), nodes.access()), (0, Access::Forbidden("no".into())));
    }
}
