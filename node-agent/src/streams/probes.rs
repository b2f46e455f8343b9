//! Answers `GET /probes` for `litek8s doctor`: this node tries the API's cluster IP, its DNS, the TCP ports and gateways
//! of its VIPs, its pods' target ports, and `hostNetwork` Services of other sites. The targets come from the API's
//! objects, never from the request, and TCP probes send no data. The API and the DNS are also tried from a pod's
//! network, which a firewall treats differently. `?skip=NAMESPACE/NAME,…` leaves out the VIPs of those Services.

mod dns;
mod exchange;
mod gateway;
mod host_network;
mod network;
mod search_domains;
mod target_ports;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::{BoxFuture, join_all};
use http::{Response, StatusCode, Uri};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use litek8s_client::{Client, Selector, list};
use litek8s_crds::{PROBES_PATH, Probe, ProbeFailure, ProbeKind, VipAddress, names};
use litek8s_kernel::Netns;
use litek8s_protocol::reachability::Reachability;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::time::timeout;

use super::{
    Body, ByteStream, CommandIo, Connection, ContainerName, Containers, Document, LogOptions, PeerConnection,
    Refusal, Running,
};
use crate::RuntimeOption;
use crate::component::Context;
use crate::dns::Forwards;

/// The time for one probe. It is longer than the 4 s after which the node's DNS gives up on its forwarders.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time for reading the targets from the API.
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// The most probes of one request.
const MAX_PROBES: usize = 256;

/// Connects a network namespace like a pod's, until the sender is dropped.
pub(crate) type ConnectPod =
    Box<dyn Fn() -> BoxFuture<'static, Result<(Arc<Netns>, oneshot::Sender<()>), String>> + Send + Sync>;

/// The node's containers, with the probes as one more path.
pub(super) struct WithProbes {
    containers: Arc<dyn Containers>,
    client: Client,
    /// The cluster's domain, if this node answers DNS.
    domain: Option<String>,
    forwards: Forwards,
    resolv_conf: PathBuf,
    service_proxy: bool,
    /// `None` on a node that runs no pods.
    connect_pod: Option<ConnectPod>,
    reachability: watch::Receiver<Reachability>,
    /// Held while probes are under way, so that many requests do not multiply them.
    running: Mutex<()>,
}

impl WithProbes {
    pub(super) fn new(
        context: &Context<'_>,
        containers: Arc<dyn Containers>,
        connect_pod: ConnectPod,
        forwards: Forwards,
    ) -> Self {
        let dns = &context.components.dns;
        Self {
            containers,
            client: context.client.clone(),
            domain: dns.dns.then(|| dns.cluster_domain.clone()),
            forwards,
            resolv_conf: dns.resolv_conf.clone(),
            service_proxy: context.components.proxy.service_proxy,
            connect_pod: (context.components.pods.runtime != RuntimeOption::None).then_some(connect_pod),
            reachability: context.reachability.clone(),
            running: Mutex::new(()),
        }
    }

    async fn probes(&self, skipped: &str) -> Result<Document, Refusal> {
        let _running = self.running.lock().await;
        let unavailable = |error: String| {
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, format!("failed to list what to probe: {error}"))
        };
        let targets =
            timeout(API_TIMEOUT, self.targets()).await.map_err(|error| unavailable(error.to_string()))?;
        let (mut targets, sources) = targets.map_err(|error| unavailable(error.to_string()))?;
        targets.retain(|probe| {
            probe.kind != ProbeKind::Vip || skipped.split(',').all(|one| one != probe.service)
        });
        let (mut probes, pings) = tokio::join!(
            join_all(targets.into_iter().take(MAX_PROBES - sources.len()).map(|probe| self.send(probe))),
            join_all(sources.iter().map(gateway::ping)),
        );
        self.repeat_from_pod(&mut probes).await;
        probes.extend(pings.into_iter().flatten());
        Ok(json(&probes))
    }

    /// `peer` is the name of another Node, or empty.
    async fn network(&self, peer: &str) -> Result<Document, Refusal> {
        let routes = async {
            anyhow::ensure!(litek8s_command::is_name(peer), "that is not the name of a Node");
            let own =
                self.client.node().borrow().clone().context("this node's Node has not been read yet")?;
            let peer = timeout(API_TIMEOUT, kube::Api::<Node>::all(self.client.kube()).get(peer)).await??;
            let _running = self.running.lock().await;
            Ok(network::routes(&own, &peer).await?)
        };
        let failed = |error: anyhow::Error| {
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, format!("failed to look up the routes: {error:#}"))
        };
        let peer = if peer.is_empty() { None } else { Some(routes.await.map_err(failed)?) };
        Ok(json(&network::Network { service_proxy: self.service_proxy, peer }))
    }

    /// The probes of Services, and one VIP of each VipNetwork from which to ping its gateway.
    async fn targets(&self) -> kube::Result<(Vec<Probe>, Vec<VipAddress>)> {
        let kube = self.client.kube();
        let services: Vec<Service> = list(&kube, Selector::all()).await?;
        let mut addresses: Vec<VipAddress> = match list(&kube, Selector::all()).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Vec::new(),
            listed => listed?,
        };
        let mut all = targets(&services, &addresses, self.client.node_name());
        let slices: Vec<EndpointSlice> = list(&kube, Selector::all()).await?;
        let peers = self.reachability.borrow().clone();
        if self.service_proxy && peers.peers().any(|(_, peer)| !peer.on_link) {
            let nodes: Vec<Node> = list(&kube, Selector::all()).await?;
            all.extend(host_network::targets(&services, &slices, &nodes, &peers));
        }
        all.extend(target_ports::targets(&slices, self.client.node_name()));
        if self.domain.is_none() {
            all.retain(|probe| !matches!(probe.kind, ProbeKind::ClusterDns | ProbeKind::ForwardedDns));
        } else if !(self.forwards)() {
            all.retain(|probe| probe.kind != ProbeKind::ForwardedDns);
        }
        addresses.retain(|address| address.spec.node == self.client.node_name() && is_ready(address));
        let networks = if addresses.is_empty() { Vec::new() } else { list(&kube, Selector::all()).await? };
        Ok((all, gateway::sources(addresses, &networks).take(MAX_PROBES / 4).collect()))
    }

    async fn send(&self, mut probe: Probe) -> Probe {
        let is_forwarded = probe.kind == ProbeKind::ForwardedDns;
        let searched = if is_forwarded { litek8s_dns::search_domains(&self.resolv_conf) } else { Vec::new() };
        let (failure, wildcard) = tokio::join!(
            exchange::send(&probe, self.domain.as_deref().unwrap_or_default(), None),
            search_domains::find_wildcard(probe.target, &searched),
        );
        probe.failure = wildcard.or(failure);
        probe
    }

    /// A probe of the API or of the cluster's DNS counts as answered only if a pod gets an answer too.
    async fn repeat_from_pod(&self, probes: &mut [Probe]) {
        let mut answered = Vec::from_iter(probes);
        answered.retain(|probe| {
            matches!(probe.kind, ProbeKind::Api | ProbeKind::ClusterDns) && probe.failure.is_none()
        });
        let Some(connect) = self.connect_pod.as_ref().filter(|_| !answered.is_empty()) else { return };
        let (pod, domain) = (&connect().await, self.domain.as_deref().unwrap_or_default());
        let mut attempts = Vec::new();
        for probe in answered {
            attempts.push(async move {
                let why = match pod {
                    Ok((netns, _)) => {
                        exchange::send(probe, domain, Some(&**netns)).await.map(|why| why.to_string())
                    }
                    Err(error) => Some(format!("no pod can be connected: {error}")),
                };
                probe.unsent = pod.is_err();
                probe.failure =
                    why.map(|why| ProbeFailure::Failed(format!("it answers the node, but not a pod: {why}")));
            });
        }
        join_all(attempts).await;
    }
}

fn json(answer: &impl serde::Serialize) -> Document {
    Document { content_type: "application/json", body: serde_json::to_vec(answer).unwrap_or_default().into() }
}

/// The value of a parameter of the query; empty if there is none.
fn parameter(uri: &Uri, name: &str) -> String {
    let mut all = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    all.find(|(key, _)| key == name).map(|(_, value)| value.into_owned()).unwrap_or_default()
}

/// All that `node` can probe.
fn targets(services: &[Service], addresses: &[VipAddress], node: &str) -> Vec<Probe> {
    let spec = |namespace: &str, name: &str| {
        let mut all = services.iter().filter(|service| service.metadata.name.as_deref() == Some(name));
        all.find(|service| service.metadata.namespace.as_deref() == Some(namespace))?.spec.as_ref()
    };
    let mut probes = Vec::new();
    for (kind, namespace, name, port) in [
        (ProbeKind::Api, "default", "kubernetes", 443),
        (ProbeKind::ClusterDns, "kube-system", "kube-dns", 53),
        (ProbeKind::ForwardedDns, "kube-system", "kube-dns", 53),
    ] {
        let ip = spec(namespace, name).and_then(|spec| spec.cluster_ip.as_deref()?.parse::<IpAddr>().ok());
        probes
            .extend(ip.map(|ip| Probe::new(kind, format!("{namespace}/{name}"), SocketAddr::new(ip, port))));
    }
    let own = addresses.iter().filter(|address| address.spec.node == node && is_ready(address));
    for (address, service) in
        own.flat_map(|one| one.services().into_iter().map(move |service| (one, service)))
    {
        let (namespace, name) = (&service.namespace, &service.name);
        let Ok(vip) = address.spec.virtual_cidr.parse::<IpNet>() else { continue };
        let ports = spec(namespace, name).and_then(|spec| spec.ports.as_ref()).into_iter().flatten();
        let tcp = ports.filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
        for port in tcp.filter_map(|port| u16::try_from(port.port).ok()) {
            probes.push(Probe::new(
                ProbeKind::Vip,
                format!("{namespace}/{name}"),
                SocketAddr::new(vip.addr(), port),
            ));
        }
    }
    probes
}

fn is_ready(address: &VipAddress) -> bool {
    let mut conditions = address.status.iter().flat_map(|status| &status.conditions);
    !address.is_withdrawn()
        && conditions.any(|condition| condition.type_ == names::CONDITION_READY && condition.status == "True")
}

impl Containers for WithProbes {
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Document, Refusal>> {
        if path == PROBES_PATH { Box::pin(self.probes("")) } else { self.containers.get(path) }
    }

    fn respond<'a>(&'a self, uri: &'a Uri) -> BoxFuture<'a, Result<Response<Body>, Refusal>> {
        match uri.path().trim_end_matches('/') {
            PROBES_PATH => Box::pin(async { self.probes(&parameter(uri, "skip")).await.map(Response::from) }),
            network::PATH => {
                Box::pin(async { self.network(&parameter(uri, "peer")).await.map(Response::from) })
            }
            _ => self.containers.respond(uri),
        }
    }

    fn logs<'a>(
        &'a self,
        of: &'a ContainerName,
        options: &'a LogOptions,
    ) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        self.containers.logs(of, options)
    }

    fn exec<'a>(
        &'a self,
        of: &'a ContainerName,
        command: Vec<String>,
        io: CommandIo,
    ) -> BoxFuture<'a, Result<Running, Refusal>> {
        self.containers.exec(of, command, io)
    }

    fn attach<'a>(&'a self, to: &'a ContainerName, io: CommandIo) -> BoxFuture<'a, Result<Running, Refusal>> {
        self.containers.attach(to, io)
    }

    fn connect<'a>(
        &'a self,
        namespace: &'a str,
        pod: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Box<dyn Connection>, Refusal>> {
        self.containers.connect(namespace, pod, port)
    }

    fn dial<'a>(&'a self, to: SocketAddr) -> BoxFuture<'a, Result<Box<dyn Connection>, Refusal>> {
        self.containers.dial(to)
    }

    fn post<'a>(&'a self, uri: &'a Uri, body: ByteStream) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        self.containers.post(uri, body)
    }

    fn serve_peer(&self, connection: PeerConnection) -> BoxFuture<'_, std::io::Result<()>> {
        self.containers.serve_peer(connection)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_node_probes_the_tcp_ports_of_its_own_ready_vips() {
        let address = |ip: &str, node: &str, ready: &str| {
            from_value(json!({"metadata": {"name": ip},
                "spec": {"service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "lan", "node": node,
                    "interface": "eth1", "virtualCIDR": format!("{ip}/24"), "gatewayIP": "203.0.113.254",
                    "firewallMark": 1, "routeTable": 1, "routingPriority": 1},
                "status": {"conditions": [{"type": "Ready", "status": ready, "reason": "R", "message": "",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"}]}}))
            .unwrap()
        };
        let addresses = [
            address("203.0.113.1", "a", "True"),
            address("203.0.113.2", "b", "True"),
            address("203.0.113.3", "a", "False"),
        ];
        let services = [
            json!({"metadata": {"namespace": "default", "name": "kubernetes"}, "spec": {"clusterIP": "10.43.0.1"}}),
            json!({"metadata": {"namespace": "other", "name": "web"}, "spec": {"ports": [{"port": 22}]}}),
            json!({"metadata": {"namespace": "shop", "name": "web"},
                "spec": {"ports": [{"port": 80}, {"port": 53, "protocol": "UDP"}]}}),
        ];
        let found = targets(&services.map(|service| from_value(service).unwrap()), &addresses, "a");
        let found: Vec<String> =
            found.iter().map(|probe| format!("{} {}", probe.service, probe.target)).collect();
        assert_eq!(found, ["default/kubernetes 10.43.0.1:443", "shop/web 203.0.113.1:80"]);
    }
}
