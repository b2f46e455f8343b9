//! Which handler answers which request. A new group of paths is one entry here.

use std::future::ready;
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{Method, StatusCode};
use litek8s_cluster::protocol::WITNESS_RENEWAL_PATH;
use litek8s_machinery::status::Status;
use serde_json::{Value, json};

use crate::api::Api;
use crate::api::route::{Anonymous, PublicRoute, Request, Route, Routes};
use crate::request::{RequestContext, RequestInfo, kubelet_operation};
use crate::response::{Response, failure, json_answer, method_not_allowed, text};
use crate::{
    aggregation, endpoints, heartbeats, join, monitoring, resource_metrics, reviews, revocation, servers,
    streams, version,
};

/// The routes of a server.
pub(crate) const ROUTES: Routes = Routes { public: PUBLIC, authorized: AUTHORIZED };

/// The version, the CA, the list of servers, and joining, which has its own proof of identity.
const PUBLIC: &[PublicRoute] = &[
    PublicRoute {
        handles: |info| version::is_path(&info.path),
        serve: |cx, _| Box::pin(ready(document(cx.info, &version::document()))),
    },
    PublicRoute {
        handles: |info| info.path == servers::SERVERS_PATH && info.is_get_or_head(),
        serve: |cx, _| {
            Box::pin(ready(document(cx.info, &servers::document(cx.api, cx.peer.map(|peer| &**peer)))))
        },
    },
    PublicRoute { handles: |info| info.path == join::CA_PATH, serve: |cx, _| Box::pin(authorities(cx)) },
    PublicRoute {
        handles: |info| info.path == join::NODE_PATH,
        serve: |cx, request| Box::pin(node_certificate(cx, request)),
    },
    PublicRoute {
        handles: |info| info.path == WITNESS_RENEWAL_PATH,
        serve: |cx, request| Box::pin(witness_certificate(cx, request)),
    },
    PublicRoute {
        handles: |info| gets(info, join::RANGES_PATH),
        serve: |cx, mut request| Box::pin(ranges(cx, std::mem::take(request.headers_mut()))),
    },
];

const AUTHORIZED: &[Route] = &[
    Route {
        handles: |_, info| reviews::handles(info),
        serve: |api, ctx, request| Box::pin(async move { reviews::serve(api, &ctx, request).await }),
    },
    // Before the groups that this server has itself, because an APIService takes precedence.
    Route {
        handles: aggregation::handles,
        serve: |api, ctx, request| Box::pin(aggregation::serve(api, ctx, request)),
    },
    Route {
        handles: resource_metrics::handles,
        serve: |api, ctx, mut request| {
            let headers = std::mem::take(request.headers_mut());
            Box::pin(async move { resource_metrics::serve(api, &ctx, &headers).await })
        },
    },
    // Before the streams, among whose paths it has one.
    Route {
        handles: |_, info| monitoring::handles(info),
        serve: |api, ctx, request| Box::pin(monitoring::serve(api, ctx, request)),
    },
    Route {
        handles: |_, info| streams::handles(info),
        serve: |api, ctx, request| Box::pin(streams::serve(api, ctx, request)),
    },
    Route {
        handles: |_, info| {
            info.is_resource_request || info.is_under(&["/api", "/apis", "/openapi/v2", "/openapi/v3"])
        },
        serve: |api, ctx, request| Box::pin(resources(api, ctx, request)),
    },
    // Before the servers, among whose paths it has one.
    Route {
        handles: |_, info| info.path == revocation::PATH,
        serve: |api, _, request| Box::pin(revocation::serve(api, request)),
    },
    Route {
        handles: |_, info| servers::handles(&info.path),
        serve: |api, ctx, request| Box::pin(async move { servers::serve(api, &ctx, request).await }),
    },
    // Before the other operations of kubelets.
    Route {
        handles: |_, info| info.is_heartbeat(),
        serve: |api, ctx, request| Box::pin(heartbeats::serve(api, ctx, request)),
    },
    Route {
        handles: |_, info| kubelet_operation(&info.path).is_some(),
        serve: |api, ctx, request| Box::pin(join::kubelets::serve(api, ctx, request)),
    },
    Route {
        handles: |_, info| gets(info, "/"),
        serve: |_, _, _| Box::pin(ready(json_answer(StatusCode::OK, &paths()))),
    },
    Route {
        handles: |_, info| version::is_path(&info.path),
        serve: |_, ctx, _| Box::pin(ready(document(&ctx.info, &version::document()))),
    },
    Route {
        handles: |_, info| gets(info, "/.well-known/openid-configuration"),
        serve: |api, _, _| Box::pin(ready(json_answer(StatusCode::OK, &api.issuer.discovery()))),
    },
    Route { handles: |_, info| gets(info, "/openid/v1/jwks"), serve: |api, _, _| Box::pin(ready(jwks(api))) },
    Route { handles: |_, info| gets(info, "/metrics"), serve: |api, _, _| Box::pin(ready(metrics(api))) },
];

fn gets(info: &RequestInfo, path: &str) -> bool {
    info.is_get_or_head() && info.path == path
}

fn document(info: &RequestInfo, document: &Value) -> Response {
    if info.is_get_or_head() { json_answer(StatusCode::OK, document) } else { method_not_allowed() }
}

async fn authorities(cx: Anonymous<'_>) -> Response {
    if !cx.info.is_get_or_head() {
        return method_not_allowed();
    }
    match join::authorities(cx.api, cx.peer, &cx.info.query).await {
        Ok(pem) => text(StatusCode::OK, "application/x-pem-file", pem.into_bytes()),
        Err(status) => refusal(cx, &status),
    }
}

async fn ranges(cx: Anonymous<'_>, headers: http::HeaderMap) -> Response {
    match join::ranges(cx.api, cx.account, &headers).await {
        Ok(answer) => json_answer(StatusCode::OK, &answer),
        Err(status) if headers.contains_key(AUTHORIZATION) => refusal(cx, &status),
        Err(status) => failure(&status),
    }
}

async fn node_certificate(cx: Anonymous<'_>, request: Request) -> Response {
    if cx.info.is_get_or_head() {
        return failure(&Status::unknown_resource());
    }
    if request.method() != Method::POST {
        return method_not_allowed();
    }
    let signed = join::node_certificate(cx.api, cx.peer, cx.account, request).await;
    signed.map_or_else(|status| refusal(cx, &status), |answer| json_answer(StatusCode::OK, &answer))
}

async fn witness_certificate(cx: Anonymous<'_>, request: Request) -> Response {
    if request.method() != Method::POST {
        return method_not_allowed();
    }
    let signed = servers::renew_witness(cx.api, request).await;
    signed.map_or_else(|status| refusal(cx, &status), |answer| json_answer(StatusCode::OK, &answer))
}

/// The failure of a handler that checks credentials by itself.
fn refusal(cx: Anonymous<'_>, status: &Status) -> Response {
    if let Some(account) = cx.account {
        account.report_failure(status);
    }
    failure(status)
}

/// Resources, discovery and OpenAPI. A browser gets a watch over WebSocket.
async fn resources(api: &Arc<Api>, ctx: RequestContext, mut request: Request) -> Response {
    let browser = streams::Messages::asked_for(&ctx, &mut request);
    let answer = endpoints::serve(api.clone(), ctx, request).await;
    match browser {
        Some(browser) => browser.tell(api, answer),
        None => answer,
    }
}

fn jwks(api: &Api) -> Response {
    text(StatusCode::OK, "application/jwk-set+json", api.issuer.trusted_jwks().into_bytes())
}

fn metrics(api: &Api) -> Response {
    match api.metrics.registry.encode() {
        Ok(body) => text(StatusCode::OK, litek8s_daemon::metrics::CONTENT_TYPE, body.into_bytes()),
        Err(error) => failure(&Status::internal(error)),
    }
}

/// The document at `/`.
fn paths() -> Value {
    json!({"paths": [
        "/.well-known/openid-configuration", "/api", "/api/v1", "/apis", "/healthz", "/livez", "/metrics",
        "/metrics/slis", "/openapi/v2", "/openapi/v3", "/openid/v1/jwks", "/readyz", "/version",
    ]})
}
