//! `pods/portforward`: every connection that the client accepts locally becomes one stream to the node's agent, which
//! connects to the pod.

mod channels;
mod pairs;
mod tunneled;

use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use litek8s_machinery::status::Status;
use serde_json::json;
use tokio::sync::mpsc;

use super::client::{spdy_with, switching_to_spdy};
use super::proxy::kubelet::Kubelet;
use super::websocket::{self, Handshake};
use super::{Open, connect, nodes, pod, tunnel};
use crate::api::Api;
use crate::egress::agents::NodeStream;
use crate::request::{Query, RequestBody, RequestContext};
use crate::response::{Failure, Response};

/// The subprotocol that tunnels SPDY through WebSocket messages (KEP-4006).
const TUNNEL: &str = "SPDY/3.1+portforward.k8s.io";
/// The subprotocol with a pair of WebSocket channels for each port in the URL.
const CHANNELS: &str = "v4.channel.k8s.io";
/// The protocol on SPDY streams.
const STREAMS: &str = "portforward.k8s.io";
/// The most ports in one URL: each has two channels, which are numbered by one byte.
const MAX_PORTS: usize = 64;

/// The protocol that was negotiated with the client.
enum Client {
    Tunnel(Handshake),
    Channels(Handshake, Vec<u16>),
    Spdy,
}

impl Client {
    fn negotiate(headers: &http::HeaderMap, query: &Query) -> Result<Self, Failure> {
        if !websocket::asked_for(headers) {
            spdy_with(headers, STREAMS)?;
            return Ok(Self::Spdy);
        }
        let handshake = websocket::handshake(headers, &[TUNNEL, CHANNELS])?;
        if handshake.protocol == TUNNEL {
            return Ok(Self::Tunnel(handshake));
        }
        let ports = query.all("ports").flat_map(|ports| ports.split(',')).map(port);
        let ports = ports.collect::<Result<Vec<u16>, Failure>>()?;
        if ports.is_empty() || ports.len() > MAX_PORTS {
            return Err(Status::bad_request(format!(
                "query parameter \"ports\" names {} ports: 1 to {MAX_PORTS} are possible",
                ports.len()
            )));
        }
        Ok(Self::Channels(handshake, ports))
    }

    fn response(&self) -> Response {
        match self {
            Self::Tunnel(handshake) | Self::Channels(handshake, _) => handshake.response(),
            Self::Spdy => switching_to_spdy(STREAMS),
        }
    }

    async fn serve(self, upgraded: Upgraded, target: Target) {
        match self {
            Self::Spdy => {
                let (read, write) = tokio::io::split(TokioIo::new(upgraded));
                pairs::serve(read, write, target).await;
            }
            Self::Tunnel(_) => {
                let (read, write) = tunneled::open(TokioIo::new(upgraded)).await;
                pairs::serve(read, write, target).await;
            }
            Self::Channels(_, ports) => {
                channels::serve(websocket::open(upgraded).await, &ports, target).await
            }
        }
    }
}

fn port(text: &str) -> Result<u16, Failure> {
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| Status::bad_request(format!("{text:?} is not a port")))
}

/// Answers a port-forward request.
pub(super) async fn serve(
    api: &Arc<Api>,
    ctx: &RequestContext,
    mut request: Request<RequestBody>,
) -> Result<Response, Failure> {
    let pod = pod::find(api, ctx).await?;
    let node = pod.host()?.to_owned();
    let client = Client::negotiate(request.headers(), &ctx.info.query)?;
    let ports = if let Client::Channels(_, ports) = &client { ports.as_slice() } else { &[] };
    let mut options = json!({"kind": "PodPortForwardOptions", "apiVersion": "v1", "ports": ports});
    connect::admit(api, ctx, &mut options).await?;
    if let Some(kubelet) = Kubelet::of(api, &node) {
        let query: Vec<String> = ports.iter().map(|port| format!("port={port}")).collect();
        let target = format!("/portForward/{}/{}?{}", pod.namespace, pod.name, query.join("&"));
        return kubelet.upgrade(api, ctx, request, &target).await;
    }
    // Connections to the pod are opened later; report an unreachable node now.
    nodes::check(api, &node).await?;
    let upgrade = hyper::upgrade::on(&mut request);
    let mut response = client.response();
    let open = Open::new(api, ctx, request.headers(), &mut response);
    let target = Target { api: api.clone(), node, namespace: pod.namespace, pod: pod.name };
    let end = api.shutdown.clone();
    api.streams.tasks.spawn(async move {
        let _open = open;
        let session = async {
            match upgrade.await {
                Ok(upgraded) => client.serve(upgraded, target).await,
                Err(error) => tracing::debug!(%error, "a port-forward did not begin"),
            }
        };
        tokio::select! {
            () = end.cancelled() => {}
            () = session => {}
        }
    });
    Ok(response)
}

/// The pod to connect to.
#[derive(Clone)]
struct Target {
    api: Arc<Api>,
    node: String,
    namespace: String,
    pod: String,
}

impl Target {
    /// Opens a connection to a port of the pod, through its node's agent.
    async fn connect(&self, port: u16) -> Result<(mpsc::Sender<Bytes>, NodeStream), String> {
        let Self { api, node, namespace, pod } = self;
        let (sender, body) = tunnel::outgoing();
        let url = format!("http://{node}/portForward/{namespace}/{pod}?port={port}");
        let request = Request::post(url).body(body).map_err(|error| error.to_string())?;
        let stream = nodes::send(api, node, request).await;
        let stream = stream
            .map_err(|status| format!("error forwarding port {port} to pod {pod}: {}", status.message))?;
        Ok((sender, stream))
    }
}

/// The client's side of one forwarded connection.
trait Output {
    /// Sends data from the pod.
    async fn send(&mut self, data: Bytes) -> std::io::Result<()>;
    /// Tells the client that the pod has closed its side.
    async fn finish(&mut self);
    /// Reports an error.
    async fn fail(&mut self, why: &str);
}

/// Copies data in both directions until the pod closes the connection or the client disconnects.
async fn forward(target: &Target, port: u16, mut input: mpsc::Receiver<Bytes>, output: &mut impl Output) {
    let (to_pod, mut from_pod) = match target.connect(port).await {
        Ok(connected) => connected,
        Err(why) => return output.fail(&why).await,
    };
    let inward = async {
        while let Some(data) = input.recv().await {
            if to_pod.send(data).await.is_err() {
                break;
            }
        }
        // The client has closed its side; the pod may still send data.
        drop(to_pod);
    };
    let outward = async {
        loop {
            match from_pod.next().await {
                None => return output.finish().await,
                Some(Ok(data)) => {
                    if output.send(data).await.is_err() {
                        return;
                    }
                }
                Some(Err(error)) => {
                    return output.fail(&format!("the stream to the node broke: {error}")).await;
                }
            }
        }
    };
    tokio::pin!(outward);
    tokio::select! {
        () = async { inward.await; std::future::pending().await } => {}
        () = &mut outward => {}
    }
}
