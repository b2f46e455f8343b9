//! Requests that this server sends to backends on its own behalf (probes, discovery, cleanup): as [`AGGREGATOR`],
//! with a timeout and a size limit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{ACCEPT, HOST};
use http::uri::PathAndQuery;
use http::{Method, Request};
use litek8s_raft::Replica;

use super::AGGREGATOR;
use super::backend::Backend;
use super::client::read;
use super::proxy::location;
use crate::egress::headers::set_user;
use crate::request::{MASTERS, UserInfo};
use crate::response::empty;

/// The timeout of a request, including its response body.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most endpoints that are probed at once.
const ASKED: usize = 5;
/// The largest accepted response, in bytes.
const MOST: usize = 16 << 20;

impl Backend {
    /// Fetches a JSON document for a controller of this server.
    pub(crate) async fn get(&self, replica: &Replica, path: &str) -> Result<Bytes, String> {
        if let Some(why) = &self.unavailable {
            return Err(format!("APIService {} is unavailable: {why}", self.name));
        }
        let endpoint = self.service.pick(&replica.view())?;
        self.fetch(&endpoint, path, "application/json").await
    }

    /// Fetches a document in the media type `accept`.
    pub(crate) async fn fetch(&self, endpoint: &str, path: &str, accept: &str) -> Result<Bytes, String> {
        self.ask(endpoint, Method::GET, path, accept).await
    }

    /// Sends a request without a body and returns the response's body; any status but 2xx is an error.
    pub(crate) async fn ask(
        &self,
        endpoint: &str,
        method: Method,
        path: &str,
        accept: &str,
    ) -> Result<Bytes, String> {
        let url = format!("https://{endpoint}{path}");
        let failed = |why: &str| format!("failing or missing response from {url}: {why}");
        let path = PathAndQuery::try_from(path).map_err(|error| failed(&error.to_string()))?;
        let uri = location(endpoint, Some(path)).map_err(|error| failed(&error.to_string()))?;
        let host = format!("{}:{}", self.service.host(), self.service.port);
        let request = Request::builder().method(method).uri(uri).header(HOST, host).header(ACCEPT, accept);
        let mut request = request.body(empty()).map_err(|error| failed(&error.to_string()))?;
        // As a member of `system:masters`: whether a backend is available must not depend on its RBAC rules.
        let user = UserInfo::new(AGGREGATOR, [MASTERS]);
        set_user(request.headers_mut(), &user).map_err(|error| failed(&error.to_string()))?;
        let asking = async {
            let answer = self.client()?.send(request).await.map_err(|why| failed(&why))?;
            if !answer.status().is_success() {
                return Err(failed(&format!("bad status from {url}: {}", answer.status().as_u16())));
            }
            read(answer.into_body(), MOST).await.map_err(|error| failed(&error.to_string()))
        };
        match tokio::time::timeout(TIMEOUT, asking).await {
            Ok(answer) => answer,
            Err(_) => Err(format!("timed out waiting for {url}")),
        }
    }
}

/// Whether at least one endpoint serves the version's discovery document; the error is that of the last one.
pub(crate) async fn check(backend: Arc<Backend>, endpoints: Vec<String>) -> Result<(), String> {
    let path = backend.discovery_path();
    let mut asked: FuturesUnordered<_> = endpoints
        .iter()
        .take(ASKED)
        .map(|endpoint| backend.fetch(endpoint, &path, "application/json"))
        .collect();
    let mut last = Err("no endpoint is ready".to_owned());
    while let Some(answer) = asked.next().await {
        last = answer.map(drop);
        if last.is_ok() {
            break;
        }
    }
    last
}
