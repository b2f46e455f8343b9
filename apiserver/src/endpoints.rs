//! The handlers for all paths under `/api`, `/apis` and `/openapi`. One verb is one module and serves every resource;
//! what differs between resources is data in the registry. Requests arrive here authenticated and authorized.

mod answer;
mod continuation;
mod create;
mod delete;
mod delete_collection;
mod delete_options;
mod discovery;
mod eviction;
mod generation;
mod get;
pub(crate) mod input;
pub(crate) mod internal;
mod list;
mod options;
mod patch;
mod pod_subresources;
mod ratchet;
mod scale;
mod status_metadata;
mod stored_errors;
mod update;
mod watch;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use litek8s_machinery::gvk::{GroupKind, GroupResource};
pub(crate) use litek8s_machinery::object::metadata;
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::View;

use crate::api::Api;
use crate::api::registry::Served;
use crate::extensions;
use crate::request::{RequestContext, RequestInfo};
use crate::response::{self, BoxError, Failure, Offer, Output, Response};
use crate::selection::Selection;
use crate::storage::newest;

pub use crate::request::MAX_BODY;
pub(crate) use options::WriteOptions;
pub(crate) use write::Writing;

/// Answers a request for a resource, a discovery document or an OpenAPI document.
///
/// Errors become `Status` responses. No client input makes this function panic.
pub async fn serve<B>(api: Arc<Api>, ctx: RequestContext, request: http::Request<B>) -> Response
where
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let (parts, body) = request.into_parts();
    if !ctx.info.is_resource_request {
        return Box::pin(discovery::serve(api, ctx, parts)).await;
    }
    let watching = ctx.info.verb == "watch";
    let served = api.registry.get(&ctx.info.api_group, &ctx.info.api_version, &ctx.info.resource);
    let protobuf = served.is_some_and(|served| !served.resource.custom);
    let offer = Offer { streaming: watching, convertible: true, protobuf };
    let output = Output::negotiate(&parts.headers, &ctx.info.query, offer);
    let shown = output.as_ref().map_or(Output::JSON, |o| *o);
    match dispatch(&api, &ctx, &parts.headers, output, body).await {
        Ok(response) => response,
        Err(status) => response::status(&status, shown),
    }
}

/// One request with everything that the verbs need.
pub(crate) struct Call<'a> {
    pub(crate) api: &'a Arc<Api>,
    /// The user, and the parsed path and query.
    pub(crate) ctx: &'a RequestContext,
    /// The request headers.
    pub(crate) headers: &'a HeaderMap,
    /// The requested resource in the requested version.
    pub(crate) served: Arc<Served>,
    /// The negotiated form and encoding of the response.
    pub(crate) output: Output,
    /// Whether the request has passed a read barrier already.
    pub(crate) caught_up: bool,
}

impl Call<'_> {
    /// The state on which an attempt at a write is based; the first is number 0. A later one needs no read barrier: this
    /// server has applied the write that made the last one fail.
    async fn view_for(&self, attempt: usize) -> Result<View, Failure> {
        if self.caught_up || attempt > 0 {
            return Ok(self.api.replica.view());
        }
        newest(&self.api.replica).await
    }

    /// The namespace in the path; empty for cluster-scoped resources.
    pub(crate) fn namespace(&self) -> &str {
        if self.served.resource.namespaced { &self.ctx.info.namespace } else { "" }
    }

    /// The object's name in the path.
    pub(crate) fn name(&self) -> &str {
        &self.ctx.info.name
    }

    /// The selectors of the request.
    fn selection(&self) -> Result<Selection, Failure> {
        Selection::parse(&self.served, &self.ctx.info)
    }

    /// The resource, for error messages.
    pub(crate) fn group_resource(&self) -> GroupResource {
        self.served.resource.group_resource()
    }

    /// The kind, for error messages.
    pub(crate) fn group_kind(&self) -> GroupKind {
        self.served.resource.group_kind()
    }

    /// 404 for the object in the path.
    pub(crate) fn not_found(&self) -> Failure {
        Status::not_found(&self.group_resource(), self.name())
    }

    /// The `User-Agent` header.
    pub(crate) fn user_agent(&self) -> &str {
        self.headers.get(http::header::USER_AGENT).and_then(|v| v.to_str().ok()).unwrap_or_default()
    }
}

async fn dispatch<B>(
    api: &Arc<Api>,
    ctx: &RequestContext,
    headers: &HeaderMap,
    output: Result<Output, Failure>,
    body: B,
) -> Result<Response, Failure>
where
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let info = &ctx.info;
    let find = || api.registry.get(&info.api_group, &info.api_version, &info.resource);
    // An outdated schema would silently prune the fields that were added through another server.
    let prunes = matches!(info.verb.as_str(), "create" | "update" | "patch");
    let served = match find().filter(|served| !(prunes && served.resource.custom)) {
        Some(served) => served,
        None => {
            extensions::look_again(api, &info.api_group, &info.resource).await?;
            find().ok_or_else(Status::unknown_resource)?
        }
    };
    let caught_up = prunes && served.resource.custom;
    check_path(&served, info)?;
    let verbs: &[_] = if info.subresource.is_empty() {
        &served.resource.verbs
    } else {
        &served.resource.subresource(&info.subresource).ok_or_else(Status::unknown_resource)?.verbs
    };
    let gr = served.resource.group_resource();
    if !verbs.iter().any(|verb| **verb == *info.verb) {
        return Err(Status::method_not_allowed(&gr, &info.verb));
    }
    if let Some(text) = &served.resource.deprecation {
        ctx.warnings.add(&**text);
    }
    let call = Call { api, ctx, headers, served: served.clone(), output: output?, caught_up };
    let reads = matches!(info.verb.as_str(), "get" | "list" | "watch");
    let body = if reads { Bytes::new() } else { read_body(body, MAX_BODY.max(2 * api.max_object)).await? };
    // Writes are boxed. Otherwise every request would allocate and move a future of the size of the largest.
    match (info.subresource.as_str(), info.verb.as_str()) {
        ("" | "status" | "finalize" | "ephemeralcontainers" | "resize" | "approval", "get") => {
            get::get(&call).await
        }
        ("", "list") => list::list(&call).await,
        ("", "watch") => watch::watch(&call).await,
        ("", "create") if pod_subresources::is_bindings(&call.served) => {
            Box::pin(pod_subresources::bind_named(&call, &body)).await
        }
        ("", "create") => Box::pin(create::create(&call, &body)).await,
        ("" | "status" | "finalize" | "ephemeralcontainers" | "resize" | "approval", "update") => {
            Box::pin(update::update(&call, &body)).await
        }
        ("" | "status" | "finalize" | "ephemeralcontainers" | "resize" | "approval", "patch") => {
            Box::pin(patch::patch(&call, &body)).await
        }
        ("", "delete") => Box::pin(delete::delete(&call, &body)).await,
        ("", "deletecollection") => Box::pin(delete_collection::delete_collection(&call, &body)).await,
        ("scale", verb) => Box::pin(scale::scale(&call, verb, &body)).await,
        ("binding", "create") => Box::pin(pod_subresources::bind(&call, &body)).await,
        ("eviction", "create") => Box::pin(eviction::evict(&call, &body)).await,
        _ => Err(Status::method_not_allowed(&gr, &info.verb)),
    }
}

/// 404 or 405 if the path does not fit the resource's scope, or contains a name where the verb takes none.
///
/// Authorization was decided for the namespace and the name in the path, so a verb that ignores them must not be
/// reachable by a path that contains them.
pub(crate) fn check_path(served: &Served, info: &RequestInfo) -> Result<(), Failure> {
    let not_allowed = || {
        let message = "the server does not allow this method on the requested resource";
        Err(Status::new(405, Reason::MethodNotAllowed, message))
    };
    let verb = info.verb.as_str();
    if !served.resource.namespaced {
        // For a Namespace, RequestInfo sets `namespace` to the object's own name.
        let itself = *served.resource.plural == *"namespaces" && info.parts.get(1) == Some(&info.namespace);
        if !info.namespace.is_empty() && !itself {
            return Err(Status::unknown_resource());
        }
    } else if info.namespace.is_empty() && !matches!(verb, "list" | "watch") {
        let of_collection = matches!(verb, "create" | "deletecollection");
        return if of_collection { not_allowed() } else { Err(Status::unknown_resource()) };
    }
    let named = !info.name.is_empty();
    let fits = match verb {
        "create" => named != info.subresource.is_empty(),
        "update" | "patch" => named,
        _ => true,
    };
    if fits { Ok(()) } else { not_allowed() }
}

async fn read_body<B>(body: B, limit: usize) -> Result<Bytes, Failure>
where
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    match Limited::new(body, limit).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(Status::request_entity_too_large(format!("limit is {limit}")))
        }
        Err(error) => Err(Status::bad_request(format!("the body could not be read: {error}"))),
    }
}

#[cfg(test)]
pub(crate) mod tests;
