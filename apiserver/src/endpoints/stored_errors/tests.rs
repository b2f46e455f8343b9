//! Objects that an earlier release accepted, put into the store directly.

use bytes::Bytes;
use litek8s_store::{Command, GroupResource, ObjectKey};
use serde_json::{Value, json};

use crate::endpoints::internal::controller_user;
use crate::endpoints::tests::Server;

const MERGE: &str = "application/merge-patch+json";
const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

/// The key of the variable is not one that a ConfigMap can have.
fn variable(name: &str, key: &str) -> Value {
    json!({"name": name, "valueFrom": {"configMapKeyRef": {"name": "m", "key": key, "optional": true}}})
}

fn pod_spec(env: &[Value]) -> Value {
    json!({"containers": [{"name": "c", "image": "i:1", "env": env}]})
}

fn empty_claim() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "0"}}})
}

async fn server_with_invalid_set() -> Server {
    let server = Server::start().await;
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {
            "name": "db", "namespace": "default", "uid": "u1", "generation": 1, "finalizers": ["no-domain"],
            "creationTimestamp": "2024-01-01T00:00:00Z",
        },
        "spec": {
            "selector": {"matchLabels": {"app": "db"}},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod_spec(&[variable("A", "a b")])},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": empty_claim()}],
        },
        "status": {"replicas": -1},
    });
    let key = ObjectKey::new(GroupResource::new("apps", "statefulsets"), "default", "db");
    let command = Command::Create { key, object: Bytes::from(set.to_string()), claims: Vec::new() };
    server.api.replica.propose(command, None).await.unwrap();
    server
}

#[tokio::test]
async fn an_invalid_object_can_be_changed_elsewhere_and_deleted_but_not_made_worse() {
    let server = server_with_invalid_set().await;
    let path = format!("{SETS}/db");
    let env = |env: &[Value]| json!({"spec": {"template": {"spec": pod_spec(env)}}});
    let (stored, fine) = (variable("A", "a b"), variable("B", "b"));
    for (subresource, patch, code) in [
        ("", json!({"metadata": {"labels": {"a": "b"}}}), 200),
        ("/status", json!({"status": {"observedGeneration": 1}}), 200),
        ("/scale", json!({"spec": {"replicas": 3}}), 200),
        ("", env(&[fine.clone(), stored.clone()]), 200),
        ("", env(&[stored.clone(), variable("B", "a b")]), 422),
        ("", env(&[variable("A", "c d")]), 422),
        ("", json!({"spec": {"minReadySeconds": -1}}), 422),
        ("", json!({"spec": {"serviceName": "other"}}), 422),
        ("/status", json!({"status": {"replicas": -2}}), 422),
        ("", env(&[fine]), 200),
        ("", env(&[stored]), 422),
    ] {
        let answer = server.patch(&format!("{path}{subresource}"), MERGE, &patch).await;
        assert_eq!(answer.code, code, "{patch}: {}", answer.text);
    }
    assert_eq!(server.delete(&path, Value::Null).await.code, 200);
    let released = server.patch(&path, MERGE, json!({"metadata": {"finalizers": null}})).await;
    assert_eq!(released.code, 200, "{}", released.text);
    assert_eq!(server.get(&path).await.code, 404);
}

#[tokio::test]
async fn only_its_controller_makes_pods_and_claims_of_an_invalid_template() {
    let server = server_with_invalid_set().await;
    let controller = server.asked_by(controller_user("statefulset-controller"));
    let pod = |uid: &str, key: &str| {
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": uid, "controller": true});
        json!({"metadata": {"name": "db-0", "ownerReferences": [owner]}, "spec": pod_spec(&[variable("A", key)])})
    };
    let claim = |name: &str| json!({"metadata": {"name": name}, "spec": empty_claim()});
    for (client, path, object, code) in [
        (&server, PODS, pod("u1", "a b"), 422),
        (&controller, PODS, pod("u2", "a b"), 422),
        (&controller, PODS, pod("u1", "c d"), 422),
        (&controller, PODS, pod("u1", "a b"), 201),
        (&server, CLAIMS, claim("data-db-0"), 422),
        (&controller, CLAIMS, claim("data-web-0"), 422),
        (&controller, CLAIMS, claim("data-db-0"), 201),
    ] {
        let answer = client.post(path, object.clone()).await;
        assert_eq!(answer.code, code, "{object}: {}", answer.text);
    }
    let running = json!({"status": {"phase": "Running"}});
    assert_eq!(server.patch(&format!("{PODS}/db-0/status"), MERGE, running).await.code, 200);
}
