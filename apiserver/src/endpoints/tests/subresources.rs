//! Subresources whose request body has its own kind (Scale, Binding, Eviction) and reviews: an invalid body is
//! reported and nothing is changed.

use super::*;

const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const MERGE: &str = "application/merge-patch+json";

async fn with_a_pod_and_a_deployment() -> Server {
    let server = Server::start().await;
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    let pod = json!({"metadata": {"name": "p"}, "spec": spec});
    assert_eq!(server.post(PODS, pod).await.code, 201);
    let template = json!({"metadata": {"labels": {"app": "d"}}, "spec": spec});
    let spec = json!({"replicas": 2, "selector": {"matchLabels": {"app": "d"}}, "template": template});
    let made = server.post(DEPLOYMENTS, json!({"metadata": {"name": "d"}, "spec": spec})).await;
    assert_eq!(made.code, 201, "{}", made.text);
    server
}

#[tokio::test]
async fn a_field_of_another_type_or_name_does_nothing_but_is_told() {
    let server = with_a_pod_and_a_deployment().await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    assert_eq!(server.post(accounts, json!({"metadata": {"name": "a"}})).await.code, 201);
    let reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    for (path, body) in [
        (format!("{PODS}/p/eviction"), json!({"deleteOptions": "dryRun"})),
        (format!("{PODS}/p/eviction"), json!({"deleteOptions": {"dryRun": "All"}})),
        (format!("{PODS}/p/eviction?fieldValidation=Strict"), json!({"deleteOption": {"dryRun": ["All"]}})),
        (format!("{PODS}/p/eviction"), json!({"metadata": {"name": "q"}})),
        (format!("{PODS}/p/binding"), json!({"target": "n1"})),
        (format!("{PODS}/p/binding"), json!({"metadata": {"name": "q"}, "target": {"name": "n1"}})),
        (format!("{PODS}/p/binding"), json!({"kind": "Pod", "target": {"name": "n1"}})),
        (format!("{accounts}/a/token"), json!({"spec": {"audiences": "vault"}})),
        (format!("{accounts}/a/token"), json!({"spec": {"expirationSeconds": "600"}})),
        (
            reviews.to_owned(),
            json!({"spec": {"user": "u", "groups": "system:masters", "resourceAttributes": {}}}),
        ),
    ] {
        let refused = server.post(&path, body.clone()).await;
        assert_eq!(refused.code, 400, "{path} {body}: {}", refused.text);
    }
    let pod = server.get(&format!("{PODS}/p")).await.body;
    assert!(pod["spec"]["nodeName"].is_null() && pod["metadata"]["deletionTimestamp"].is_null(), "{pod}");
    let scale = format!("{DEPLOYMENTS}/d/scale");
    let three = json!({"metadata": {"name": "d"}, "spec": {"replicas": "3"}});
    assert_eq!(server.put(&scale, three.clone()).await.code, 400);
    assert_eq!(server.patch(&scale, MERGE, three).await.code, 422);
    let misspelt = json!({"spec": {"replica": 3}});
    assert_eq!(server.patch(&format!("{scale}?fieldValidation=Strict"), MERGE, misspelt).await.code, 422);
    assert_eq!(server.get(&scale).await.body["spec"]["replicas"], 2);
}

#[tokio::test]
async fn a_pod_is_placed_only_if_it_is_the_one_that_was_meant() {
    let server = with_a_pod_and_a_deployment().await;
    let binding = |uid: &Value| json!({"metadata": {"name": "p", "uid": uid}, "target": {"name": "n1"}});
    let path = format!("{PODS}/p/binding");
    let other = server.post(&path, binding(&json!("of-the-last-one"))).await;
    assert_eq!(other.code, 409, "{}", other.text);
    let uid = server.get(&format!("{PODS}/p")).await.body["metadata"]["uid"].clone();
    assert_eq!(server.post(&path, binding(&uid)).await.code, 201);
    assert_eq!(server.get(&format!("{PODS}/p")).await.body["spec"]["nodeName"], "n1");
}

#[tokio::test]
async fn a_scale_is_applied_owned_and_disputed() {
    let server = with_a_pod_and_a_deployment().await;
    let apply = async |manager: &str, replicas: u32| {
        let body = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": replicas}});
        let path = format!("{DEPLOYMENTS}/d/scale?fieldManager={manager}");
        server.patch(&path, "application/apply-patch+yaml", body).await
    };
    // The creator owns the field, with the value 2.
    let disputed = apply("scaler", 3).await;
    assert_eq!((disputed.code, &disputed.body["reason"]), (409, &json!("Conflict")), "{}", disputed.text);
    assert_eq!(disputed.body["details"]["causes"][0]["field"], ".spec.replicas");
    assert_eq!(apply("scaler", 2).await.code, 200);
    let forced = apply("scaler&force=true", 3).await;
    assert_eq!((forced.code, &forced.body["spec"]["replicas"]), (200, &json!(3)), "{}", forced.text);
    let deployment = server.get(&format!("{DEPLOYMENTS}/d")).await.body;
    let owners = deployment["metadata"]["managedFields"].as_array().unwrap();
    let scaler = owners.iter().find(|owner| owner["manager"] == "scaler").unwrap();
    assert_eq!((&scaler["operation"], &scaler["subresource"]), (&json!("Apply"), &json!("scale")));
    assert_eq!(scaler["fieldsV1"], json!({"f:spec": {"f:replicas": {}}}));
    let wrong = json!({"apiVersion": "apps/v1", "kind": "Scale", "spec": {"replicas": 1}});
    let path = format!("{DEPLOYMENTS}/d/scale?fieldManager=x");
    assert_eq!(server.patch(&path, "application/apply-patch+yaml", wrong).await.code, 400);
}

#[tokio::test]
async fn a_scale_is_of_the_object_in_the_url_and_changes_nothing_else_of_it() {
    let server = with_a_pod_and_a_deployment().await;
    let path = format!("{DEPLOYMENTS}/d");
    let note = "kubectl.kubernetes.io/last-applied-configuration";
    let noted = server.patch(&path, MERGE, json!({"metadata": {"annotations": {note: "{}"}}})).await;
    assert_eq!(noted.code, 200, "{}", noted.text);
    let mut scale = server.get(&format!("{path}/scale")).await.body;
    scale["metadata"]["name"] = json!("other");
    assert_eq!(server.put(&format!("{path}/scale"), scale).await.code, 400);
    let applied = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "d"}, "spec": {"replicas": 3}});
    let apply = format!("{path}/scale?fieldManager=kubectl&force=true");
    let scaled = server.patch(&apply, "application/apply-patch+yaml", applied).await;
    assert_eq!((scaled.code, &scaled.body["spec"]["replicas"]), (200, &json!(3)), "{}", scaled.text);
    let found = server.get(&path).await.body;
    assert_eq!(
        (&found["spec"]["replicas"], &found["metadata"]["annotations"][note]),
        (&json!(3), &json!("{}"))
    );
}

#[tokio::test]
async fn a_status_keeps_the_qos_class_and_cannot_change_it() {
    let server = Server::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(server.post("/api/v1/namespaces/default/pods", pod).await.code, 201);
    let (path, merge) = ("/api/v1/namespaces/default/pods/p/status", "application/merge-patch+json");
    let dropped = server.patch(path, merge, json!({"status": {"qosClass": null}})).await;
    assert_eq!(dropped.body["status"]["qosClass"], "BestEffort", "{}", dropped.text);
    let changed = server.patch(path, merge, json!({"status": {"qosClass": "Guaranteed"}})).await;
    assert_eq!(changed.body["details"]["causes"][0]["field"], "status.qosClass", "{}", changed.text);
}

#[tokio::test]
async fn no_subresource_stores_null_in_a_pod() {
    let server = Server::start().await;
    server.post("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}})).await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let made = server.post(PODS, pod).await;
    for subresource in ["resize", "ephemeralcontainers", "status"] {
        let patched = server.patch(&format!("{PODS}/p/{subresource}"), MERGE, json!({})).await;
        assert_eq!((patched.code, &patched.body["spec"]), (200, &made.body["spec"]), "{subresource}");
    }
}
