//! Routes a request to its handler: public paths, the server's own documents, access reviews, and the API itself.

use std::sync::Arc;

use http::{Method, StatusCode};
use litek8s_cluster::protocol::SERVERS_PATH;
use litek8s_machinery::status::{Reason, Status};
use serde_json::{Value, json};

use super::Stack;
use crate::authentication::PeerCertificate;
use crate::request::{RequestBody, RequestContext, RequestInfo};
use crate::response::{Response, failure, json_answer, text};
use crate::servers;
use crate::{endpoints, join, resource_metrics, reviews, streams, version};

/// Whether a path is served without authentication: health, version, the CA, the list of servers, and joining, which
/// has its own proof of identity.
pub(super) fn is_public(info: &RequestInfo) -> bool {
    let health = ["/healthz", "/livez", "/readyz"].iter().any(|path| {
        info.path.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    });
    let listed = info.path == SERVERS_PATH && matches!(info.verb.as_str(), "get" | "head");
    health
        || listed
        || matches!(info.path.as_str(), "/version" | "/version/" | join::CA_PATH | join::NODE_PATH)
}

impl Stack {
    /// Answers a request for a public path.
    ///
    /// `peer` is the client certificate of the connection, if any.
    pub(super) async fn public(
        &self,
        info: &RequestInfo,
        peer: Option<&Arc<PeerCertificate>>,
        request: http::Request<RequestBody>,
    ) -> Response {
        let method = request.method().clone();
        let get = method == Method::GET || method == Method::HEAD;
        match info.path.as_str() {
            join::CA_PATH if get => match join::authorities(&self.api, peer, &info.query).await {
                Ok(pem) => text(StatusCode::OK, "application/x-pem-file", pem.into_bytes()),
                Err(status) => failure(&status),
            },
            SERVERS_PATH if get => json_answer(StatusCode::OK, &servers::document(&self.api)),
            join::NODE_PATH if method == Method::POST => join::node_certificate(&self.api, peer, request)
                .await
                .map_or_else(|status| failure(&status), |answer| json_answer(StatusCode::OK, &answer)),
            "/version" | "/version/" if get => json_answer(StatusCode::OK, &version::document()),
            path if get => self.health.answer(path, &info.query, &self.api),
            _ => failure(&Status::new(
                405,
                Reason::MethodNotAllowed,
                "the server does not allow this method on the requested resource",
            )),
        }
    }

    /// Answers an authorized request.
    pub(super) async fn route(
        &self,
        ctx: RequestContext,
        mut request: http::Request<RequestBody>,
    ) -> Response {
        if reviews::handles(&ctx.info) {
            return reviews::serve(&self.api, &ctx, request).await;
        }
        if let Some(backend) = self.api.aggregation.backend_of(&self.api, &ctx.info) {
            return backend.proxy(&self.api, &ctx, request).await.unwrap_or_else(|status| failure(&status));
        }
        if resource_metrics::handles(&self.api, &ctx.info) {
            let headers = std::mem::take(request.headers_mut());
            return resource_metrics::serve(&self.api, &ctx, &headers).await;
        }
        if streams::handles(&ctx.info) {
            return streams::serve(&self.api, ctx, request).await;
        }
        let path = ctx.info.path.as_str();
        let api = ctx.info.is_resource_request
            || ["/api", "/apis", "/openapi/v2", "/openapi/v3"].iter().any(|prefix| {
                path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            });
        if api {
            let browser = streams::Messages::asked_for(&ctx, &mut request);
            let answer = endpoints::serve(self.api.clone(), ctx, request).await;
            return match browser {
                Some(browser) => browser.tell(&self.api, answer),
                None => answer,
            };
        }
        if servers::handles(&ctx.info.path) {
            return servers::serve(&self.api, &ctx, request).await;
        }
        if !matches!(ctx.info.verb.as_str(), "get" | "head") {
            return failure(&Status::unknown_resource());
        }
        match path {
            "/" => json_answer(StatusCode::OK, &paths()),
            "/.well-known/openid-configuration" => json_answer(StatusCode::OK, &self.api.issuer.discovery()),
            "/openid/v1/jwks" => text(
                StatusCode::OK,
                "application/jwk-set+json",
                self.api.issuer.jwks().to_string().into_bytes(),
            ),
            "/metrics" => match self.api.metrics.registry.encode() {
                Ok(body) => text(StatusCode::OK, litek8s_daemon::metrics::CONTENT_TYPE, body.into_bytes()),
                Err(error) => failure(&Status::internal(error)),
            },
            "/metrics/slis" => {
                let body = self.health.indicators(&self.api).into_bytes();
                text(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", body)
            }
            _ => failure(&Status::unknown_resource()),
        }
    }
}

/// The document at `/`.
fn paths() -> Value {
    json!({"paths": [
        "/.well-known/openid-configuration", "/api", "/api/v1", "/apis", "/healthz", "/livez", "/metrics",
        "/metrics/slis", "/openapi/v2", "/openapi/v3", "/openid/v1/jwks", "/readyz", "/version",
    ]})
}
