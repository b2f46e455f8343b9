//! What this node's pods, volumes and images are to the agents of other nodes.

use anyhow::Context;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::StatusCode;
use litek8s_podspec::claim_name;
use litek8s_protocol::peer::{Grant, Purpose};
use litek8s_volume::replica;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Lookup;
use crate::host::Host;
use crate::images::is_about_images;
use crate::peer::{self, Backend, Link, Membership};
use crate::pod::{name, namespace, pod_spec};
use crate::standby;
use crate::streams::{ByteStream, PeerConnection, Refusal};
use crate::volumes::local_path::transfer::is_volume;

const MAX_BODY: usize = 64 << 10;

impl Lookup {
    pub(super) async fn grant(&self, body: ByteStream) -> Result<ByteStream, Refusal> {
        let node = self.host()?.client.node().borrow().clone();
        let node =
            node.ok_or_else(|| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the agent is starting"))?;
        let grant: Grant = decode(body).await?;
        if let Purpose::ReadVolume { path, .. } = &grant.purpose {
            let (store, entry) = (self.host()?.local_volumes.clone(), path.clone());
            if !tokio::task::spawn_blocking(move || is_volume(&store, entry.as_ref())).await.unwrap_or(false)
            {
                return Err(bad_request(format!("no volume is at {path}")));
            }
        }
        let holder = self.host()?.membership(&grant.holder);
        Ok(encode(&self.peers.grant(&node, grant, holder).await.map_err(bad_request)?))
    }

    pub(super) async fn pull(&self, body: ByteStream) -> Result<ByteStream, Refusal> {
        Ok(encode(&self.pulls.poll(self.host()?.local_volumes.clone(), decode(body).await?).await))
    }

    pub(super) async fn stop_pull(&self, volume: &str) -> ByteStream {
        self.pulls.stop(volume).await;
        stream::empty().boxed()
    }
}

/// The head of the response does not wait for a repository that is asleep.
pub(super) async fn probe(body: ByteStream) -> Result<ByteStream, Refusal> {
    Ok(crate::backup::probe(decode(body).await?).map(|found| encode(&found)).flatten_stream().boxed())
}

/// Serves a node that shows its key instead of a ticket, until the connection ends or is upgraded.
pub(super) async fn serve_mutual(host: &Host, connection: PeerConnection) -> anyhow::Result<()> {
    let key = host.standbys.key.get().context("the node has no key yet")?;
    let (stream, client) = key.accept(connection.handshake).await?;
    let (client, slot) = (&client[..], &*connection.slot);
    let answer = move |request: http::Request<hyper::body::Incoming>| async move {
        if is_about_images(request.uri()) {
            host.images.serve(&request.into_parts().0.uri, client, slot).await
        } else {
            standby::answer(host, request, client, slot).await
        }
    };
    peer::serve_requests(stream, answer).await
}

/// Names a pod that may write to the claim `NAMESPACE/NAME`, also one that the API no longer has.
pub(super) fn writer(host: &Host, claim: &str) -> Option<String> {
    host.table.all().iter().filter(|view| !view.progress.finished).find_map(|view| {
        let (namespace, pod) = (namespace(&view.pod), name(&view.pod));
        let mut claims = pod_spec(&view.pod).volumes.iter().flatten().filter_map(|it| claim_name(pod, it));
        claims
            .any(|name| format!("{namespace}/{name}") == claim)
            .then(|| format!("the pod {pod} has not terminated"))
    })
}

impl Host {
    /// Whether data for that node is worth compressing. Without knowledge of the LAN, it is.
    fn is_at_other_site(&self, node: &str) -> bool {
        !self.client.node_status().shares_a_lan(node)
    }
}

impl Backend for Host {
    fn membership(&self, node: &str) -> Membership {
        let Some(all) = peer::listed_nodes(&self.client) else { return Membership::Unknown };
        let found = all.iter().find(|it| it.metadata.name.as_deref() == Some(node));
        match found.filter(|node| node.metadata.deletion_timestamp.is_none()) {
            Some(node) => Membership::Member { uid: node.metadata.uid.clone().unwrap_or_default() },
            None => Membership::Left,
        }
    }

    fn send_volume(&self, path: &str, claim: &str, target: &str, link: &Link) {
        let (compress, writer) = (self.is_at_other_site(target), || writer(self, claim));
        let error = replica::serve(path.as_ref(), &self.state_dir, compress, &writer, (link, link));
        // The target reports a failure, and ends a finished copy by disconnecting too.
        tracing::debug!(claim, %error, "stopped sending a volume");
    }
}

async fn decode<T: DeserializeOwned>(mut body: ByteStream) -> Result<T, Refusal> {
    let mut text = Vec::new();
    while let Some(bytes) = body.try_next().await.map_err(bad_request)? {
        text.extend_from_slice(&bytes);
        if text.len() > MAX_BODY {
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "the request is too long"));
        }
    }
    serde_json::from_slice(&text).map_err(bad_request)
}

fn encode(answer: &impl Serialize) -> ByteStream {
    stream::iter([serde_json::to_vec(answer).map(Into::into).map_err(Into::into)]).boxed()
}

fn bad_request(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, format!("{error:#}"))
}
