//! Reaches the agent of a node, by its connection to this server or through the server that it is connected to.

use std::sync::Arc;

use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use litek8s_daemon::streams;
use litek8s_daemon::streams::credit::{self, Credit};
use litek8s_machinery::status::{Reason, Status};

use super::relay;
use crate::api::Api;
use crate::audit::UntilEnd;
use crate::egress::agents::{NodeStream, keep};
use crate::egress::upgrade;
use crate::request::RequestBody;
use crate::response::{Body, Failure, Response};

/// The longest error message that is read from an agent, in bytes.
const MAX_REFUSAL: usize = 16 * 1024;

/// Accepts the connection of a node's agent. After the upgrade this server is the HTTP/2 client on it.
pub(super) fn connect(
    api: &Arc<Api>,
    node: &str,
    mut request: http::Request<RequestBody>,
) -> Result<Response, Failure> {
    if !upgrade::asks_for(request.headers(), streams::PROTOCOL) {
        let message = format!("this path is for agents, which upgrade it to {}", streams::PROTOCOL);
        return Err(Status::bad_request(message));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let (api, node) = (api.clone(), node.to_owned());
    let until = UntilEnd::default();
    let mut response = upgrade::switching(streams::PROTOCOL);
    let credit = Credit::negotiate(request.headers());
    if credit.is_used() {
        response.headers_mut().insert(credit::HEADER, http::HeaderValue::from_static("1"));
    }
    response.extensions_mut().insert(until.clone());
    api.streams.tasks.spawn({
        let api = api.clone();
        async move {
            let _until = until;
            tokio::select! {
                () = api.shutdown.cancelled() => {}
                () = keep(&api.streams.nodes, &node, upgrade, credit) => {}
            }
        }
    });
    Ok(response)
}

/// Just after this server's start, waits for the agent of a node that no other server has.
async fn await_agent(api: &Api, node: &str) {
    if api.streams.nodes.is_expected(node) && Box::pin(relay::check(api, node)).await.is_err() {
        api.streams.nodes.await_expected(node).await;
    }
}

/// Checks that the node is connected to any server.
///
/// # Errors
/// 503 if it is not.
pub(super) async fn check(api: &Api, node: &str) -> Result<(), Failure> {
    await_agent(api, node).await;
    if api.streams.nodes.has(node) { Ok(()) } else { relay::check(api, node).await }
}

/// Sends a request to a node's agent, through another server if necessary, and returns the response body.
///
/// # Errors
/// 503 if the node is not connected or has too many open streams; the agent's error if its status is not 200.
pub(super) async fn send(api: &Api, node: &str, request: http::Request<Body>) -> Result<NodeStream, Failure> {
    let answer = ask(api, node, request).await?;
    if answer.status() == StatusCode::OK {
        return Ok(answer.into_body());
    }
    Err(refusal(answer.map(|stream| stream.incoming)).await)
}

/// Sends a request to a node's agent, through another server if necessary, and returns its response of any status.
///
/// # Errors
/// 503 if the node is not connected or has too many open streams.
pub(super) async fn ask(
    api: &Api,
    node: &str,
    request: http::Request<Body>,
) -> Result<http::Response<NodeStream>, Failure> {
    await_agent(api, node).await;
    if api.streams.nodes.has(node) {
        return api.streams.nodes.ask(node, request).await;
    }
    relay::ask(api, node, request).await
}

/// Converts an agent's error response to a Status with the agent's message.
pub(super) async fn refusal<B>(response: http::Response<B>) -> Failure
where
    B: hyper::body::Body<Error = hyper::Error>,
{
    let code = response.status();
    let text = match Limited::new(response.into_body(), MAX_REFUSAL).collect().await {
        Ok(body) => String::from_utf8_lossy(&body.to_bytes()).trim().to_owned(),
        Err(_) => String::new(),
    };
    let text = if text.is_empty() { format!("the node's agent answered {code}") } else { text };
    let reason = match code.as_u16() {
        400 => Reason::BadRequest,
        404 => Reason::NotFound,
        409 => Reason::Conflict,
        503 => Reason::ServiceUnavailable,
        500.. => Reason::InternalError,
        _ => Reason::Unknown,
    };
    Status::new(code.as_u16(), reason, text)
}
