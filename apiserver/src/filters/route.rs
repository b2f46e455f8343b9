//! Passes a request on to its handler: to the health checks, or by the server's table of routes.

use http::StatusCode;
use litek8s_daemon::servers::READY_PATH;
use litek8s_machinery::status::Status;

use super::Stack;
use crate::api::route::{Anonymous, PublicRoute, Request};
use crate::request::{RequestContext, RequestInfo};
use crate::response::{Response, failure, method_not_allowed, text};

pub(super) fn is_health_check(info: &RequestInfo) -> bool {
    info.is_under(&["/healthz", "/livez", "/readyz"])
}

impl Stack {
    /// Whether a request is served without authentication by default.
    pub(super) fn is_public(&self, info: &RequestInfo) -> bool {
        is_health_check(info) || info.path == READY_PATH || self.public_route(info).is_some()
    }

    fn public_route(&self, info: &RequestInfo) -> Option<&'static PublicRoute> {
        self.api.routes.public.iter().find(|route| (route.handles)(info))
    }

    /// Answers such a request.
    pub(super) async fn public(&self, cx: Anonymous<'_>, request: Request) -> Response {
        match self.public_route(cx.info) {
            Some(route) => (route.serve)(cx, request).await,
            None if !cx.info.is_get_or_head() => method_not_allowed(),
            None if cx.info.path == READY_PATH => self.health.answer_ready(cx.api),
            None => self.health.answer(&cx.info.path, &cx.info.query, cx.api),
        }
    }

    /// Answers an authorized request.
    pub(super) async fn route(&self, ctx: RequestContext, request: Request) -> Response {
        let api = &self.api;
        match api.routes.authorized.iter().find(|route| (route.handles)(api, &ctx.info)) {
            Some(route) => (route.serve)(api, ctx, request).await,
            None if ctx.info.is_get_or_head() && ctx.info.path == "/metrics/slis" => {
                let body = self.health.indicators(api).into_bytes();
                text(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", body)
            }
            None => failure(&Status::unknown_resource()),
        }
    }
}
