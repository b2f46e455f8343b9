//! `grpc`: one call of `grpc.health.v1.Health/Check` over HTTP/2. Its two messages have one field each.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::GRPCAction;

use super::Endpoint;
use super::http::beside;

/// The most bytes of an answer.
const ANSWER_BYTES: usize = 1024;
/// The flag and the length before each message.
const PREFIX_BYTES: usize = 5;
/// `HealthCheckResponse.ServingStatus`, by number.
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
/// The tags of field 1 as a string and as a varint.
const STRING_1: u8 = 0x0a;
const VARINT_1: u8 = 0x08;

pub(super) async fn check(endpoint: &Endpoint, action: &GRPCAction) -> Result<(), String> {
    let answer = call(endpoint, action).await.map_err(|error| format!("health rpc probe failed: {error}"))?;
    let status = match answer.get(PREFIX_BYTES..) {
        Some([VARINT_1, status, ..]) => STATUSES.get(usize::from(*status)).copied(),
        _ => None,
    };
    match status.unwrap_or(STATUSES[0]) {
        "SERVING" => Ok(()),
        other => Err(format!("service unhealthy (responded with {other:?})")),
    }
}

async fn call(endpoint: &Endpoint, action: &GRPCAction) -> anyhow::Result<Bytes> {
    let (service, tls) =
        (action.service.as_deref().unwrap_or_default(), action.mode.as_deref() == Some("TLS"));
    let scheme = if tls { "https" } else { "http" };
    let request = Request::post(format!("{scheme}://{endpoint}/grpc.health.v1.Health/Check"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(Full::new(Bytes::from(encode(service)?)))?;
    let io = TokioIo::new(endpoint.open(tls, true).await?);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
    let exchange = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES).collect().await.map_err(anyhow::Error::from_boxed)?;
        // An error without a message has its status in the headers.
        let result: &HeaderMap = body.trailers().unwrap_or(&head.headers);
        match result.get("grpc-status").and_then(|status| status.to_str().ok()) {
            Some("0") => Ok(body.to_bytes()),
            Some("12") => anyhow::bail!("the server does not implement grpc.health.v1.Health"),
            Some(code) => anyhow::bail!("gRPC status {code}"),
            None => anyhow::bail!("the answer is not gRPC (HTTP status {})", head.status.as_u16()),
        }
    };
    beside(connection, exchange).await
}

/// A `HealthCheckRequest` with its prefix.
fn encode(service: &str) -> anyhow::Result<Vec<u8>> {
    let mut message = vec![STRING_1];
    let mut length = service.len();
    while length >= 0x80 {
        message.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    message.push(length.to_le_bytes()[0]);
    message.extend(service.as_bytes());
    Ok([&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat())
}
