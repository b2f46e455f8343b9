//! The scheduler and the volume binder in a real server. The tests play the nodes.

use http::{Method, StatusCode};
use litek8s_protocol::local_path;
use serde_json::{Value, json};

use crate::client::{Client, Running};

const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
const VOLUMES: &str = "/api/v1/persistentvolumes";

async fn create(admin: &Client, path: &str, object: Value) -> Value {
    let answer = admin.post(path, &object).await;
    assert_eq!(answer.code, StatusCode::CREATED, "{}", answer.text());
    answer.json()
}

async fn patch(admin: &Client, path: &str, patch: Value) {
    let answer =
        admin.with_content("application/merge-patch+json").send(Method::PATCH, path, Some(&patch)).await;
    assert_eq!(answer.code, StatusCode::OK, "{}", answer.text());
}

async fn delete(admin: &Client, path: &str) {
    let answer = admin.send(Method::DELETE, &format!("{path}?gracePeriodSeconds=0"), None).await;
    assert!(answer.code.is_success(), "{}", answer.text());
}

async fn start(flags: &[&str]) -> (Running, Client) {
    let server = Running::start_with_flags(flags).await;
    let admin = server.admin(true).await;
    admin
        .until("/api/v1/namespaces/default/serviceaccounts/default", |it| it["kind"] == "ServiceAccount")
        .await;
    (server, admin)
}

/// Adds a ready node with two cores, which keeps volumes.
async fn add_node(admin: &Client, name: &str) {
    let metadata = json!({
        "name": name, "labels": {"kubernetes.io/hostname": name}, "annotations": {local_path::DIRECTORY: "/storage"},
    });
    let status = json!({
        "allocatable": {"cpu": "2", "memory": "1Gi", "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}],
    });
    create(admin, "/api/v1/nodes", json!({"metadata": metadata, "status": status})).await;
    admin.until(&format!("/api/v1/nodes/{name}"), |node| node["spec"]["taints"].is_null()).await;
}

fn pod(name: &str, cpu: &str, mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}}]);
    json!({"metadata": {"name": name}, "spec": spec})
}

fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

fn condition<'a>(pod: &'a Value, type_: &str) -> &'a Value {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == type_).unwrap_or(&Value::Null)
}

async fn until_bound(admin: &Client, name: &str) -> Value {
    admin.until(&format!("{PODS}/{name}"), |pod| pod["spec"]["nodeName"].is_string()).await
}

async fn until_event(admin: &Client, name: &str, reason: &str, text: &str) {
    let path = format!("/api/v1/events?fieldSelector=involvedObject.name%3D{name},reason%3D{reason}");
    let has_text = |event: &Value| event["message"].as_str().is_some_and(|message| message.contains(text));
    admin.until(&path, |list| list["items"].as_array().is_some_and(|all| all.iter().any(has_text))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_that_come_at_once_fill_the_nodes_and_the_rest_says_why_it_waits() {
    let (server, admin) = start(&[]).await;
    add_node(&admin, "n1").await;
    add_node(&admin, "n2").await;
    let pods = (0..20).map(|number| create(&admin, PODS, pod(&format!("p{number}"), "250m", json!({}))));
    futures::future::join_all(pods).await;
    let message = "0/2 nodes are available: 2 Insufficient cpu. \
        preemption: 0/2 nodes are available: 2 No preemption victims found for incoming pod.";
    let count = |list: &Value, wanted: &dyn Fn(&Value) -> bool| {
        list["items"].as_array().unwrap().iter().filter(|pod| wanted(pod)).count()
    };
    let is_decided = |pod: &Value| {
        pod["spec"]["nodeName"].is_string() || condition(pod, "PodScheduled")["message"] == message
    };
    let list = admin.until(PODS, |list| count(list, &is_decided) == 20).await;
    for node in ["n1", "n2"] {
        assert_eq!(count(&list, &|pod| pod["spec"]["nodeName"] == node), 8, "{node}");
    }
    let waiting =
        list["items"].as_array().unwrap().iter().find(|pod| pod["spec"]["nodeName"].is_null()).unwrap();
    assert_eq!(condition(waiting, "PodScheduled")["reason"], "Unschedulable");
    let name = waiting["metadata"]["name"].as_str().unwrap();
    until_event(&admin, name, "FailedScheduling", message).await;

    // The next leader knows from the store alone what is taken.
    let server = server.restart().await;
    let admin = server.admin(true).await;
    add_node(&admin, "n3").await;
    admin.until(PODS, |list| count(list, &|pod| pod["spec"]["nodeName"] == "n3") == 4).await;
    assert_eq!(condition(&until_bound(&admin, name).await, "PodScheduled")["status"], "True");
    until_event(&admin, name, "Scheduled", &format!("Successfully assigned default/{name} to n3")).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_important_pod_gets_the_room_of_another_when_that_has_ended() {
    let (server, admin) = start(&[]).await;
    add_node(&admin, "n1").await;
    let class = json!({"metadata": {"name": "high"}, "value": 100});
    create(&admin, "/apis/scheduling.k8s.io/v1/priorityclasses", class).await;
    create(&admin, PODS, pod("low", "2", json!({}))).await;
    until_bound(&admin, "low").await;
    create(&admin, PODS, pod("high", "1", json!({"priorityClassName": "high"}))).await;
    let low =
        admin.until(&format!("{PODS}/low"), |pod| pod["metadata"]["deletionTimestamp"].is_string()).await;
    assert_eq!(condition(&low, "DisruptionTarget")["reason"], "PreemptionByScheduler");
    until_event(&admin, "low", "Preempted", "on node n1").await;
    let high = admin.get(&format!("{PODS}/high")).await.json();
    assert_eq!(
        (&high["status"]["nominatedNodeName"], &high["spec"]["nodeName"]),
        (&json!("n1"), &Value::Null)
    );
    delete(&admin, &format!("{PODS}/low")).await;
    assert_eq!(until_bound(&admin, "high").await["status"]["nominatedNodeName"], Value::Null);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_that_admission_refuses_is_reported_and_tried_again() {
    let (server, admin) = start(&[]).await;
    add_node(&admin, "n1").await;
    let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
    let bindings = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";
    let rule = json!({"apiGroups": [""], "apiVersions": ["*"], "operations": ["CREATE"], "resources": ["pods/binding"]});
    let validation =
        json!({"expression": "request.userInfo.username != 'system:kube-scheduler'", "message": "not now"});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
    create(&admin, policies, json!({"metadata": {"name": "halt"}, "spec": spec})).await;
    let spec = json!({"policyName": "halt", "validationActions": ["Deny"]});
    create(&admin, bindings, json!({"metadata": {"name": "halt"}, "spec": spec})).await;
    create(&admin, PODS, pod("p", "2", json!({}))).await;
    until_event(&admin, "p", "FailedScheduling", "not now").await;
    delete(&admin, &format!("{bindings}/halt")).await;
    until_bound(&admin, "p").await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_gets_a_directory_on_the_node_of_its_pod_and_the_node_deletes_it() {
    let (server, admin) = start(&[]).await;
    // This claim is older than the default class.
    let claim = create(&admin, CLAIMS, json!({"metadata": {"name": "data"}, "spec": claim_spec()})).await;
    let name = format!("pvc-{}", claim["metadata"]["uid"].as_str().unwrap());
    add_node(&admin, "n1").await;
    add_node(&admin, "n2").await;
    until_event(&admin, "data", "WaitForFirstConsumer", "waiting for first consumer").await;
    let volumes = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": claim_spec()}}},
    ]);
    let on_n2 = json!({"volumes": volumes, "nodeSelector": {"kubernetes.io/hostname": "n2"}});
    create(&admin, PODS, pod("p", "1", on_n2)).await;
    until_bound(&admin, "p").await;
    for claim in ["data", "p-scratch"] {
        let status = admin.get(&format!("{CLAIMS}/{claim}")).await.json()["status"].take();
        assert_eq!(
            (&status["phase"], &status["capacity"]["storage"]),
            (&json!("Bound"), &json!("1Gi")),
            "{claim}"
        );
    }
    let path = format!("/storage/{name}_default_data");
    assert_eq!(admin.get(&format!("{VOLUMES}/{name}")).await.json()["spec"]["local"]["path"], path);

    delete(&admin, &format!("{PODS}/p")).await;
    admin.until(&format!("{CLAIMS}/p-scratch"), |found| found["code"] == 404).await;
    create(&admin, PODS, pod("next", "1", json!({"volumes": [volumes[0]]}))).await;
    assert_eq!(until_bound(&admin, "next").await["spec"]["nodeName"], "n2");
    delete(&admin, &format!("{PODS}/next")).await;
    delete(&admin, &format!("{CLAIMS}/data")).await;
    let request = format!("{}{name}", local_path::DELETE_PREFIX);
    let answer = format!("{}{name}", local_path::DELETED_PREFIX);
    admin.until("/api/v1/nodes/n2", |node| node["metadata"]["annotations"][&request] == path).await;
    admin.until(&format!("{VOLUMES}/{name}"), |volume| volume["status"]["phase"] == "Released").await;
    let identity = server.node_identity("n2").await;
    let node = server.client(Some((&identity.certificate, &identity.key)), true).await;
    patch(&node, "/api/v1/nodes/n2", json!({"metadata": {"annotations": {&answer: local_path::DELETED}}}))
        .await;
    admin.until(&format!("{VOLUMES}/{name}"), |found| found["code"] == 404).await;
    let is_clean =
        |node: &Value| [&request, &answer].iter().all(|key| node["metadata"]["annotations"][key].is_null());
    admin.until("/api/v1/nodes/n2", is_clean).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_scheduler_and_local_storage_volumes_are_still_bound() {
    let (server, admin) = start(&["--disable-scheduler", "--disable-local-storage"]).await;
    add_node(&admin, "n1").await;
    let created = create(&admin, PODS, pod("p", "1", json!({}))).await;
    let spec = json!({"capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/srv"}});
    create(&admin, VOLUMES, json!({"metadata": {"name": "v"}, "spec": spec})).await;
    create(&admin, CLAIMS, json!({"metadata": {"name": "data"}, "spec": claim_spec()})).await;
    // That takes the same loop five writes, one after another, and the pod and the node came first.
    let claim = admin.until(&format!("{CLAIMS}/data"), |claim| claim["status"]["phase"] == "Bound").await;
    assert_eq!(
        (&claim["spec"]["volumeName"], &claim["status"]["capacity"]["storage"]),
        (&json!("v"), &json!("2Gi"))
    );
    assert_eq!(admin.get(&format!("{PODS}/p")).await.json(), created);
    assert_eq!(admin.get(CLASSES).await.json()["items"], json!([]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_csi_volume_is_attached_for_its_node_alone_and_keeps_its_attributes_class() {
    const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
    const ATTRIBUTES: &str = "/apis/storage.k8s.io/v1/volumeattributesclasses";
    let (server, admin) = start(&["--node-monitor-grace-period", "1h"]).await;
    let (own, other) = (server.node_identity("n1").await, server.node_identity("n2").await);
    add_node(&admin, "n1").await;
    let class = json!({"metadata": {"name": "gold"}, "driverName": "d.example", "parameters": {"a": "b"}});
    create(&admin, ATTRIBUTES, class).await;
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "volumeAttributesClassName": "gold",
        "csi": {"driver": "d.example", "volumeHandle": "h"},
    });
    create(&admin, VOLUMES, json!({"metadata": {"name": "v"}, "spec": spec})).await;
    delete(&admin, &format!("{ATTRIBUTES}/gold")).await;
    let mut spec = claim_spec();
    spec["storageClassName"] = json!("");
    spec["volumeAttributesClassName"] = json!("gold");
    let volumes = json!([{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]);
    create(&admin, PODS, pod("p", "0", json!({"volumes": volumes}))).await;

    let list = admin.until(ATTACHMENTS, |list| list["items"][0]["spec"]["nodeName"] == "n1").await;
    let name = list["items"][0]["metadata"]["name"].as_str().unwrap();
    for (identity, code) in [(own, StatusCode::OK), (other, StatusCode::FORBIDDEN)] {
        let node = server.client(Some((&identity.certificate, &identity.key)), true).await;
        assert_eq!(node.get(&format!("{ATTACHMENTS}?fieldSelector=metadata.name%3D{name}")).await.code, code);
        assert_eq!(node.get(ATTACHMENTS).await.code, StatusCode::FORBIDDEN);
    }
    patch(&admin, &format!("{ATTACHMENTS}/{name}/status"), json!({"status": {"attached": true}})).await;
    let is_attached =
        |node: &Value| node["status"]["volumesAttached"][0]["name"] == "kubernetes.io/csi/d.example^h";
    admin.until("/api/v1/nodes/n1", is_attached).await;

    let foreground = format!("{PODS}/p?gracePeriodSeconds=0&propagationPolicy=Foreground");
    assert!(admin.send(Method::DELETE, &foreground, None).await.code.is_success());
    for path in [PODS, CLAIMS, ATTACHMENTS] {
        admin.until(path, |list| list["items"] == json!([])).await;
    }
    assert!(!is_attached(&admin.get("/api/v1/nodes/n1").await.json()));
    assert_eq!(admin.get(&format!("{ATTRIBUTES}/gold")).await.code, StatusCode::OK);
    delete(&admin, &format!("{VOLUMES}/v")).await;
    admin.until(ATTRIBUTES, |list| list["items"] == json!([])).await;
    server.stop().await;
}
