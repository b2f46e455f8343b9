//! The other agents and the servers, as far as the sharing of images needs them. It sets no time limit of its own.

use std::io;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use http::Request;
use http_body_util::BodyExt;
use kube::ResourceExt;
use litek8s_client::Client;
use serde_json::json;

use super::members;
use crate::peer::{self, Endpoint, Key};
use crate::streams::ByteStream;

/// What lies outside this node.
pub(in crate::images) trait Cluster: Send + Sync {
    fn own_name(&self) -> &str;

    fn neighbours(&self) -> Vec<String>;

    /// Whether `node` has published this certificate, in DER.
    fn has_certificate(&self, node: &str, certificate: &[u8]) -> bool;

    /// The body of the answer of `node` to the query in `uri`.
    fn send<'a>(&'a self, node: &'a str, uri: String) -> BoxFuture<'a, anyhow::Result<ByteStream>>;

    /// Asks a server whether `node` has a pod with `image`, or keeps a standby for one.
    fn review<'a>(&'a self, node: &'a str, image: &'a str) -> BoxFuture<'a, anyhow::Result<bool>>;
}

/// The real [`Cluster`].
pub(in crate::images) struct Agents {
    pub(in crate::images) client: Client,
    pub(in crate::images) key: Arc<OnceLock<Key>>,
}

impl Agents {
    fn endpoint(&self, name: &str) -> Option<Endpoint> {
        peer::endpoint(peer::listed_nodes(&self.client)?.iter().find(|node| node.name_any() == name)?)
    }
}

impl Cluster for Agents {
    fn own_name(&self) -> &str {
        self.client.node_name()
    }

    fn neighbours(&self) -> Vec<String> {
        let nodes = peer::listed_nodes(&self.client).unwrap_or_default();
        members::neighbours(&nodes, self.own_name(), |node| self.client.node_status().shares_a_lan(node))
    }

    fn has_certificate(&self, node: &str, certificate: &[u8]) -> bool {
        self.endpoint(node)
            .is_some_and(|endpoint| peer::is_same_certificate(&endpoint.certificate, certificate))
    }

    fn send<'a>(&'a self, node: &'a str, uri: String) -> BoxFuture<'a, anyhow::Result<ByteStream>> {
        Box::pin(async move {
            let key = self.key.get().context("this node has no key yet")?;
            let endpoint = self.endpoint(node).context("the node has left the cluster")?;
            let response = key.request(&endpoint, Request::get(uri)).await?;
            Ok(response.into_body().into_data_stream().map_err(io::Error::other).boxed())
        })
    }

    fn review<'a>(&'a self, node: &'a str, image: &'a str) -> BoxFuture<'a, anyhow::Result<bool>> {
        let body = json!({"node": node, "image": image}).to_string();
        Box::pin(peer::ask_server(&self.client, "image-review", body.into_bytes()))
    }
}
