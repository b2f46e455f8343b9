//! What a cluster in use has before any request is measured: an application with NetworkPolicies and a VIP. Both servers
//! get the same objects of the built-in kinds. Only litek8s has controllers that act on them.

use serde_json::{Value, json};

use crate::client::Connection;
use crate::scenario::objects::{self, SUITE, until};
use crate::scenario::real_objects::manifests;

const NAMESPACE: &str = "/api/v1/namespaces/shop";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies";
const NODE_POLICIES: &str = "/apis/litek8s.dev/v1/nodepolicies";
/// The number of its pods, each on a node of its own.
const PODS: usize = 3;
/// The number of the first of its pods and nodes. Those of a scenario have lower ones.
const FIRST: usize = 60_000;

/// Creates the application's objects of the built-in kinds.
pub(super) async fn create(connection: &mut Connection) -> anyhow::Result<()> {
    objects::create(connection, "/api/v1/namespaces", &json!({"metadata": {"name": "shop"}})).await?;
    let account = json!({"metadata": {"name": "web"}});
    objects::create(connection, &format!("{NAMESPACE}/serviceaccounts"), &account).await?;
    for policy in policies() {
        objects::create(connection, POLICIES, &policy).await?;
    }
    let mut endpoints = Vec::new();
    for number in FIRST..FIRST + PODS {
        let (pod, running) = (manifests::pod(number, number), manifests::running(number));
        objects::create(connection, "/api/v1/nodes", &manifests::node(number)).await?;
        objects::create(connection, &format!("{NAMESPACE}/pods"), &pod).await?;
        objects::merge(connection, &format!("{NAMESPACE}/pods/web-{number}/status"), &running).await?;
        let address = running["status"]["podIP"].as_str().unwrap_or_default();
        endpoints.push((format!("node-{number}"), address.to_owned()));
    }
    objects::publish(connection, "shop", &["203.0.113.10".to_owned()], &endpoints).await
}

/// Configures litek8s' VIPs, and waits until its controllers have acted on the objects of [`create`].
pub(super) async fn await_controllers(connection: &mut Connection) -> anyhow::Result<()> {
    until("the kinds of VIPs to be served", async || {
        let configs = connection.get(&format!("{SUITE}/vipconfigs")).await;
        Ok(configs.is_ok() && connection.get(&format!("{SUITE}/vipnetworks")).await.is_ok())
    })
    .await?;
    objects::configure(connection).await?;
    until("the controllers to act on the application", async || {
        let service = connection.get(&format!("{}/shop", objects::SERVICES)).await?;
        let has_status = serde_json::from_slice::<Value>(&service)?["status"]["conditions"].is_array();
        Ok(has_status && compiled_pods(connection, "shop").await? == Some(PODS))
    })
    .await
}

/// How many pods of a namespace the NodePolicies list; `None` for a server without that kind.
pub(super) async fn compiled_pods(
    connection: &mut Connection,
    namespace: &str,
) -> anyhow::Result<Option<usize>> {
    let (status, list) = connection.answer(http::Method::GET, NODE_POLICIES, "", bytes::Bytes::new()).await?;
    if status == http::StatusCode::NOT_FOUND {
        return Ok(None);
    }
    anyhow::ensure!(status.is_success(), "GET {NODE_POLICIES}: {status}");
    let list: Value = serde_json::from_slice(&list)?;
    let objects = list["items"].as_array().into_iter().flatten();
    let pods = objects.filter_map(|object| object["spec"]["pods"].as_array()).flatten();
    Ok(Some(pods.filter(|pod| pod["namespace"] == namespace).count()))
}

fn policies() -> [Value; 3] {
    let web = json!({"podSelector": {"matchLabels": {"app": "web"}}});
    let policy = |name: &str, spec: Value| json!({"metadata": {"name": name}, "spec": spec});
    let dns = json!({"ports": [{"protocol": "UDP", "port": 53}]});
    [
        policy("deny", json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]})),
        policy("dns", json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [dns]})),
        policy(
            "web",
            json!({"podSelector": web["podSelector"], "ingress": [{"from": [web]}], "egress": [{"to": [web]}]}),
        ),
    ]
}
