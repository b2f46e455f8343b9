//! Asks the nodes at which a probe or a path of the mesh fails about their Service proxy, routes and MTUs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;
use litek8s_crds::{PROBES_PATH, Probe, ProbeKind};
use serde::Deserialize;

use super::{collect, late};
use crate::inspect::request::{self, Failure};
use crate::servers::can_be_asked;
use crate::{Mode, Snapshot};

/// A node answers one request at a time, and waits about a second for its pings.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most pairs of nodes that are asked about.
const MAX_PAIRS: usize = 4;

/// A node's answer to `GET /probes/network`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Network {
    pub(crate) service_proxy: bool,
    /// The routes to the peer's pod networks.
    pub(crate) pods: Vec<Lookup>,
    /// The routes of WireGuard's packets to the peer's addresses.
    pub(crate) endpoints: Vec<Lookup>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Lookup {
    pub(crate) address: IpAddr,
    /// Or the words with which the kernel rejects the packet.
    pub(crate) route: Result<Route, String>,
    /// In bytes. `None` if no ping was answered.
    pub(crate) largest_ping: Option<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Route {
    pub(crate) interface: String,
    pub(crate) is_tunnel: bool,
    pub(crate) table: u32,
    pub(crate) is_default: bool,
    pub(crate) gateway: Option<IpAddr>,
    /// In bytes.
    pub(crate) mtu: u32,
}

/// By the node that was asked, and the peer that it was asked about, which is empty if only the proxy is of interest.
/// An error says why there is no answer.
pub(crate) type Networks = BTreeMap<(String, String), Result<Network, String>>;

/// Empty without probes. `answers` are the nodes' probes.
pub(crate) async fn read(
    client: &Client,
    cluster: &Snapshot,
    answers: &[(String, Result<Vec<Probe>, Failure>)],
    mode: Mode,
) -> Networks {
    let mut networks = Networks::new();
    if mode < Mode::Probe {
        return networks;
    }
    let has_failed = |probe: &Probe| probe.kind == ProbeKind::Api && probe.failure.is_some();
    let failing = answers.iter().filter(|(_, probes)| probes.iter().flatten().any(has_failed));
    let mut wanted = BTreeSet::from_iter(failing.map(|(node, _)| (node.clone(), String::new())));
    for (position, [a, b]) in cluster.mesh.suspects.values().enumerate() {
        let both = [(a.clone(), b.clone()), (b.clone(), a.clone())];
        if position < MAX_PAIRS {
            wanted.extend(both);
        } else {
            networks
                .extend(both.map(|key| (key, Err(format!("at most {MAX_PAIRS} pairs of nodes are asked")))));
        }
    }
    let mut requests: Vec<BoxFuture<'_, _>> = Vec::new();
    for key in wanted {
        if cluster.nodes.named("", &key.0).is_some_and(can_be_asked) {
            networks.insert(key.clone(), Err(late(TIMEOUT).message));
            requests.push(Box::pin(async move {
                let answer = ask(client, &key.0, &key.1).await;
                (key, answer)
            }));
        } else {
            networks.insert(key, Err("only litek8s nodes can be asked".to_owned()));
        }
    }
    networks.extend(collect(requests, TIMEOUT).await);
    networks
}

async fn ask(client: &Client, node: &str, peer: &str) -> Result<Network, String> {
    let path = format!("/api/v1/nodes/{node}/proxy{PROBES_PATH}/network?peer={peer}");
    request::json(client, &path).await.map_err(|failure| match failure.code {
        // Agents of 0.4.0 do not have this path.
        Some(404 | 501) => format!("the agent of {node} is too old"),
        _ if failure.is_forbidden() => "you are not allowed to get nodes/proxy".to_owned(),
        _ => failure.message,
    })
}
