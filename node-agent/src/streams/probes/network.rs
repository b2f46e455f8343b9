//! Answers `GET /probes/network` for `litek8s doctor`: whether this node runs its Service proxy, and with `?peer=NODE`
//! its routes to that node and the largest ping that gets through. The addresses come from the two Nodes, never from
//! the request.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{Candidates, Endpoint, PathReport, PeerReports, names};
use litek8s_kernel::{Echo, KernelError, LinkKind, Links, Netns, TakenRoute};
use litek8s_plan::mesh::{LEAST_MTU, probe_address};
use serde::Serialize;
use tokio::time::timeout;

/// The path below the Node's `proxy`.
pub(super) const PATH: &str = "/probes/network";
/// The sizes of the pings in bytes, beside the MTU of the route.
const SIZES: [u32; 4] = [64, 1000, LEAST_MTU, 1500];
const ROUNDS: usize = 3;
const ROUND_TIME: Duration = Duration::from_millis(400);
/// Added to a ping's size to make its number, which then is none of the mesh's own probes.
const FIRST_NUMBER: u64 = 1 << 62;

/// The answer.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Network {
    pub(super) service_proxy: bool,
    #[serde(flatten)]
    pub(super) peer: Option<PeerRoutes>,
}

#[derive(Serialize)]
pub(super) struct PeerRoutes {
    /// To each of the peer's pod networks.
    pods: Vec<Lookup>,
    /// Of WireGuard's packets, to each address at which the peer may be.
    endpoints: Vec<Lookup>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Lookup {
    address: IpAddr,
    /// Serialized as `{"Ok": …}`, or as `{"Err": …}` with the kernel's words if it rejects the packet.
    route: Result<Route, String>,
    /// In bytes. `None` if no ping was answered or sent.
    largest_ping: Option<u32>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Route {
    interface: String,
    is_tunnel: bool,
    table: u32,
    is_default: bool,
    gateway: Option<IpAddr>,
    mtu: u32,
}

/// Looks up the routes from the node `own`, which is this one.
pub(super) async fn routes(own: &Node, peer: &Node) -> Result<PeerRoutes, KernelError> {
    let netns = Netns::current()?;
    let links = Links::open(&netns)?;
    let look_up = async |address, udp_port: Option<u16>| {
        let taken = match links.route_to(address, udp_port).await {
            Ok(Some(taken)) => taken,
            Ok(None) => return Ok(None),
            Err(KernelError::Refused { source, .. }) => {
                return Ok(Some(Lookup { address, route: Err(source.to_string()), largest_ping: None }));
            }
            Err(error) => return Err(error),
        };
        let largest_ping = if udp_port.is_some() { ping(&netns, &taken, address).await } else { None };
        let TakenRoute { link, table, is_default, gateway, mtu, .. } = taken;
        let is_tunnel = link.kind == LinkKind::Other;
        let route = Route { interface: link.name, is_tunnel, table, is_default, gateway, mtu };
        Ok(Some(Lookup { address, route: Ok(route), largest_ping }))
    };
    let port = PathReport::of(own).map_or(litek8s_plan::mesh::DEFAULT_PORT, |report| report.port);
    let networks = peer.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let in_mesh = Vec::from_iter(networks.filter_map(|text| text.parse::<IpNet>().ok()).map(probe_address));
    let (mut pods, mut endpoints) = (Vec::new(), Vec::new());
    for address in in_mesh {
        pods.extend(look_up(address, None).await?);
    }
    let mut lookups = Vec::new();
    for address in addresses(own, peer) {
        lookups.push(look_up(address, Some(port)));
    }
    for lookup in join_all(lookups).await {
        endpoints.extend(lookup?);
    }
    Ok(PeerRoutes { pods, endpoints })
}

/// The peer's candidates, and the address from which its packets last came. A path over TLS has one on loopback.
fn addresses(own: &Node, peer: &Node) -> BTreeSet<IpAddr> {
    let candidates: Candidates = annotation(peer, names::ANNOTATION_WIREGUARD_ENDPOINT);
    let reports: PeerReports = annotation(own, names::ANNOTATION_WIREGUARD_PEERS);
    let listed = candidates.iter().filter_map(|candidate| match candidate.endpoint {
        Endpoint::Address(address) => Some(address),
        Endpoint::Name(..) => None,
    });
    let last = reports.of(&peer.name_any()).and_then(|report| report.endpoint);
    listed.chain(last).map(|at: SocketAddr| at.ip()).filter(|address| !address.is_loopback()).collect()
}

fn annotation<T: std::str::FromStr + Default>(node: &Node, key: &str) -> T {
    node.annotations().get(key).and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The size of the largest ping that is answered without being fragmented.
async fn ping(netns: &Netns, route: &TakenRoute, address: IpAddr) -> Option<u32> {
    let echo = Echo::open(netns, &route.link.name, route.source?).ok()?;
    let sizes = BTreeSet::from_iter(SIZES.into_iter().filter(|size| *size < route.mtu).chain([route.mtu]));
    let number = |size: u32| FIRST_NUMBER + u64::from(size);
    let mut largest = None;
    for _ in 0..ROUNDS {
        for size in sizes.iter().filter(|size| Some(**size) > largest) {
            // A ping that cannot be sent is one without an answer.
            drop(echo.ask(address, number(*size), usize::try_from(*size).ok()?));
        }
        let answers = async {
            while largest != Some(route.mtu)
                && let Ok((from, answered)) = echo.answered().await
            {
                largest = largest
                    .max(sizes.iter().copied().find(|size| from == address && number(*size) == answered));
            }
        };
        if timeout(ROUND_TIME, answers).await.is_ok() {
            break;
        }
    }
    largest
}
