//! What a collector of metrics needs from the server: two groups of paths behind authentication and RBAC, and ways to
//! nodes and to the other servers. The program hands the collector in; this module neither stores nor reads a metric.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use litek8s_cluster::lease;
use litek8s_cluster::peers::Peers;
use litek8s_cluster::tls::SERVERS;
use litek8s_daemon::metrics::delta;
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::{GroupResource, ObjectKey};

use crate::api::Api;
pub use crate::api::monitoring::Handler;
use crate::api::route::Request;
use crate::request::{RequestContext, RequestInfo};
use crate::response::{self, Failure, Response, failure};
use crate::streams;

/// The paths below this one are the query API.
const QUERY_PREFIX: &str = "/prometheus";
/// Where a server gets what another one has scraped. No node can have this name.
const SCRAPES_PATH: &str = "/v1-litek8s/relay/_scrapes";
/// The largest body of a query, in bytes.
const MAX_BODY: usize = 64 << 10;
/// How long the scrapes of another server may take on its link. It waits up to 6 s for its nodes.
const LINK_TIMEOUT: Duration = Duration::from_secs(10);

/// How this server reaches a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Its agent is connected to this server.
    Agent,
    /// It runs an upstream kubelet, which is dialled.
    Kubelet,
    /// Its agent is connected to another server, or to none.
    Elsewhere,
}

/// Makes `handler` answer from now on. Only the first call has an effect.
pub fn install(api: &Api, handler: Arc<dyn Handler>) {
    api.monitoring.get_or_init(|| handler);
}

/// The names of all Nodes, and how each is reached.
pub fn nodes(api: &Api) -> Vec<(String, Reach)> {
    let view = api.replica.view();
    let leases = GroupResource::new("coordination.k8s.io", "leases");
    // Without a Lease no kubelet has ever run there, and the address is only what somebody wrote into the Node.
    let has_lease = |node: &str| view.get(&ObjectKey::new(leases.clone(), "kube-node-lease", node)).is_some();
    let mut nodes = Vec::new();
    for node in view.list(&GroupResource::new("", "nodes"), None) {
        let name = node.key.name.to_string();
        let reach = if api.streams.nodes.has(&name) {
            Reach::Agent
        } else if has_lease(&name) && streams::has_kubelet(api, &name) {
            Reach::Kubelet
        } else {
            Reach::Elsewhere
        };
        nodes.push((name, reach));
    }
    nodes
}

/// The names of the other servers, with those that died and were not removed.
pub fn other_servers(api: &Api) -> Vec<String> {
    let view = api.replica.view();
    lease::all(&view).map(|(server, _)| server.name).filter(|name| *name != api.servers.own().name).collect()
}

/// Gets a path from a node.
///
/// # Errors
/// 503 if the node cannot be reached, 413 if it sends more than `limit` bytes, or the node's own error.
pub async fn get_from_node(api: &Api, node: &str, path: &str, limit: usize) -> Result<Bytes, Failure> {
    read(streams::get_from_node(api, node, path).await?, limit).await
}

/// Gets the [`Handler::scrapes_since`] of another server: on the link between the two if they are short, else on a
/// connection of their own.
///
/// # Errors
/// 503 if the server is not live or cannot be reached, 413 if it sends more than `limit` bytes, or its own error.
pub async fn scrapes_of_server_since(
    api: &Api,
    server: &str,
    base: u64,
    limit: usize,
) -> Result<Bytes, Failure> {
    let member = api.replica.members().into_iter().find(|member| member.name == server);
    if let Some((peers, member)) = api.servers.peers().zip(member)
        && let Some(scrapes) = peers.scrapes_of(member.id, base, LINK_TIMEOUT).await
        && scrapes.len() <= limit
    {
        return Ok(scrapes);
    }
    let target = format!("{SCRAPES_PATH}?{}", delta::query(base));
    read(streams::get_from_server(api, server, &target).await?, limit).await
}

/// Answers the other members that ask for scrapes on a link. The work is done on the current runtime.
pub(crate) fn serve_on_links(api: &Arc<Api>, peers: &Peers) {
    let (api, runtime) = (Arc::downgrade(api), tokio::runtime::Handle::current());
    peers.serve_scrapes(move |base| {
        let handler = api.upgrade().and_then(|api| api.monitoring.get().cloned());
        let scrapes = runtime.spawn(async move { handler?.scrapes_since(base).await.ok() });
        Box::pin(async move { scrapes.await.ok().flatten() })
    });
}

async fn read<B>(mut body: B, limit: usize) -> Result<Bytes, Failure>
where
    B: hyper::body::Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Status::service_unavailable(error.to_string()))?;
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        if bytes.len() > limit {
            return Err(Status::request_entity_too_large(format!("limit is {limit} bytes")));
        }
    }
    Ok(bytes.into())
}

/// Whether a request is for the collector.
pub(crate) fn handles(info: &RequestInfo) -> bool {
    info.is_under(&[QUERY_PREFIX]) || info.path == SCRAPES_PATH
}

/// Answers such a request.
pub(crate) async fn serve(api: &Api, ctx: RequestContext, request: Request) -> Response {
    answer(api, &ctx, request).await.unwrap_or_else(|status| failure(&status))
}

async fn answer(api: &Api, ctx: &RequestContext, request: Request) -> Result<Response, Failure> {
    let Some(handler) = api.monitoring.get() else {
        let message = "this server collects no metrics: it runs with --monitoring false";
        return Err(Status::new(404, Reason::NotFound, message));
    };
    if ctx.info.path == SCRAPES_PATH {
        if !ctx.user.in_group(SERVERS) {
            return Err(Status::new(
                403,
                Reason::Forbidden,
                "only the servers of the cluster can use this path",
            ));
        }
        let scrapes = handler.scrapes_since(delta::requested(request.uri()).unwrap_or_default());
        return Ok(Response::new(response::full(scrapes.await.map_err(Status::internal)?)));
    }
    let (head, body) = request.into_parts();
    let body = read(body, MAX_BODY).await?;
    Ok(handler.query(http::Request::from_parts(head, body)).await.map(response::full))
}
