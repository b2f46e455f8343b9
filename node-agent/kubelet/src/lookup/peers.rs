//! What this node's pods and volumes are to the agents of other nodes.

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::StatusCode;
use k8s_openapi::api::core::v1::Node;
use litek8s_client::{Change, Selector};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Lookup;
use crate::host::Host;
use crate::peer::{Backend, Link};
use crate::streams::{ByteStream, Refusal};

const MAX_BODY: usize = 64 << 10;

impl Lookup {
    pub(super) async fn grant(&self, body: ByteStream) -> Result<ByteStream, Refusal> {
        let node = self.host()?.client.node().borrow().clone();
        let node =
            node.ok_or_else(|| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the agent is starting"))?;
        Ok(encode(&self.peers.grant(&node, decode(body).await?).await.map_err(bad_request)?))
    }
}

impl Backend for Host {
    fn has_left(&self, node: &str) -> bool {
        // Other components watch the Nodes, so the list is at hand.
        let listed = self.client.watch::<Node>(Selector::all()).next().now_or_never();
        matches!(listed, Some(Change::Listed(all)) if all.iter().all(|it| it.metadata.name.as_deref() != Some(node)))
    }

    fn send_volume(&self, _path: &str, _claim: &str, _link: &Link) {}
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
