//! A patch that names no `spec` skips the checks of it. No client can tell.

use serde_json::{Value, json};

use super::{Answer, Server};

const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";

/// Without the managers' times, and without messages, which quote the patch.
fn comparable(Answer { code, mut body, warnings, .. }: Answer) -> (u16, Value, Vec<String>) {
    if code != 200 {
        return (code, body["reason"].take(), warnings);
    }
    let entries = body["metadata"]["managedFields"].as_array_mut().unwrap();
    entries.iter_mut().for_each(|entry| entry["time"] = Value::Null);
    entries.sort_by_key(Value::to_string);
    (code, body, warnings)
}

#[tokio::test]
async fn a_patch_has_the_same_result_with_an_empty_spec() {
    let server = Server::start().await;
    let pod = json!({"containers": [{"name": "c", "image": "i", "resources": {"limits": {"cpu": "0.5"}}}]});
    let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": pod});
    let mut accepted = 0;
    for (plural, spec, status) in [
        ("pods", pod, json!({"podIP": "10.42.0.2", "startTime": "2026-01-01T01:00:00+01:00", "reason": ""})),
        // The defaults of its labels, and those of the Service's status, follow from the spec.
        ("replicationcontrollers", json!({"template": template}), json!({"replicas": 1})),
        (
            "services",
            json!({"type": "LoadBalancer", "ports": [{"port": 80}]}),
            json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}),
        ),
    ] {
        let collection = format!("/api/v1/namespaces/default/{plural}");
        let made = server.post(&collection, json!({"metadata": {"name": "x"}, "spec": spec})).await;
        assert_eq!(made.code, 201, "{}", made.text);
        for patch in [
            json!({"status": status}),
            json!({"status": null}),
            json!({"status": {"unknown": 1}}),
            json!({"status": {"conditions": "mistyped"}}),
            json!({"metadata": {"labels": null}}),
            json!({"metadata": {"annotations": {"a": "b"}, "finalizers": []}}),
        ] {
            let mut with_spec = patch.clone();
            with_spec["spec"] = json!({});
            for (media, subresource) in
                [(MERGE, ""), (MERGE, "/status"), (STRATEGIC, ""), (STRATEGIC, "/status")]
            {
                let path = format!("{collection}/x{subresource}?dryRun=All");
                let result = comparable(server.patch(&path, media, &patch).await);
                assert_eq!(
                    result,
                    comparable(server.patch(&path, media, &with_spec).await),
                    "{path} {patch}"
                );
                accepted += usize::from(result.0 == 200);
            }
        }
    }
    assert_eq!(accepted, 3 * 5 * 4, "only the mistyped patch is refused");
}
