//! Opens a connection for the relay over TLS. All servers are asked at once, so a dead one delays nothing.
//!
//! A server names its node only when it accepts such a connection, and then closes the previous one of this node. Since
//! several URLs may lead to one server, the connections themselves are opened one after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use http::header::{CONNECTION, UPGRADE};
use http::{Request, StatusCode};
use hyper::upgrade::Upgraded;
use ipnet::IpNet;
use kube::client::Body;
use litek8s_client::Session;
use litek8s_daemon::streams;
use litek8s_daemon::streams::wireguard::{NODE_HEADER, PROTOCOL};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::Links;

/// The time limit for a server's answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the other servers may still answer after one has accepted.
const CHOICE_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) struct Dialer {
    node: String,
    /// Any session knows the present servers and certificate, also after its end.
    session: Session,
    /// The node that each URL has led to last.
    names: BTreeMap<String, String>,
}

impl Dialer {
    pub(super) fn new(node: &str, session: Session) -> Self {
        Self { node: node.to_owned(), session, names: BTreeMap::new() }
    }

    /// Connects to the first of the `wanted` servers by name that answers. The other nodes expect that choice while no
    /// controller tells them the route. It dials no address in the `inner` networks.
    pub(super) async fn connect_to_any(
        &mut self,
        wanted: &BTreeSet<String>,
        linked: &Links,
        inner: &BTreeSet<IpNet>,
    ) -> anyhow::Result<(String, Upgraded)> {
        let mut answers = JoinSet::new();
        for (url, client) in self.session.all_servers() {
            let is_inner =
                url.host().parse().is_ok_and(|ip: IpAddr| inner.iter().any(|one| one.contains(&ip)));
            let url = url.to_string();
            if !is_inner && self.names.get(&url).is_none_or(|server| !linked.contains_key(server)) {
                answers.spawn(async move { (url, limited(greet(&client)).await.map(|()| client)) });
            }
        }
        let mut failure = anyhow::anyhow!("no address of {wanted:?} is known");
        let (mut opened, mut deadline) = (BTreeMap::new(), Instant::now() + 2 * TIMEOUT);
        while let Ok(Some(answer)) = timeout_at(deadline, answers.join_next()).await {
            let (url, client) = answer?;
            let node = &self.node;
            match async move { limited(connect(node, &client?)).await }.await {
                Ok((server, connection)) => {
                    self.names.insert(url, server.clone());
                    if wanted.contains(&server) {
                        opened.insert(server, connection);
                        deadline = deadline.min(Instant::now() + CHOICE_TIMEOUT);
                    }
                }
                Err(error) => failure = error.context(url),
            }
            if opened.keys().next().is_some_and(|best| Some(best) == wanted.first()) {
                break;
            }
        }
        opened.pop_first().ok_or(failure)
    }
}

async fn limited<T>(request: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    timeout(TIMEOUT, request).await.context("no answer in time").flatten()
}

/// Any answer will do: a server that is not ready still relays.
async fn greet(client: &kube::Client) -> anyhow::Result<()> {
    client.send(Request::get("/version").body(Body::empty())?).await?;
    Ok(())
}

async fn connect(node: &str, client: &kube::Client) -> anyhow::Result<(String, Upgraded)> {
    let request = Request::get(streams::path(node))
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, PROTOCOL)
        .body(Body::empty())?;
    let response = client.send(request).await?;
    let code = response.status();
    ensure!(code == StatusCode::SWITCHING_PROTOCOLS, "the API server answered {code}");
    let server = response.headers().get(NODE_HEADER).context("the API server did not name its node")?;
    Ok((server.to_str()?.to_owned(), hyper::upgrade::on(response).await?))
}
