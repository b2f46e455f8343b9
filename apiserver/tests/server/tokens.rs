//! ServiceAccount tokens as somebody sees them who has only the published keys.

use http::StatusCode;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde_json::{Value, json};

use crate::client::Running;

const ACCOUNT: &str = "/api/v1/namespaces/default/serviceaccounts/default";

#[tokio::test(flavor = "multi_thread")]
async fn the_published_keys_verify_tokens_and_only_those_of_pods_are_extended() {
    let server = Running::start().await;
    let admin = server.admin(true).await;
    admin.until(ACCOUNT, |found| found["kind"] == "ServiceAccount").await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(admin.post("/api/v1/namespaces/default/pods", &pod).await.code, StatusCode::CREATED);
    let issue = async |spec: &Value| {
        let answer = admin.post(&format!("{ACCOUNT}/token"), &json!({"spec": spec})).await.json();
        let text = |field: &str| answer["status"][field].as_str().unwrap().to_owned();
        (text("token"), text("expirationTimestamp").parse::<jiff::Timestamp>().unwrap().as_second())
    };
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "name": "p"});
    let projected = json!({"expirationSeconds": 3607, "boundObjectRef": pod});

    let account = server.anonymous().await.with_token(&issue(&projected).await.0);
    let discovery = account.get("/.well-known/openid-configuration").await.json();
    let issuer = discovery["issuer"].as_str().unwrap();
    let keys = account.get(discovery["jwks_uri"].as_str().unwrap().strip_prefix(issuer).unwrap()).await;
    assert_eq!(keys.headers["content-type"], "application/jwk-set+json");
    let keys: JwkSet = serde_json::from_value(keys.json()).unwrap();
    let mut validation = Validation::new(Algorithm::ES256);
    validation.set_issuer(&[issuer]);
    validation.set_audience(&[issuer]);

    for (spec, extended) in [
        (projected, true),
        (json!({"expirationSeconds": 3600, "boundObjectRef": pod}), false),
        (json!({"expirationSeconds": 3607, "boundObjectRef": pod, "audiences": [issuer, "other"]}), false),
        (json!({"expirationSeconds": 3607}), false),
    ] {
        let (token, ends) = issue(&spec).await;
        let id = jsonwebtoken::decode_header(&token).unwrap().kid.unwrap();
        let key = DecodingKey::from_jwk(keys.find(&id).unwrap()).unwrap();
        let claims = jsonwebtoken::decode::<Value>(&token, &key, &validation).unwrap().claims;
        let issued = claims["iat"].as_i64().unwrap();
        assert_eq!(spec["expirationSeconds"], ends - issued);
        assert_eq!(claims["exp"], if extended { issued + 31_536_000 } else { ends }, "{spec}");
        assert_eq!(claims["kubernetes.io"]["warnafter"].as_i64(), extended.then_some(ends), "{spec}");
    }
    server.stop().await;
}
