//! Decides which addresses are clients of which gateway, and where each gateway leads from this node. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use litek8s_dns::{Clients, Forwarding};
use litek8s_plan::mesh::pod_side;
use litek8s_plan::{Family, Mac, NextHop, NoNextHop, merged};
use litek8s_protocol::reachability::Reachability;

use super::local::{Attachments, Local};
use crate::client_gateways::{ClientGateway, ClientGateways};
use crate::pod_attribution::LocalPod;

/// The VXLAN link, and its UDP port.
pub(super) const LINK: &str = "litek8s-gw";
pub(super) const PORT: u16 = 8474;
/// No unprivileged process can send from these, and NAT never chooses them.
pub(super) const SOURCE_PORTS: (u16, u16) = (512, 599);
pub(super) const DNS_PORT: u16 = 53;
/// The bit of a packet's mark that keeps it away from the gateways, as a reply has to be.
pub(super) const EXEMPT: u32 = litek8s_crds::names::MARK_GATEWAY_EXEMPT;
/// The mark of a packet from behind a gateway, until it has passed the source checks in the table `raw`. The second bit
/// is kube-proxy's, which sets and reads it only later.
pub(super) const SOURCE_CHECK: u32 = EXEMPT | 0x8000;
/// The number of the kernel's main table, which no gateway can have.
pub(super) const NO_GATEWAY: u32 = 254;
const RELAY_PORT: u16 = 10253;

/// This node.
pub(super) struct Host {
    pub(super) name: String,
    pub(super) in_mesh: bool,
    pub(super) beside_kubelet: bool,
}

/// What the kernel says.
#[derive(Default)]
pub(super) struct Observed {
    /// To the gateway pods of this node.
    pub(super) hops: BTreeMap<IpAddr, Result<NextHop, NoNextHop>>,
    /// Of those next hops that have answered.
    pub(super) hardware: BTreeMap<IpAddr, Mac>,
    pub(super) has_cilium: bool,
}

/// What the kernel has refused of a plan.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Failures {
    pub(super) ruleset: Option<String>,
    pub(super) other: Option<String>,
}

impl Failures {
    pub(super) fn any(&self) -> bool {
        self.ruleset.is_some() || self.other.is_some()
    }
}

/// Where a gateway's packets go.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Exit {
    Pod(NextHop),
    /// From the first tunnel endpoint to the second.
    Node(IpAddr, IpAddr),
    /// With the reason, if the gateway has a pod.
    Closed(Option<String>),
}

pub(super) struct Placed<'a> {
    pub(super) gateway: &'a ClientGateway,
    pub(super) exit: Exit,
    /// In both families.
    pub(super) clients: BTreeSet<IpAddr>,
    /// The address from which the node asks the gateway's name servers. It is one of the clients.
    pub(super) resolver: Option<IpAddr>,
}

pub(super) struct Plan<'a> {
    pub(super) host: &'a Host,
    pub(super) known: &'a ClientGateways,
    pub(super) local: &'a Local,
    pub(super) observed: &'a Observed,
    pub(super) gateways: Vec<Placed<'a>>,
    /// What clients reach directly. The address of a Service is translated before that is decided.
    pub(super) cluster: Vec<IpNet>,
    /// An address in these networks may be a client's, unless it is `identified`.
    pub(super) unidentified: Vec<IpNet>,
    pub(super) identified: BTreeSet<IpAddr>,
    /// Whether the network plugin ignores `podCIDRs`. The pods of other nodes are unidentified then.
    pub(super) has_own_pools: bool,
}

/// An address of this node that stands for a route table, from the reserved 240.0.0.0/4 or the retired fec0::/10. No
/// packet leaves the node with it.
pub(super) fn own_address(family: Family, table: u32) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::from_bits(254 << 24 | table).into(),
        Family::V6 => Ipv6Addr::from_bits(0xfec0_6c38 << 96 | u128::from(table)).into(),
    }
}

/// Where the node answers in place of a DNS Service of this family.
pub(super) fn relay_address(family: Family) -> SocketAddr {
    SocketAddr::new(own_address(family, NO_GATEWAY), RELAY_PORT)
}

impl<'a> Plan<'a> {
    pub(super) fn new(
        host: &'a Host,
        known: &'a ClientGateways,
        local: &'a Local,
        attached: &Attachments,
        observed: &'a Observed,
        reachability: &Reachability,
    ) -> Self {
        let reported = local.pods.values().filter(|pod| !pod.host_network);
        let pods: Vec<(IpAddr, &LocalPod)> = reported
            .flat_map(|pod| pod.addresses.iter().map(move |address| (*address, pod)))
            .filter(|(address, _)| !attached.contains_key(address))
            .chain(attached.iter().filter_map(|(address, uid)| Some((*address, local.pods.get(uid)?))))
            .collect();
        let own = known.nodes.get(&host.name).map(|node| node.pod_networks.clone()).unwrap_or_default();
        let has_own_pools = host.beside_kubelet
            && (own.is_empty() || pods.iter().any(|(address, _)| !contains(&own, *address)));
        let unidentified = match (host.beside_kubelet, has_own_pools) {
            (true, true) => known.cluster_networks.clone(),
            (true, false) => own,
            (false, _) => {
                let is_unknown =
                    |uid: &String| !local.is_listed && !uid.is_empty() && !local.pods.contains_key(uid);
                attached
                    .iter()
                    .filter(|(_, uid)| is_unknown(uid))
                    .map(|(address, _)| IpNet::from(*address))
                    .collect()
            }
        };
        let of_nodes = known.nodes.iter().flat_map(|(name, node)| {
            // Services lead straight to a node that this one has found on its LAN.
            let on_link = reachability.peer(name).is_some_and(|peer| peer.on_link);
            let confirmed =
                node.addresses.iter().filter(move |ip| on_link || !known.unconfirmed_nodes.contains(ip));
            confirmed.copied().map(IpNet::from).chain(node.pod_networks.iter().copied())
        });
        let configured =
            known.cluster_networks.iter().copied().filter(|_| host.beside_kubelet && !host.in_mesh);
        let (cluster, identified) =
            (merged(of_nodes.chain(configured)), pods.iter().map(|pod| pod.0).collect());
        let mut plan = Self {
            host,
            known,
            local,
            observed,
            gateways: Vec::new(),
            cluster,
            unidentified,
            identified,
            has_own_pools,
        };
        for gateway in &known.gateways {
            let selected = pods.iter().filter(|(_, pod)| gateway.spec.is_client(&pod.namespace, &pod.labels));
            let mut clients: BTreeSet<IpAddr> = selected.map(|(address, _)| *address).collect();
            let resolves =
                !clients.is_empty() && gateway.refused.is_none() && !plan.name_servers(gateway).is_empty();
            let resolver =
                resolves.then(|| own_address(Family::of(gateway.destination.addr()), gateway.table));
            clients.extend(resolver);
            let exit = plan.exit(gateway, reachability);
            plan.gateways.push(Placed { gateway, exit, clients, resolver });
        }
        plan
    }

    /// One pod carries all of a node's clients, so that they keep one outside address: its own, or else the oldest.
    fn exit(&self, gateway: &ClientGateway, reachability: &Reachability) -> Exit {
        let mut pods: Vec<_> = gateway.pods.iter().filter(|_| gateway.refused.is_none()).collect();
        pods.sort_by_key(|(node, _)| *node != self.host.name);
        let mut failure = None;
        for (node, address) in pods {
            let why = match (self.observed.hops.get(address), self.tunnel_to(node)) {
                (Some(Ok(hop)), _) => return Exit::Pod(hop.clone()),
                (Some(Err(why)), _) => why.to_string(),
                (None, _) if reachability.is_unreachable(node) => format!("its node {node} is unreachable"),
                (None, Some((local, remote))) => return Exit::Node(local, remote),
                (None, None) => format!("its node {node} has no address of this node's families"),
            };
            failure.get_or_insert(format!("pod {address}: {why}"));
        }
        Exit::Closed(failure)
    }

    /// A node's tunnel endpoint. That in the mesh is reached through NAT, and encrypted.
    pub(super) fn endpoint(&self, node: &str, family: Family) -> Option<IpAddr> {
        let (node, fits) = (self.known.nodes.get(node)?, |address: &IpAddr| Family::of(*address) == family);
        match self.host.in_mesh {
            true => node.pod_networks.iter().copied().map(pod_side).find(fits),
            false => node.addresses.iter().copied().find(fits),
        }
    }

    /// The endpoints of this node and of another.
    pub(super) fn tunnel_to(&self, node: &str) -> Option<(IpAddr, IpAddr)> {
        let ends = |family| self.endpoint(&self.host.name, family).zip(self.endpoint(node, family));
        Family::ALL.into_iter().find_map(ends).filter(|_| node != self.host.name)
    }

    /// The source that the gateway pod sees. Its node has to find the way back from the Nodes alone.
    pub(super) fn source(&self, client: IpAddr) -> IpAddr {
        let is_routed =
            self.known.nodes.get(&self.host.name).is_some_and(|own| contains(&own.pod_networks, client));
        self.endpoint(&self.host.name, Family::of(client)).filter(|_| !is_routed).unwrap_or(client)
    }

    pub(super) fn defaults(&self) -> impl Iterator<Item = &Placed<'a>> {
        self.gateways.iter().filter(|placed| placed.gateway.spec.is_default_route())
    }

    /// The addresses that reach nothing outside the cluster without a gateway.
    pub(super) fn confined(&self) -> BTreeSet<IpAddr> {
        self.defaults().flat_map(|placed| placed.clients.iter().copied()).collect()
    }

    /// The DNS Services in whose place the node answers.
    pub(super) fn relayed(&self) -> BTreeSet<IpAddr> {
        self.defaults().next().map(|_| self.local.foreign_dns.clone()).unwrap_or_default()
    }

    /// Without those in the cluster, which the gateway does not lead to.
    pub(super) fn name_servers(&self, gateway: &ClientGateway) -> Vec<SocketAddr> {
        let texts = gateway.spec.clients.iter().flat_map(|clients| &clients.name_servers);
        let outside = texts.filter_map(|text| text.parse().ok()).filter(|one| !contains(&self.cluster, *one));
        outside.filter(|one: &IpAddr| !one.is_loopback()).map(|one| SocketAddr::new(one, DNS_PORT)).collect()
    }

    pub(super) fn dns(&self) -> Clients {
        let mut listed = BTreeMap::new();
        let mut defaults: Vec<_> = self.defaults().collect();
        defaults.sort_by_key(|placed| placed.resolver.is_none());
        for placed in defaults {
            let servers =
                placed.resolver.map(|_| self.name_servers(placed.gateway)).unwrap_or_default().into();
            let source = placed.resolver.unwrap_or(own_address(Family::V4, NO_GATEWAY));
            let forwarding = Forwarding::Gateway { source, servers };
            for client in &placed.clients {
                listed.entry(*client).or_insert_with(|| forwarding.clone());
            }
        }
        for address in &self.identified {
            listed.entry(*address).or_insert(Forwarding::Unrestricted);
        }
        Clients::new(
            listed,
            if self.unidentified.is_empty() { Forwarding::Unrestricted } else { Forwarding::Unknown },
        )
    }
}

pub(super) fn contains(networks: &[IpNet], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&address))
}
