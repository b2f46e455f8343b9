//! The server's end of the mesh's relay over TLS: it passes the datagrams of a node without UDP to the WireGuard device of
//! the server's own node, and back. It sees only ciphertext.

use std::sync::Arc;

use http::HeaderValue;
use hyper_util::rt::TokioIo;
use litek8s_crds::{PathReport, names};
use litek8s_daemon::streams::wireguard::{LoopbackPeer, NODE_HEADER, PROTOCOL};
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::{GroupResource, ObjectKey};
use serde_json::Value;

use crate::api::Api;
use crate::audit::UntilEnd;
use crate::egress::upgrade;
use crate::request::RequestBody;
use crate::response::{Failure, Response};

/// Accepts the connection of a node's agent, and closes that node's previous one.
pub(super) async fn connect(
    api: &Arc<Api>,
    node: &str,
    mut request: http::Request<RequestBody>,
) -> Result<Response, Failure> {
    let own = api.servers.own().name.clone();
    let Some(port) = wireguard_port(api, &own) else {
        let message =
            format!("the server {own} cannot relay WireGuard, because it is not a node of the mesh");
        return Err(Status::new(409, Reason::Conflict, message));
    };
    let peer = LoopbackPeer::open(port).await.map_err(Status::internal)?;
    let (upgrade, until) = (hyper::upgrade::on(&mut request), UntilEnd::default());
    let mut response = upgrade::switching(PROTOCOL);
    response.headers_mut().insert(NODE_HEADER, HeaderValue::from_str(&own).map_err(Status::internal)?);
    response.extensions_mut().insert(until.clone());
    let (ended, node) = (api.shutdown.child_token(), node.to_owned());
    api.streams.replace_wireguard_connection(&node, ended.clone());
    api.streams.tasks.spawn(async move {
        let (_until, _ended) = (until, ended.clone().drop_guard());
        let carry = async {
            if let Ok(upgraded) = upgrade.await {
                let error = peer.carry(TokioIo::new(upgraded)).await;
                tracing::debug!(node, %error, "a node's WireGuard connection has ended");
            }
        };
        ended.run_until_cancelled(carry).await;
    });
    Ok(response)
}

/// The port of WireGuard on this machine. Only a server can label its Node, so no other machine's agent chooses the port.
fn wireguard_port(api: &Api, own: &str) -> Option<u16> {
    let view = api.replica.view();
    let stored = view.get(&ObjectKey::new(GroupResource::new("", "nodes"), "", own))?;
    let node: Value = serde_json::from_slice(&stored.json).ok()?;
    let metadata = &node["metadata"];
    metadata["labels"].get(names::LABEL_CONTROL_PLANE)?;
    let report: PathReport =
        metadata["annotations"][names::ANNOTATION_WIREGUARD_PATHS].as_str()?.parse().ok()?;
    Some(report.port)
}
