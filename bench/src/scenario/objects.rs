//! Creates, changes and awaits the Kubernetes objects that the scenarios use.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use crate::client::Connection;
use crate::scenario::api::JSON;

/// The API path of the suite's kinds.
pub(super) const SUITE: &str = "/apis/netwrangler.dev/v1";
/// The API path of Services.
pub(super) const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const MERGE: &str = "application/merge-patch+json";

/// The number of VIPs that a node can hold: one for each non-zero mark in a mask of seven bits.
pub(super) const FULL: usize = 127;
/// The port on which the responders answer.
pub(super) const PORT: u16 = 8080;
/// The timeout after which a run counts as hung.
pub(super) const HANG: Duration = Duration::from_secs(60);
/// The polling interval for conditions.
const LOOK: Duration = Duration::from_millis(10);

/// Creates an object.
pub(super) async fn create(connection: &mut Connection, path: &str, object: &Value) -> anyhow::Result<()> {
    connection.call(Method::POST, path, JSON, Bytes::from(object.to_string())).await.map(drop)
}

/// Changes an object by a merge patch.
pub(super) async fn merge(connection: &mut Connection, path: &str, patch: &Value) -> anyhow::Result<()> {
    connection.call(Method::PATCH, path, MERGE, Bytes::from(patch.to_string())).await.map(drop)
}

/// A VipConfig with a mask of seven bits.
pub(super) fn config() -> Value {
    json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipConfig", "metadata": {"name": "default"},
        "spec": {"firewallMark": 1, "firewallMarkMask": 127, "routeTable": 20001, "routingPriority": 20001,
            "maxAddressCount": FULL, "clusterCIDRs": ["10.42.0.0/16", "10.43.0.0/16"]}})
}

/// A VipNetwork that accepts clients from everywhere.
pub(super) fn network(name: &str, gateway: &str, cidr: &str) -> Value {
    json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipNetwork", "metadata": {"name": name},
        "spec": {"interface": "eth1", "gatewayIP": gateway, "networkCIDR": cidr, "sourceCIDRs": ["0.0.0.0/0"]}})
}

/// Creates the VipConfig and the public VipNetwork of a dev cluster.
pub(super) async fn configure(connection: &mut Connection) -> anyhow::Result<()> {
    create(connection, &format!("{SUITE}/vipconfigs"), &config()).await?;
    let public = network("public", "203.0.113.254", "203.0.113.0/24");
    create(connection, &format!("{SUITE}/vipnetworks"), &public).await
}

/// Creates a Service with these addresses and with ready endpoints, each given as node and address.
pub(super) async fn publish(
    connection: &mut Connection,
    name: &str,
    addresses: &[String],
    endpoints: &[(String, String)],
) -> anyhow::Result<()> {
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4", "ports": [{"port": PORT}], "endpoints": ready(endpoints)});
    create(connection, SLICES, &slice).await?;
    let service = json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "labels": {"netwrangler.dev/ingress": "enabled"}},
        "spec": {"externalIPs": addresses, "ports": [{"port": PORT}]}});
    create(connection, SERVICES, &service).await
}

/// Opens the port of the lab's answerers at the VIPs of a Service, whose port it is not.
pub(super) async fn open_other_ports(connection: &mut Connection, name: &str) -> anyhow::Result<()> {
    let open = json!({"metadata": {"annotations": {"netwrangler.dev/other-ports": "open"}}});
    merge(connection, &format!("{SERVICES}/{name}"), &open).await
}

/// Replaces the endpoints of a Service.
pub(super) async fn set_endpoints(
    connection: &mut Connection,
    name: &str,
    endpoints: &[(String, String)],
) -> anyhow::Result<()> {
    merge(connection, &format!("{SLICES}/{name}"), &json!({"endpoints": ready(endpoints)})).await
}

fn ready(endpoints: &[(String, String)]) -> Vec<Value> {
    let endpoint = |(node, address): &(String, String)| json!({"addresses": [address], "nodeName": node, "conditions": {"ready": true}});
    endpoints.iter().map(endpoint).collect()
}

/// One endpoint on each of the first `count` nodes of a dev cluster.
pub(super) fn on_nodes(count: u8) -> Vec<(String, String)> {
    (1..=count).map(|number| (format!("node-{number}"), format!("192.0.2.{number}"))).collect()
}

/// Deletes a Service and its endpoints.
pub(super) async fn withdraw(connection: &mut Connection, name: &str) -> anyhow::Result<()> {
    connection.call(Method::DELETE, &format!("{SERVICES}/{name}"), "", Bytes::new()).await?;
    // The EndpointSlice may already have been deleted with its Service.
    connection.answer(Method::DELETE, &format!("{SLICES}/{name}"), "", Bytes::new()).await?;
    Ok(())
}

/// All VipAddresses.
pub(super) async fn addresses(connection: &mut Connection) -> anyhow::Result<Vec<Value>> {
    let list: Value = serde_json::from_slice(&connection.get(&format!("{SUITE}/vipaddresses")).await?)?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

/// Waits until there is no VipAddress.
pub(super) async fn gone(connection: &mut Connection) -> anyhow::Result<()> {
    until("no VipAddress to be left", async || Ok(addresses(connection).await?.is_empty())).await
}

/// Whether a condition of an object has the status `True`.
pub(super) fn is_true(object: &Value, condition: &str) -> bool {
    object["status"]["conditions"].as_array().is_some_and(|conditions| {
        conditions.iter().any(|entry| entry["type"] == condition && entry["status"] == "True")
    })
}

/// Polls until a condition holds.
pub(super) async fn until(
    what: &str,
    mut holds: impl AsyncFnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let begin = Instant::now();
    while !holds().await? {
        anyhow::ensure!(begin.elapsed() < HANG, "waited {HANG:?} for {what}");
        tokio::time::sleep(LOOK).await;
    }
    Ok(())
}
