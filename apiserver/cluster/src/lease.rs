//! The Lease `kube-system/litek8s-apiserver-NAME` that each server renews while it is alive. [`crate::live`] decides
//! which Leases count.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use litek8s_machinery::object::metadata;
use litek8s_store::{Command, GroupResource, Object, ObjectKey, View};
use serde_json::{Value, json};

use crate::api_vip::Report;
use crate::health::Health;
use crate::storage::{fresh, put};

/// How long a Lease is valid after a renewal, as in kube-apiserver's lease reconciler.
pub const DURATION: Duration = Duration::from_secs(15);
/// The interval at which a server checks its Lease and its addresses.
pub const RENEWAL: Duration = Duration::from_secs(5);

const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "litek8s-apiserver-";
/// Annotation of a server's Lease: the address and port at which it serves the API.
const ADDRESS: &str = "litek8s.dev/api-address";
/// Annotation of a server's Lease: its address before the last change.
const PREVIOUS_ADDRESS: &str = "litek8s.dev/previous-api-address";
/// Annotation of a server's Lease: the time of its last renewal at the previous address.
const PREVIOUS_UNTIL: &str = "litek8s.dev/previous-api-address-until";
/// Annotation of a server's Lease: it repeats the time of the renewal.
///
/// Without it, a server of 0.4.0 ignores the [features](crate::features) of this one.
const FEATURES_CURRENT: &str = "litek8s.dev/features-current-at";
/// Annotation of a server's Lease: its reports on the API's VIPs ([`Report`]), as JSON.
const API_VIPS: &str = "litek8s.dev/api-vips";
/// Annotation of a server's Lease: problems with its disk or its snapshots ([`Health`]), as JSON.
///
/// It has the time of the renewal in `at`, without which a server of 0.4.0 ignores it.
const HEALTH: &str = "litek8s.dev/health";

/// A server as its Lease describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// Its name.
    pub name: String,
    /// The address and port at which it serves the API.
    pub address: SocketAddr,
}

/// The resource of Leases.
fn leases() -> GroupResource {
    GroupResource::new("coordination.k8s.io", "leases")
}

/// Whether the cluster needs an object to keep running, also on nearly full disks: the Leases of servers, nodes and
/// controllers, and the records that the servers keep about themselves. Users can create neither in their namespaces.
pub fn is_essential(key: &ObjectKey) -> bool {
    match &*key.namespace {
        NAMESPACE => key.resource == leases() || key.name.starts_with("litek8s-"),
        "kube-node-lease" => key.resource == leases(),
        _ => false,
    }
}

/// The key of the Lease of the server `name`.
pub fn key(name: &str) -> ObjectKey {
    ObjectKey::new(leases(), NAMESPACE, &format!("{PREFIX}{name}"))
}

/// The servers that have a Lease, each with the time of its last renewal.
pub fn all(view: &View) -> impl Iterator<Item = (Server, Timestamp)> {
    view.list(&leases(), Some(NAMESPACE)).filter_map(|lease| read(lease))
}

/// The keys of the Leases of all servers.
pub(crate) fn keys(view: &View) -> Vec<ObjectKey> {
    let all = view.list(&leases(), Some(NAMESPACE));
    all.filter(|lease| lease.key.name.starts_with(PREFIX)).map(|lease| lease.key.clone()).collect()
}

fn read(lease: &Object) -> Option<(Server, Timestamp)> {
    let name = lease.key.name.strip_prefix(PREFIX)?.to_owned();
    let lease: Value = serde_json::from_slice(&lease.json).ok()?;
    let address = lease["metadata"]["annotations"][ADDRESS].as_str()?.parse().ok()?;
    let renewed = lease["spec"]["renewTime"].as_str()?.parse().ok()?;
    Some((Server { name, address }, renewed))
}

/// What a server's Lease says of the API's VIPs.
pub fn api_vips(lease: &Object) -> Vec<Report> {
    let lease: Value = serde_json::from_slice(&lease.json).unwrap_or_default();
    let text = lease["metadata"]["annotations"][API_VIPS].as_str();
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// What the Lease of the server `name` says of its health.
pub fn health(view: &View, name: &str) -> Health {
    view.get(&key(name)).and_then(|lease| read_health(&lease.json)).unwrap_or_default()
}

fn read_health(lease: &[u8]) -> Option<Health> {
    let lease: Value = serde_json::from_slice(lease).ok()?;
    serde_json::from_str(lease["metadata"]["annotations"][HEALTH].as_str()?).ok()
}

/// The command that creates or renews the Lease of a server. It publishes the server's health, and what the server
/// observes of the API's VIPs.
pub fn renewal(
    found: Option<&Arc<Object>>,
    server: &Server,
    api_vips: &[Report],
    health: &Health,
    now: Timestamp,
) -> Command {
    let time = now.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string();
    let before = found.and_then(|lease| serde_json::from_slice::<Value>(&lease.json).ok());
    let mut lease = before.unwrap_or_else(|| {
        json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": fresh(&key(&server.name), now),
            "spec": {"acquireTime": time},
        })
    });
    let annotations = metadata::object(metadata::object(&mut lease, "metadata"), "annotations");
    if let Some((before, renewed)) = found.and_then(|lease| read(lease))
        && before.address != server.address
    {
        annotations[PREVIOUS_ADDRESS] = json!(before.address.to_string());
        annotations[PREVIOUS_UNTIL] = json!(renewed.to_string());
    }
    annotations[ADDRESS] = json!(server.address.to_string());
    annotations[FEATURES_CURRENT] = json!(time);
    if !api_vips.is_empty() {
        annotations[API_VIPS] = json!(api_vips).to_string().into();
    } else if let Some(annotations) = annotations.as_object_mut() {
        annotations.remove(API_VIPS);
    }
    if *health != Health::default() {
        let mut health = json!(health);
        health["at"] = json!(time);
        annotations[HEALTH] = health.to_string().into();
    } else if let Some(annotations) = annotations.as_object_mut() {
        annotations.remove(HEALTH);
    }
    lease["spec"]["holderIdentity"] = json!(server.name);
    lease["spec"]["leaseDurationSeconds"] = json!(DURATION.as_secs());
    lease["spec"]["renewTime"] = json!(time);
    put(found.map(|found| &**found), key(&server.name), &lease)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_health_in_a_lease_of_0_4_0_is_read() {
        let stored =
            r#"{"at":"2027-01-05T06:00:00.000000Z","diskNearlyFull":true,"snapshotFailure":"no space"}"#;
        let lease = json!({"metadata": {"annotations": {HEALTH: stored}}});
        let health = read_health(lease.to_string().as_bytes()).unwrap();
        assert_eq!((health.disk_nearly_full, health.snapshot_failure.as_deref()), (true, Some("no space")));
    }
}
