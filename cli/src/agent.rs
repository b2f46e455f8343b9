//! Requests to a node's agent, through `nodes/NAME/proxy`.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use http::{Method, Request, StatusCode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::Client;
use kube::client::Body;
use litek8s_daemon::message::readable;
use litek8s_protocol::local_path::transfer::{STAT_PATH, Stat};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// For an answer that needs no disk.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The error of a node that cannot do something yet.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Busy(String);

/// The error of a node that does not know a request: it has a kubelet, or its agent runs no pods.
#[derive(Debug, thiserror::Error)]
#[error("the node has no litek8s agent that runs pods")]
pub(crate) struct Unsupported;

/// What a node has at a path.
pub(crate) async fn stat(client: &Client, node: &str, path: &str, measure: bool) -> Result<Stat> {
    let query = [("path", path), ("measure", if measure { "true" } else { "false" })];
    let body = post(client, node, STAT_PATH, &query, Body::empty()).await;
    let body = body.with_context(|| format!("failed to examine {path} on {node}"))?;
    Ok(serde_json::from_slice(&body.collect_bytes().await?)?)
}

pub(crate) async fn get<T: DeserializeOwned>(client: &Client, node: &str, path: &str) -> Result<T> {
    // The server takes 20 s to notice that a connection is dead.
    let probe =
        tokio::time::timeout(PROBE_TIMEOUT, send(client, Method::GET, node, "healthz", Body::empty()));
    drop(probe.await.map_err(|_| anyhow!("no answer within {} s", PROBE_TIMEOUT.as_secs()))?);
    let body = send(client, Method::GET, node, path, Body::empty()).await?;
    Ok(serde_json::from_slice(&body.collect_bytes().await?)?)
}

/// Posts JSON to a path that begins with `/`, and returns the answer's.
pub(crate) async fn call<T: DeserializeOwned>(
    client: &Client,
    node: &str,
    path: &str,
    request: &(impl Serialize + Sync),
) -> Result<T> {
    let body =
        post(client, node, path.trim_start_matches('/'), &[], serde_json::to_vec(request)?.into()).await?;
    Ok(serde_json::from_slice(&body.collect_bytes().await?)?)
}

pub(crate) async fn post(
    client: &Client,
    node: &str,
    path: &str,
    query: &[(&str, &str)],
    body: Body,
) -> Result<Body> {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    send(client, Method::POST, node, &format!("{path}?{query}"), body).await
}

async fn send(client: &Client, method: Method, node: &str, path: &str, body: Body) -> Result<Body> {
    let request =
        Request::builder().method(method).uri(format!("/api/v1/nodes/{node}/proxy/{path}")).body(body)?;
    let response = client.send(request).await.map_err(|error| anyhow!("{}", readable(&error.to_string())))?;
    let code = response.status();
    if code.is_success() {
        return Ok(response.into_body());
    }
    let body = response.into_body().collect_bytes().await?;
    let of_server = serde_json::from_slice::<Status>(&body).ok().and_then(|status| status.message);
    let text = readable(&String::from_utf8_lossy(&body)).into_owned();
    Err(match (of_server, code) {
        (Some(message), _) => anyhow!("{}", readable(&message)),
        (None, StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED) => Unsupported.into(),
        (None, StatusCode::CONFLICT) => Busy(text).into(),
        (None, _) => anyhow!(text),
    })
}
