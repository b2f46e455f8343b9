//! `metrics.k8s.io` and autoscalers with the real kubectl, on the summaries of a simulated node.

use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::place::{Place, until};
use crate::backend::{API_SERVICES, Backend, NAME};
use crate::client::{Client, Running};
use crate::joining::{first, join};

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";
const PODS: &str = "/api/v1/namespaces/default/pods";
const AUTOSCALERS: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn stats(name: &str, millicores: u64, mebibytes: u64) -> Value {
    let cpu = json!({"time": jiff::Timestamp::now().to_string(), "usageNanoCores": millicores * 1_000_000});
    json!({"name": name, "cpu": cpu, "memory": {"workingSetBytes": mebibytes << 20}})
}

fn pod_stats(pod: &Value, containers: &[Value]) -> Value {
    json!({"podRef": {"uid": pod["metadata"]["uid"]}, "containers": containers})
}

async fn create(admin: &Client, path: &str, object: &Value) -> Value {
    let made = admin.post(path, object).await;
    assert_eq!(made.code, StatusCode::CREATED, "{}", made.text());
    made.json()
}

/// What kubectl prints, with one space between columns.
async fn columns(place: &Place, line: &str) -> Vec<String> {
    let text = place.kubectl(&line.split(' ').collect::<Vec<_>>()).await.ok();
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// A server whose autoscalers follow their metrics at once, and the Deployment `shop` with two ready pods on `n1`.
async fn shop() -> (Place, Client, Vec<Value>) {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let flags = [
        "--horizontal-pod-autoscaler-sync-period=1s",
        "--horizontal-pod-autoscaler-downscale-stabilization=0s",
    ];
    let place = Place::on(Running::start_with_flags(&flags).await).await;
    let admin = place.server.admin(true).await;
    create(&admin, "/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await;
    let container = json!({"name": "app", "image": "x", "resources": {"requests": {"cpu": "200m"}}});
    let labels = json!({"app": "shop"});
    let template =
        json!({"metadata": {"labels": labels}, "spec": {"nodeName": "n1", "containers": [container]}});
    let spec = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": template});
    create(&admin, DEPLOYMENTS, &json!({"metadata": {"name": "shop"}, "spec": spec})).await;
    let two = |list: &Value| list["items"].as_array().unwrap().len() == 2;
    let pods = admin.until(&format!("{PODS}?labelSelector=app%3Dshop"), two).await["items"].take();
    let pods: Vec<Value> = serde_json::from_value(pods).unwrap();
    for pod in &pods {
        set_ready(&admin, pod).await;
    }
    (place, admin, pods)
}

async fn set_ready(admin: &Client, pod: &Value) {
    let long_ago = "2020-01-01T00:00:00Z";
    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": long_ago});
    let status = json!({"status": {"phase": "Running", "startTime": long_ago, "conditions": [ready]}});
    let path = format!("{PODS}/{}/status", pod["metadata"]["name"].as_str().unwrap());
    let patch = admin.with_content("application/merge-patch+json");
    assert_eq!(patch.send(Method::PATCH, &path, Some(&status)).await.code, StatusCode::OK);
}

/// Waits until an autoscaler has a condition with this reason, and returns its message.
async fn condition(admin: &Client, autoscaler: &str, reason: &str) -> String {
    let find = |object: &Value| {
        let found =
            object["status"]["conditions"].as_array()?.iter().find(|found| found["reason"] == reason)?;
        Some(found["message"].as_str()?.to_owned())
    };
    find(&admin.until(&format!("{AUTOSCALERS}/{autoscaler}"), |object| find(object).is_some()).await).unwrap()
}

fn autoscaler(name: &str, kind: &str, metric: &Value) -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": kind, "name": "shop"});
    json!({"metadata": {"name": name}, "spec": {"scaleTargetRef": target, "maxReplicas": 4, "metrics": [metric]}})
}

fn memory_of(average: &str) -> Value {
    json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": average}}})
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_top_shows_nodes_and_pods_through_every_server() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let near = Place::on(first().await).await;
    let far = near.by(join("s2", &near.server).await);
    let admin = far.server.admin(true).await;
    for (name, zone) in [("n1", "home"), ("n9", "away")] {
        let status = json!({"allocatable": {"cpu": "2", "memory": "4Gi"}});
        let node = json!({"metadata": {"name": name, "labels": {"zone": zone}}, "status": status});
        create(&admin, "/api/v1/nodes", &node).await;
    }
    let spec = json!({"nodeName": "n9", "containers": [{"name": "app", "image": "x"}]});
    let away = create(&admin, PODS, &json!({"metadata": {"name": "away"}, "spec": spec})).await;
    let web = admin.get(&format!("{PODS}/web")).await.json();
    // The node also reports a pod that is bound to another one.
    let pods = [
        pod_stats(&web, &[stats("app", 250, 64), stats("side", 5, 1)]),
        pod_stats(&away, &[stats("app", 1, 1)]),
    ];
    let summary = json!({"node": stats("", 500, 1024), "pods": pods});
    near.containers.report(&summary);
    admin.until(&format!("{METRICS}/nodes/n1"), |metrics| metrics["usage"]["cpu"] == "500m").await;

    for place in [&near, &far] {
        let nodes = columns(place, "top nodes --no-headers").await;
        assert_eq!(nodes, ["n1 500m 25% 1024Mi 25%", "n9 <unknown> <unknown> <unknown> <unknown>"]);
        assert_eq!(columns(place, "top pods --no-headers").await, ["web 255m 65Mi"]);
    }
    assert_eq!(
        columns(&far, "top pod web --containers --no-headers").await,
        ["web app 250m 64Mi", "web side 5m 1Mi"]
    );
    assert_eq!(columns(&far, "get podmetrics -A --no-headers").await, ["default web 255m 65Mi 10s"]);
    assert_eq!(admin.get("/api/v1/nodes/n1/proxy/stats/summary").await.json(), summary);

    for (path, items, warns) in [
        ("nodes", 1, true),
        ("nodes?labelSelector=zone%3Dhome", 1, false),
        ("nodes?labelSelector=zone%3Daway", 0, true),
        ("pods?fieldSelector=metadata.name%3Dweb", 1, false),
        ("namespaces/kube-system/pods", 0, false),
    ] {
        let list = admin.get(&format!("{METRICS}/{path}")).await;
        let seen = (list.json()["items"].as_array().unwrap().len(), list.headers.contains_key("warning"));
        assert_eq!(seen, (items, warns), "{path}");
    }
    for (path, code, text) in [
        ("namespaces/default/pods/away", 404, "failed to get /stats/summary of node n9"),
        ("nodes/n7", 404, "\"n7\" not found"),
        ("namespaces/default/nodes", 404, "could not find"),
        ("pods/web", 404, "could not find"),
        ("nodes?watch=1", 405, "watch"),
        ("pods?fieldSelector=spec.nodeName%3Dn1", 400, "spec.nodeName"),
    ] {
        let refusal = admin.get(&format!("{METRICS}/{path}")).await;
        assert_eq!(refusal.code.as_u16(), code, "{path}");
        assert!(refusal.json()["message"].as_str().unwrap().contains(text), "{}", refusal.text());
    }

    let jane = admin.with_header("impersonate-user", "jane");
    let hers = format!("{METRICS}/namespaces/default/pods/web");
    assert_eq!(jane.get(&hers).await.code, StatusCode::FORBIDDEN);
    columns(&far, "create rolebinding jane --clusterrole=view --user=jane").await;
    until(async || jane.get(&hers).await.code == StatusCode::OK).await;
    assert_eq!(jane.get(&format!("{METRICS}/pods")).await.code, StatusCode::FORBIDDEN);

    let (asked, begun, path) =
        (near.containers.reports(), std::time::Instant::now(), format!("{METRICS}/nodes/n1"));
    futures::future::join_all((0..50).map(|_| admin.get(&path))).await;
    let allowed = 1 + usize::try_from(begun.elapsed().as_secs() / 5).unwrap();
    assert!(near.containers.reports() - asked <= allowed, "every request reaches the node");
    far.stop().await;
    near.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_autoscaler_follows_the_load_and_says_what_is_in_its_way() {
    let (place, admin, pods) = shop().await;
    let report = |millicores| {
        let pods: Vec<Value> =
            pods.iter().map(|pod| pod_stats(pod, &[stats("app", millicores, 64)])).collect();
        place.containers.report(&json!({"node": {}, "pods": pods}));
    };
    let shop = format!("{DEPLOYMENTS}/shop");
    report(150);
    columns(&place, "autoscale deployment shop --cpu=50% --min=1 --max=10").await;
    admin.until(&shop, |deployment| deployment["spec"]["replicas"] == 3).await;
    condition(&admin, "shop", "ReadyForNewScale").await;
    let events = "/api/v1/namespaces/default/events?fieldSelector=reason%3DSuccessfulRescale";
    let events = admin.until(events, |list| list["items"][0].is_object()).await;
    let message = "New size: 3; reason: cpu resource utilization (percentage of request) above target";
    assert_eq!(events["items"][0]["message"], message);
    let row = &columns(&place, "get hpa --no-headers").await[0];
    assert!(row.starts_with("shop Deployment/shop cpu: 75%/50% 1 10 3 "), "{row}");
    report(10);
    admin.until(&shop, |deployment| deployment["spec"]["replicas"] == 1).await;

    create(&admin, AUTOSCALERS, &autoscaler("rival", "Deployment", &memory_of("1Mi"))).await;
    assert!(condition(&admin, "rival", "AmbiguousSelector").await.ends_with("[rival shop]"));
    condition(&admin, "shop", "AmbiguousSelector").await;
    assert_eq!(admin.get(&shop).await.json()["spec"]["replicas"], 1);
    columns(&place, "delete hpa shop").await;
    admin.until(&shop, |deployment| deployment["spec"]["replicas"] == 4).await;

    for (name, kind, text) in
        [("none", "StatefulSet", "\"shop\" not found"), ("fixed", "DaemonSet", "scale subresource")]
    {
        create(&admin, AUTOSCALERS, &autoscaler(name, kind, &memory_of("1Mi"))).await;
        let message = condition(&admin, name, "FailedGetScale").await;
        assert!(message.contains(text), "{message}");
    }
    place.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apiservice_replaces_the_metrics_api_for_clients_and_autoscalers() {
    let (place, admin, _) = shop().await;
    let backend = Backend::start(&admin).await;
    backend.register(&admin).await;
    let mut spec = admin.get(&format!("{API_SERVICES}/{NAME}")).await.json()["spec"].take();
    (spec["group"], spec["version"]) = (json!("metrics.k8s.io"), json!("v1beta1"));
    create(&admin, API_SERVICES, &json!({"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": spec}))
        .await;
    let nodes = format!("{METRICS}/nodes");
    admin.until(&nodes, |answer| answer["host"][0] == "things.default.svc:443").await;

    // The backend knows one pod, which uses 4Gi.
    let spec = json!({"nodeName": "n1", "containers": [{"name": "app", "image": "x"}]});
    let pod = json!({"metadata": {"name": "measured", "labels": {"app": "shop"}}, "spec": spec});
    set_ready(&admin, &create(&admin, PODS, &pod).await).await;
    create(&admin, AUTOSCALERS, &autoscaler("shop", "Deployment", &memory_of("1Gi"))).await;
    admin.until(&format!("{DEPLOYMENTS}/shop"), |deployment| deployment["spec"]["replicas"] == 4).await;
    backend.until_asked(&format!("GET {METRICS}/namespaces/default/pods?labelSelector=app%3Dshop")).await;

    admin.send(Method::DELETE, &format!("{API_SERVICES}/v1beta1.metrics.k8s.io"), None).await;
    admin.until(&nodes, |list| list["kind"] == "NodeMetricsList").await;
    place.stop().await;
}
