//! The former clusters that this one replaced, in the ConfigMap `kube-system/litek8s-cluster`. `litek8s server recover`
//! adds them, and nobody removes them. Members of a former cluster are told so, and clients do not return to it.

use std::collections::BTreeMap;
use std::time::SystemTime;

use jiff::Timestamp;
use litek8s_machinery::object::metadata;
use litek8s_raft::Replica;
use litek8s_store::{Command, Object, ObjectKey, View};
use serde_json::{Value, json};

use crate::membership::{config_map, config_maps};
use crate::storage::put;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "litek8s-cluster";

fn key() -> ObjectKey {
    ObjectKey::new(config_maps(), NAMESPACE, NAME)
}

/// The id of a cluster as text.
pub fn text(cluster: u128) -> String {
    format!("{cluster:032x}")
}

fn read(object: &Object) -> Option<Value> {
    serde_json::from_slice(&object.json).ok()
}

/// The former clusters that the cluster `own` replaced, with the time of each recovery.
///
/// An entry for `own` itself is ignored, so that write access to the object is not enough to make members leave this
/// cluster.
pub fn former(view: &View, own: u128) -> BTreeMap<u128, SystemTime> {
    let object = view.get(&key()).and_then(|object| read(object)).unwrap_or_default();
    let entry = |(cluster, at): (&String, &Value)| {
        let at: Timestamp = at.as_str()?.parse().ok()?;
        Some((u128::from_str_radix(cluster, 16).ok()?, SystemTime::from(at)))
    };
    let entries = object["data"].as_object().into_iter().flatten().filter_map(entry);
    entries.filter(|(cluster, _)| *cluster != own).collect()
}

/// The command that adds a former cluster.
pub(crate) fn succeed(view: &View, cluster: u128, now: Timestamp) -> Command {
    let found = view.get(&key());
    let mut object = found.and_then(|found| read(found)).unwrap_or_else(|| config_map(&key(), now));
    metadata::object(&mut object, "data")[text(cluster)] = json!(now.to_string());
    put(found.map(|found| &**found), key(), &object)
}

/// What tells a member from every other of any cluster, and from none of its copies.
pub fn member_id(replica: &Replica) -> String {
    let status = replica.status();
    format!("{}/{}", text(status.cluster), status.node)
}
