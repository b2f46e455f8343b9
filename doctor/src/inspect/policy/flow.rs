//! What happens to a connection apart from policies: where it enters, which source it gets, and what stops it. Pure.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use litek8s_controllers::cidr;
use litek8s_crds::{MeshPeer, VipGateway, names};
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::{node_addresses, pod_addresses};

use crate::inspect::doctor::Reported;
use crate::inspect::objects::{is_client, is_pod_ready, key};
use crate::inspect::snapshot::Snapshot;

/// Who has an address.
#[derive(Debug, Clone, Copy)]
pub(super) enum Party<'a> {
    Pod(&'a Pod),
    Node(&'a Node),
    Peer(&'a MeshPeer),
    /// The nodes' own DNS.
    Dns,
    Outside,
}

impl<'a> Party<'a> {
    pub(super) fn at(snapshot: &'a Snapshot, model: &Model<'a>, address: IpAddr) -> Self {
        let node =
            || snapshot.nodes.iter().find(|node| node_addresses(node).contains(&address)).map(Self::Node);
        let peer = || {
            snapshot.mesh_peers.iter().find(|peer| peer.addresses().any(|own| own == address)).map(Self::Peer)
        };
        let other = if snapshot.dns_addresses().contains(&address) { Self::Dns } else { Self::Outside };
        model.pod_at(address).map(Self::Pod).or_else(node).or_else(peer).unwrap_or(other)
    }

    pub(super) fn name(self) -> String {
        match self {
            Self::Pod(pod) => format!("pod {}", key(pod)),
            Self::Node(node) => format!("node {}", node.name_any()),
            Self::Peer(peer) => format!("MeshPeer {}", peer.name_any()),
            Self::Dns => "the cluster's DNS".to_owned(),
            Self::Outside => "outside".to_owned(),
        }
    }

    /// The first node that its packets pass.
    pub(super) fn node(self) -> Option<String> {
        match self {
            Self::Pod(pod) => pod.spec.as_ref()?.node_name.clone(),
            Self::Node(node) => Some(node.name_any()),
            Self::Peer(peer) => Some(peer.status.as_ref()?.relay.clone()),
            Self::Dns | Self::Outside => None,
        }
    }
}

/// A connection on one way from a client to a server.
#[derive(Debug, Clone)]
pub(super) struct Flow {
    /// As the policies of the client see it.
    pub(super) sent: Connection,
    /// As those of the server see it.
    pub(super) received: Connection,
    /// The Service that leads there, as `NAMESPACE/NAME`.
    pub(super) service: Option<String>,
    /// The node that translates the Service's address, unless it is the client's own.
    pub(super) entry: Option<String>,
    /// Why the source is replaced.
    pub(super) translation: Option<String>,
    /// The gateway that it takes, in words.
    pub(super) gateway: Option<String>,
    /// The node that sends it to the API server that its agent uses, past any gateway.
    pub(super) redirected_by: Option<String>,
    /// Why it does not arrive, whatever the policies say.
    pub(super) dropped: Option<String>,
}

impl Flow {
    pub(super) fn direct(connection: Connection) -> Self {
        Self {
            sent: connection,
            received: connection,
            service: None,
            entry: None,
            translation: None,
            gateway: None,
            redirected_by: None,
            dropped: None,
        }
    }

    /// Gives it the source with which `node` sends to its server.
    pub(super) fn masquerade(&mut self, node: &Node, server: Party<'_>, why: String) {
        let in_mesh = matches!(server, Party::Pod(_))
            && node.annotations().contains_key(names::ANNOTATION_WIREGUARD_PUBLIC_KEY);
        let networks = node.spec.iter().filter(|_| in_mesh).flat_map(|spec| spec.pod_cidrs.iter().flatten());
        let first_hosts = networks
            .filter_map(|text| cidr::network(text))
            .filter_map(|net| net.hosts().find(|host| *host != net.network()));
        let source =
            of_family(&Vec::from_iter(first_hosts.chain(node_addresses(node))), self.received.destination);
        if let Some(source) = source.filter(|source| *source != self.received.source) {
            (self.received.source, self.translation) = (source, Some(why));
        }
    }

    /// Applies the routes of the mesh and the gateways.
    pub(super) fn route(&mut self, snapshot: &Snapshot, model: &Model<'_>) {
        let [client, server] =
            [self.sent.source, self.sent.destination].map(|address| Party::at(snapshot, model, address));
        let dropped = match (client, server) {
            _ if self.redirected_by.is_some() => None,
            (_, Party::Peer(_)) => Some("nothing can open a connection to a MeshPeer".to_owned()),
            (Party::Peer(_), Party::Node(_) | Party::Outside)
                if self.service.is_none() || self.entry.is_some() =>
            {
                Some("a MeshPeer reaches only pods and cluster IPs".to_owned())
            }
            (Party::Peer(peer), _) => {
                peer.findings().first().map(|found| format!("the MeshPeer is not ready: {}", found.message))
            }
            (Party::Node(node), Party::Pod(_)) if client.node() != server.node() && self.entry.is_none() => {
                self.masquerade(
                    node,
                    server,
                    "a node uses its address in the pod network when it sends through the mesh".to_owned(),
                );
                None
            }
            (Party::Pod(_), Party::Pod(_) | Party::Node(_)) if self.asks_another_resolver() => {
                default_route(snapshot, client).map(|name| {
                    format!("a client of VipGateway {name} can send DNS queries only to the cluster's DNS")
                })
            }
            (Party::Pod(_) | Party::Node(_), Party::Outside) => self.leave(snapshot, client).err(),
            _ => None,
        };
        self.dropped = self.dropped.take().or(dropped);
    }

    fn asks_another_resolver(&self) -> bool {
        self.sent.port.is_some_and(|port| port.number == 53)
            && self.service.as_deref() != Some("kube-system/kube-dns")
    }

    /// Takes the gateway for the destination, if there is one. An error says why there is no route.
    fn leave(&mut self, snapshot: &Snapshot, client: Party<'_>) -> Result<(), String> {
        let destination = self.sent.destination;
        let is_chosen = |gateway: &VipGateway| matches!(client, Party::Pod(pod) if is_client(gateway, pod));
        let applies = |gateway: &&VipGateway| {
            let mut conditions = gateway.status.iter().flat_map(|status| &status.conditions);
            let is_refused = conditions.any(|found| found.type_ == "Accepted" && found.status == "False");
            let is_own = matches!(client, Party::Pod(pod) if gateway.spec.is_gateway_pod(&pod.namespace().unwrap_or_default(), pod.labels()));
            cidr::network(&gateway.spec.destination_cidr)
                .is_some_and(|network| network.contains(&destination))
                && (is_chosen(gateway) || (gateway.spec.clients.is_none() && !is_refused && !is_own))
        };
        let mut confining = default_route(snapshot, client);
        let usable = snapshot
            .gateways
            .iter()
            .filter(applies)
            .filter(|gateway| confining.is_none() || is_chosen(gateway));
        let mut first = usable.min_by_key(|gateway| (!is_chosen(gateway), gateway.spec.routing_priority));
        let excepts = |gateway: &VipGateway| gateway.spec.exceptions().any(|one| one.contains(&destination));
        if first.is_some_and(excepts) && !self.asks_another_resolver() {
            let for_all = snapshot.gateways.iter().filter(applies).filter(|gateway| !is_chosen(gateway));
            (first, confining) = (for_all.min_by_key(|gateway| gateway.spec.routing_priority), None);
        }
        let Some(gateway) = first else {
            let only = |name: String| {
                format!(
                    "the pod can leave the cluster only through VipGateway {name}, which serves the \
                     other IP family"
                )
            };
            return confining.map(only).map_or(Ok(()), Err);
        };
        let mut pods = snapshot.gateway_pods(gateway);
        pods.retain(|pod| of_family(&pod_addresses(pod), destination).is_some());
        let any_ready = pods.iter().copied().any(is_pod_ready);
        pods.retain(|pod| is_pod_ready(pod) == any_ready);
        let is_near = |pod: &&Pod| Party::Pod(pod).node() == client.node();
        if pods.iter().any(is_near) {
            pods.retain(is_near);
        }
        if pods.is_empty() {
            return Err(format!("VipGateway {} has no pod, and there is no other route", gateway.name_any()));
        }
        let pods = Vec::from_iter(pods.into_iter().map(key)).join(" or ");
        let doubt = if any_ready { "" } else { ", which is not ready" };
        self.gateway = Some(format!("VipGateway {}, through pod {pods}{doubt}", gateway.name_any()));
        Ok(())
    }
}

/// The name of a gateway that is the client's default route, in either family.
fn default_route(snapshot: &Snapshot, client: Party<'_>) -> Option<String> {
    let Party::Pod(pod) = client else { return None };
    Some(
        snapshot
            .gateways
            .iter()
            .find(|gateway| gateway.spec.is_default_route() && is_client(gateway, pod))?
            .name_any(),
    )
}

/// The first of `addresses` that has the family of `other`.
pub(super) fn of_family(addresses: &[IpAddr], other: IpAddr) -> Option<IpAddr> {
    addresses.iter().copied().find(|address| address.is_ipv4() == other.is_ipv4())
}
