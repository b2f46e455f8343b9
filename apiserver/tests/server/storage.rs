//! Defaults and finalizers that the server adds to volumes, claims, Ingresses, Nodes and DaemonSets.

use http::StatusCode;
use serde_json::{Value, json};

use crate::client::{Client, Running};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const STORAGE: &str = "/apis/storage.k8s.io/v1/storageclasses";
const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";

async fn made(admin: &Client, path: &str, object: Value) -> Value {
    let answer = admin.post(path, &object).await;
    assert_eq!(answer.code, StatusCode::CREATED, "{}", answer.text());
    answer.json()
}

fn claim(name: &str) -> Value {
    json!({"metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

fn class(name: &str, mark: &str) -> Value {
    json!({"metadata": {"name": name, "annotations": {mark: "true"}}, "provisioner": "example.com/p"})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_without_a_class_gets_the_default_one() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    let none = made(&admin, CLAIMS, claim("before")).await;
    assert_eq!(none["spec"]["storageClassName"], Value::Null);
    made(&admin, STORAGE, class("slow", "example.com/is-default-class")).await;
    made(&admin, STORAGE, class("fast", "storageclass.kubernetes.io/is-default-class")).await;
    assert_eq!(made(&admin, CLAIMS, claim("after")).await["spec"]["storageClassName"], "fast");
    let mut own = claim("own");
    own["spec"]["storageClassName"] = json!("");
    assert_eq!(made(&admin, CLAIMS, own).await["spec"]["storageClassName"], "");
    let mut old = claim("old");
    old["metadata"]["annotations"] = json!({"volume.beta.kubernetes.io/storage-class": "slow"});
    assert_eq!(made(&admin, CLAIMS, old).await["spec"]["storageClassName"], Value::Null);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingress_without_a_class_gets_the_default_one() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    let class = json!({"metadata": {"name": "web", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}},
        "spec": {"controller": "example.com/c"}});
    made(&admin, "/apis/networking.k8s.io/v1/ingressclasses", class).await;
    let backend = json!({"service": {"name": "s", "port": {"number": 80}}});
    let ingress = |name: &str| json!({"metadata": {"name": name}, "spec": {"defaultBackend": backend}});
    assert_eq!(made(&admin, INGRESSES, ingress("a")).await["spec"]["ingressClassName"], "web");
    let mut old = ingress("b");
    old["metadata"]["annotations"] = json!({"kubernetes.io/ingress.class": "nginx"});
    assert_eq!(made(&admin, INGRESSES, old).await["spec"]["ingressClassName"], Value::Null);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_stored_is_protected_while_it_is_used() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    let volume = json!({"metadata": {"name": "v"}, "spec": {"capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/tmp"}}});
    let volume = made(&admin, "/api/v1/persistentvolumes", volume).await;
    assert_eq!(volume["metadata"]["finalizers"], json!(["kubernetes.io/pv-protection"]));
    let path = "/api/v1/persistentvolumes/v";
    let claim = made(&admin, CLAIMS, claim("c")).await;
    assert_eq!(claim["metadata"]["finalizers"], json!(["kubernetes.io/pvc-protection"]));
    admin.until(path, |volume| volume["status"]["phase"] == "Bound").await;
    admin.send(http::Method::DELETE, path, None).await;
    let kept = admin.get(path).await.json();
    assert!(kept["metadata"]["deletionTimestamp"].is_string(), "{kept:#}");

    admin.send(http::Method::DELETE, &format!("{CLAIMS}/c"), None).await;
    admin.until(&format!("{CLAIMS}/c"), |found| found["code"] == 404).await;
    admin.until(path, |found| found["code"] == 404).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_is_tainted_until_it_is_ready() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    let ready = |status: &str| json!({"conditions": [{"type": "Ready", "status": status}]});
    let node = json!({"metadata": {"name": "n"}, "status": ready("False")});
    let node = made(&admin, "/api/v1/nodes", node).await;
    assert_eq!(
        node["spec"]["taints"],
        json!([{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}])
    );
    let patch = admin.with_content("application/merge-patch+json");
    let status = json!({"status": ready("True")});
    patch.send(http::Method::PATCH, "/api/v1/nodes/n/status", Some(&status)).await;
    admin.until("/api/v1/nodes/n", |node| node["spec"]["taints"].is_null()).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_templates_of_a_daemon_set_are_counted() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    let path = "/apis/apps/v1/namespaces/default/daemonsets";
    let template = json!({"metadata": {"labels": {"app": "log"}}, "spec": {"containers": [{"name": "c", "image": "a"}]}});
    let set = json!({"metadata": {"name": "log"},
        "spec": {"selector": {"matchLabels": {"app": "log"}}, "template": template}});
    let annotation =
        |set: &Value| set["metadata"]["annotations"]["deprecated.daemonset.template.generation"].clone();
    assert_eq!(annotation(&made(&admin, path, set).await), "1");
    let patch = admin.with_content("application/merge-patch+json");
    let path = format!("{path}/log");
    let same = json!({"metadata": {"labels": {"a": "b"}, "annotations": {"deprecated.daemonset.template.generation": "9"}}});
    assert_eq!(annotation(&patch.send(http::Method::PATCH, &path, Some(&same)).await.json()), "1");
    let other = json!({"spec": {"template": {"metadata": {"labels": {"b": "c"}}}}});
    assert_eq!(annotation(&patch.send(http::Method::PATCH, &path, Some(&other)).await.json()), "2");
    server.stop().await;
}
