//! The limits of a request's size and time.

use http::StatusCode;
use serde_json::json;

use crate::client::Running;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

#[tokio::test(flavor = "multi_thread")]
async fn large_releases_are_refused_unless_the_flag_allows_them() {
    let raised = ["--max-object-bytes", "5242880"];
    for (flags, codes) in [(&[][..], [422, 413, 413]), (&raised[..], [201, 201, 422])] {
        let server = Running::start_with_flags(flags).await;
        for (kib, code) in [1126, 3174, 3500].into_iter().zip(codes) {
            let release = json!({"metadata": {"generateName": "release-"}, "type": "helm.sh/release.v1",
                "data": {"release": "eHh4".repeat(kib * 1024 / 3)}});
            let answer = server.admin(true).await.post(SECRETS, &release).await;
            assert_eq!(answer.code.as_u16(), code, "{kib} KiB with {flags:?}: {}", answer.json()["message"]);
        }
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_ends_at_its_timeout_and_nobody_is_told_to_repeat_it() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    // A webhook that never answers holds the write up. Without the parameter the answer would be its 500.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hooks = json!({"metadata": {"name": "silent"}, "webhooks": [{
        "name": "silent.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "timeoutSeconds": 30, "clientConfig": {"url": format!("https://{}/", silent.local_addr().unwrap())},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["*"]}],
    }]});
    let made =
        admin.post("/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", &hooks).await;
    assert_eq!(made.code, StatusCode::CREATED, "{}", made.text());
    let late = admin.post(&format!("{SECRETS}?timeout=200ms"), &json!({"metadata": {"name": "late"}})).await;
    assert_eq!(late.code, StatusCode::GATEWAY_TIMEOUT, "{}", late.text());
    assert_eq!(late.json()["reason"], "Timeout");
    assert_eq!(late.headers.get("retry-after"), None);
    assert!(late.json()["details"]["retryAfterSeconds"].is_null());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_far_over_the_limit_gets_its_answer_and_keeps_the_connection() {
    let server = Running::start().await;
    let admin = server.admin(false).await;
    let answer = admin.post(SECRETS, &json!({"data": {"a": "eHh4".repeat(3 << 20)}})).await;
    assert_eq!(answer.code, StatusCode::PAYLOAD_TOO_LARGE);
    assert_eq!(admin.post(SECRETS, &json!({"metadata": {"name": "next"}})).await.code, StatusCode::CREATED);
    server.stop().await;
}
