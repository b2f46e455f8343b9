//! Immutable fields and fields that depend on each other: what kube-apiserver refuses, and what it still accepts.

use litek8s_store::{Command, GroupResource, ObjectKey};
use serde_json::{Value, json};

use super::Server;

const MERGE: &str = "application/merge-patch+json";

#[tokio::test]
async fn writes_get_the_recorded_answers() {
    let server = Server::start().await;
    let mut lines = include_str!("refusals.txt").lines().filter(|line| !line.starts_with('#')).peekable();
    let (mut last, mut wrong) = (String::new(), Vec::new());
    while let Some(line) = lines.next() {
        let answer = match line.split_once(' ').unwrap() {
            ("POST", rest) => {
                let (path, body) = rest.split_once(' ').unwrap();
                let body: Value = serde_json::from_str(body).unwrap();
                last = format!("{path}/{}?dryRun=All", body["metadata"]["name"].as_str().unwrap());
                server.post(path, body).await
            }
            (_, patch) => server.patch(&last, MERGE, patch).await,
        };
        while let Some(field) = lines.next_if(|line| line.starts_with("  /")) {
            let (pointer, value) = field.trim().split_once(' ').unwrap();
            let found = answer.body.pointer(pointer).unwrap_or(&Value::Null);
            if *found != value.parse::<Value>().unwrap() {
                wrong.push(format!("{line}\n  {pointer} {found}"));
            }
        }
        let wanted: Vec<&str> =
            std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' '))).map(str::trim).collect();
        let causes = answer.body["details"]["causes"].as_array().cloned().unwrap_or_default();
        let agree = causes.iter().zip(&wanted).all(|(cause, wanted)| {
            let found =
                format!("{}: {}", cause["field"].as_str().unwrap(), cause["message"].as_str().unwrap());
            match wanted.split_once('*') {
                Some((start, end)) => found.starts_with(start) && found.ends_with(end),
                None => found == *wanted,
            }
        });
        if !agree || causes.len() != wanted.len() || (answer.code < 300) != wanted.is_empty() {
            wrong.push(format!("{line}\n  {} {}", answer.code, answer.body["message"]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn what_was_stored_before_a_rule_existed_gets_its_status_and_loses_its_finalizers() {
    let server = Server::start().await;
    let key = ObjectKey::new(GroupResource::new("policy", "poddisruptionbudgets"), "default", "old");
    let mut metadata = crate::object_meta::fresh(&key, server.api.clock.now());
    metadata["finalizers"] = json!(["example.com/hold"]);
    let object = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata,
        "spec": {"minAvailable": 1, "maxUnavailable": 1}});
    let create = Command::Create { key, object: object.to_string().into(), claims: Vec::new() };
    server.api.replica.propose(create, None).await.unwrap();
    for (subresource, patch, code) in [
        ("/status", json!({"status": {"expectedPods": 1}}), 200),
        ("", json!({"metadata": {"finalizers": null}}), 200),
        ("", json!({"metadata": {"labels": {"a": "-"}}}), 422),
        ("", json!({"spec": {"minAvailable": 2}}), 422),
    ] {
        let path = format!("/apis/policy/v1/namespaces/default/poddisruptionbudgets/old{subresource}");
        let answer = server.patch(&path, MERGE, patch).await;
        assert_eq!(answer.code, code, "{}", answer.text);
    }
}

#[tokio::test]
async fn a_default_that_a_stored_pod_lacks_is_no_change_of_it() {
    let server = Server::start().await;
    let key = ObjectKey::new(GroupResource::new("", "pods"), "default", "old");
    let metadata = crate::object_meta::fresh(&key, server.api.clock.now());
    let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let create = Command::Create { key, object: object.to_string().into(), claims: Vec::new() };
    server.api.replica.propose(create, None).await.unwrap();
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    let answer = server.patch("/api/v1/namespaces/default/pods/old", MERGE, label).await;
    assert_eq!(answer.code, 200, "{}", answer.text);
}
