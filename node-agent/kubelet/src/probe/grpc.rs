//! `grpc`: one call of `grpc.health.v1.Health/Check`.

use std::error::Error;

use http::uri::PathAndQuery;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::GRPCAction;
use tonic::client::Grpc;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use super::Endpoint;
use super::http::beside;

/// The most bytes of an answer.
const ANSWER_BYTES: usize = 1024;
/// `HealthCheckResponse.ServingStatus`, by number.
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(uint32, tag = "1")]
    status: u32,
}

pub(super) async fn check(endpoint: &Endpoint, action: &GRPCAction) -> Result<(), String> {
    let answer = call(endpoint, action).await.map_err(|error| format!("health rpc probe failed: {error}"))?;
    match STATUSES.get(answer.status as usize).copied().unwrap_or(STATUSES[0]) {
        "SERVING" => Ok(()),
        other => Err(format!("service unhealthy (responded with {other:?})")),
    }
}

async fn call(endpoint: &Endpoint, action: &GRPCAction) -> anyhow::Result<HealthCheckResponse> {
    let tls = action.mode.as_deref() == Some("TLS");
    let origin = format!("{}://{endpoint}", if tls { "https" } else { "http" }).parse()?;
    let io = TokioIo::new(endpoint.open(tls, true).await?);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
    let send =
        tower::service_fn(move |request: http::Request<tonic::body::Body>| sender.send_request(request));
    let mut client = Grpc::with_origin(send, origin).max_decoding_message_size(ANSWER_BYTES);
    let request = Request::new(HealthCheckRequest { service: action.service.clone().unwrap_or_default() });
    let method = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::new();
    match beside(connection, client.unary(request, method, codec)).await {
        Ok(response) => Ok(response.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => {
            anyhow::bail!("the server does not implement grpc.health.v1.Health")
        }
        Err(status) => match status.source() {
            Some(cause) => anyhow::bail!("{cause}"),
            // The server's own message may be long or confidential, and would become part of an Event.
            None => anyhow::bail!("rpc error: code = {:?}", status.code()),
        },
    }
}
