//! Streams to pods (logs, exec, attach, port-forward) and the proxies to nodes, pods and Services. They run over a
//! connection that the node's agent has opened to one of the servers, so that no server has to reach a node. Browsers
//! get logs and watches over WebSocket here too.
//!
//! ```text
//! client ── HTTP, WebSocket or SPDY ──► this server ── HTTP/2, the agent being its server ──► agent
//!                                            └── HTTP/2 ──► the server that the agent dialled ──► agent
//! ```
//! Data is never buffered beyond the flow-control windows and one message, so a slow reader slows the writer down.
//! Only an upstream kubelet is dialled by the server.

mod client;
mod connect;
mod log;
mod messages;
mod nodes;
mod pod;
mod port_forward;
mod proxy;
mod relay;
mod remote;
mod spdy;
mod tunnel;
mod websocket;
mod wireguard;

use std::sync::Arc;

use http::HeaderMap;
use litek8s_daemon::streams;
use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::status::Status;

use crate::api::Api;
use crate::audit::UntilEnd;
use crate::authorization::Attributes;
use crate::egress::upgrade;
use crate::metrics::{Counted, RequestLabels};
use crate::request::{RequestBody, RequestContext, RequestInfo};
use crate::response::{self, Body, Failure, Response, failure};

pub use crate::egress::agents::Streams;
pub(crate) use messages::Messages;
pub(crate) use proxy::kubelet::KUBELET_CLIENT;
pub(crate) use relay::get_from_server;

/// Whether this module answers a request: a stream or proxy, the connection of a node's agent, or a relayed stream of
/// another server.
pub(crate) fn handles(info: &RequestInfo) -> bool {
    if !info.is_resource_request {
        return streams::node_of(&info.path).is_some() || relay::handles(&info.path);
    }
    if !info.api_group.is_empty() || info.api_version != "v1" {
        return false;
    }
    let scoped = info.namespace.is_empty() == (info.resource == "nodes");
    match (info.resource.as_str(), info.subresource.as_str()) {
        ("nodes" | "pods" | "services", "proxy") => scoped,
        ("pods", "log" | "exec" | "attach" | "portforward") => scoped && info.parts.len() == 3,
        _ => false,
    }
}

/// Answers such a request.
pub(crate) async fn serve(
    api: &Arc<Api>,
    ctx: RequestContext,
    request: http::Request<RequestBody>,
) -> Response {
    answered(api, &ctx, request).await.unwrap_or_else(|status| failure(&status))
}

async fn answered(
    api: &Arc<Api>,
    ctx: &RequestContext,
    mut request: http::Request<RequestBody>,
) -> Result<Response, Failure> {
    if let Some(node) = streams::node_of(&ctx.info.path) {
        if upgrade::asks_for(request.headers(), streams::wireguard::PROTOCOL) {
            return wireguard::connect(api, node, request).await;
        }
        return nodes::connect(api, node, request);
    }
    if relay::handles(&ctx.info.path) {
        return relay::serve(api, ctx, request).await;
    }
    let pods = GroupResource::new("", "pods");
    match (ctx.info.subresource.as_str(), ctx.info.verb.as_str()) {
        ("log", "get") => {
            let browser = Messages::asked_for(ctx, &mut request);
            let answer = log::log(api, ctx).await?;
            Ok(match browser {
                Some(browser) => browser.tell(api, answer),
                None => answer,
            })
        }
        ("exec" | "attach", "get" | "create") => {
            may_create(api, ctx)?;
            remote::serve(api, ctx, request).await
        }
        ("portforward", "get" | "create") => {
            may_create(api, ctx)?;
            port_forward::serve(api, ctx, request).await
        }
        ("proxy", _) => proxy::serve(api, ctx, request).await,
        (_, verb) => Err(Status::method_not_allowed(&pods, verb)),
    }
}

/// Gets a path and query of the kubelet's API from a node, whether it runs an agent or an upstream kubelet.
///
/// # Errors
/// 503 if the node cannot be reached; its own error if its status is not 200.
pub(crate) async fn get_from_node(api: &Api, node: &str, target: &str) -> Result<Body, Failure> {
    if let Some(kubelet) = proxy::kubelet::Kubelet::of(api, node) {
        return Ok(kubelet.get(api, target).await?.into_body());
    }
    let request = http::Request::get(format!("http://{node}{target}"));
    let request = request.body(response::empty()).map_err(Status::internal)?;
    Ok(nodes::send(api, node, request).await?.into_body())
}

/// Posts to a node's agent, as through `nodes/NAME/proxy`. The errors are those of [`get_from_node`].
pub(crate) async fn post_to_agent(api: &Api, node: &str, path: &str, body: Body) -> Result<Body, Failure> {
    let request = http::Request::post(format!("http://{node}{}{path}", streams::OWN));
    let request = request.body(body).map_err(Status::internal)?;
    Ok(nodes::send(api, node, request).await?.into_body())
}

/// Whether a node runs an upstream kubelet.
pub(crate) fn has_kubelet(api: &Api, node: &str) -> bool {
    proxy::kubelet::Kubelet::of(api, node).is_some()
}

/// Kept for as long as an upgraded connection is open: counts it in the metrics, and completes its audit record when
/// dropped.
struct Open {
    _counted: Counted,
    _until: UntilEnd,
}

impl Open {
    /// For the connection that begins with `response`.
    fn new(api: &Api, ctx: &RequestContext, headers: &HeaderMap, response: &mut Response) -> Self {
        let served = api.registry.get(&ctx.info.api_group, &ctx.info.api_version, &ctx.info.resource);
        let labels = RequestLabels::of(&ctx.info, served.as_deref(), headers);
        let until = UntilEnd::default();
        response.extensions_mut().insert(until.clone());
        Self { _counted: api.metrics.long_running(&labels), _until: until }
    }
}

/// Checks the verb `create`. A WebSocket begins with a GET request, but permission to `get` must not be enough for a
/// shell.
fn may_create(api: &Arc<Api>, ctx: &RequestContext) -> Result<(), Failure> {
    let wanted = Attributes { verb: "create", ..Attributes::from(&ctx.info) };
    api.authorizer.demand(&ctx.user, &wanted, &api.replica.view())
}
