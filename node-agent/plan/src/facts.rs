//! The inputs of a plan: the VIPs of this node, the gateways, the cluster's networks and the node's interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{AllowedIp, Family, Gateway, NextHop, NoNextHop, Observed, PeerKey, Tunnel, merged};

/// The dummy interface that kube-proxy in IPVS mode gives the addresses of all Services, VIPs included. It belongs to
/// no network and answers no neighbour.
pub const IPVS_INTERFACE: &str = "kube-ipvs0";

/// Everything that a plan depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// The bits of the packet mark that belong to us (`VipConfig.spec.firewallMarkMask`).
    pub mask: u32,
    /// `VipConfig.spec.clusterCIDRs`: packets to these networks never get a VIP as their source.
    pub cluster_networks: Vec<IpNet>,
    /// The addresses of all nodes. They count as cluster networks, so that a pod's packets to the API server or to an
    /// endpoint in a node's own network do not leave with a VIP.
    pub node_addresses: Vec<IpAddr>,
    /// The VIPs placed on this node.
    pub vips: Vec<Vip>,
    /// All gateways of the cluster.
    #[serde(default)]
    pub gateways: Vec<Gateway>,
    /// The addresses at which the agent reaches the API server. They are exempt from gateways.
    #[serde(default)]
    pub api_servers: BTreeSet<IpAddr>,
    /// The kernel's current next hop for each gateway pod, or the reason why there is none.
    #[serde(skip)]
    pub hops: BTreeMap<IpAddr, Result<NextHop, NoNextHop>>,
    /// The hardware addresses of gateway pods on this node, by their addresses.
    #[serde(skip)]
    pub hardware: BTreeMap<IpAddr, Mac>,
    /// Pods of this node that may never leave with the node's address.
    #[serde(default)]
    pub guarded: BTreeSet<IpAddr>,
    /// The interfaces of this node, by name.
    #[serde(skip)]
    pub interfaces: BTreeMap<String, Interface>,
    /// Whether the addresses may be renewed, because the agent can reach the API server or a neighbour. On an isolated
    /// node they expire.
    #[serde(skip)]
    pub in_company: bool,
    /// VIPs (`namespace/name`) whose address another host on the network has, or may have.
    #[serde(skip)]
    pub contested: BTreeMap<String, Contest>,
    /// Addresses that are VIPs of this node or recently were. Once one has left, packets with it as their source are
    /// misdirected: the neighbours do not know yet that it moved.
    #[serde(skip)]
    pub lately: BTreeSet<IpAddr>,
    /// The WireGuard interfaces of other programs, without the allowed IPs that we added.
    #[serde(skip)]
    pub tunnels: BTreeMap<String, Tunnel>,
    /// The allowed IPs that we added, each with its current peer.
    #[serde(skip)]
    pub allowed_ips: BTreeMap<AllowedIp, PeerKey>,
    /// VIPs (`namespace/name`) and gateways (`name`) that the kernel refused earlier, with its error. They are left out
    /// until it is time to try them again.
    #[serde(skip)]
    pub excluded: BTreeMap<String, String>,
    /// Gateways whose route the kernel refused, with its error. They stay closed until it is time to try again.
    #[serde(skip)]
    pub closed: BTreeMap<String, String>,
}

impl Facts {
    /// The networks of pods and Services, and the nodes, without overlaps.
    pub fn cluster(&self) -> Vec<IpNet> {
        merged(
            self.cluster_networks.iter().copied().chain(self.node_addresses.iter().copied().map(IpNet::from)),
        )
    }

    /// Takes over the parts of the kernel's state that a plan depends on. The next hops of pods are resolved
    /// separately.
    pub fn see(&mut self, observed: &Observed) {
        self.interfaces.clone_from(&observed.interfaces);
        self.tunnels.clone_from(&observed.tunnels);
        self.allowed_ips.clone_from(&observed.allowed_ips);
    }
}

/// A VIP as its VipAddress describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vip {
    /// `namespace/name` of the VipAddress.
    pub name: String,
    /// The VIP's number within its Service; it is part of the address label.
    pub index: u32,
    /// The interface it belongs on.
    pub interface: String,
    /// The address with the prefix length of its network.
    pub virtual_cidr: IpNet,
    /// The router of the VIP's network. Without one, only hosts of that network are reachable.
    pub gateway: Option<IpAddr>,
    /// The client networks beyond the router that use this VIP.
    pub source_cidrs: Vec<IpNet>,
    /// Whether its network is detected. Every request that the router delivers is then answered through the router,
    /// whatever `source_cidrs` says. The VIP's table has the route for that, and the caller marks those replies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detected: bool,
    /// The packet mark, within the mask.
    pub mark: u32,
    /// The number of the VIP's route table.
    pub table: u32,
    /// The priority of the rule that leads to the table.
    pub priority: u32,
    /// Whether pods may use the VIP as their source.
    #[serde(default)]
    pub egress: bool,
    /// The pods that leave with this VIP as their source; empty unless egress is on. Pods of the other address family
    /// are ignored.
    pub endpoints: BTreeSet<IpAddr>,
}

impl Vip {
    /// The address alone.
    pub fn address(&self) -> IpAddr {
        self.virtual_cidr.addr()
    }

    /// Whether routers learn of it by BGP. It is a host address then, and its gateway is outside its network.
    pub fn is_routed(&self) -> bool {
        is_host(self.virtual_cidr)
    }

    /// The family of the address.
    pub fn family(&self) -> Family {
        Family::of(self.address())
    }

    /// What its packets reach on `interface` without the gateway. Neighbours send to a routed VIP by their router, and
    /// one with a stateful firewall has to see the replies too.
    pub fn on_link(&self, interface: &Interface) -> IpNet {
        match self.gateway.filter(|_| self.is_routed()) {
            Some(router) if interface.foreign.iter().any(|own| own.addr() == router) => {
                interface.network_of(router)
            }
            Some(router) => router.into(),
            None => self.virtual_cidr.trunc(),
        }
    }

    /// Whether it has clients that a strict reverse path filter on `interface` may find only in the VIP's table.
    pub fn needs_src_valid_mark(&self, interface: &Interface) -> bool {
        interface.rp_filter == 1
            && self.family() == Family::V4
            && self.source_cidrs.iter().any(|source| !self.virtual_cidr.contains(source))
    }

    /// Whether a strict reverse path filter on `interface` should look into the VIP's table. That is so for a detected
    /// network too, although the node's own routes usually suffice there.
    pub fn uses_src_valid_mark(&self, interface: &Interface) -> bool {
        self.needs_src_valid_mark(interface)
            || (self.detected && interface.rp_filter == 1 && self.family() == Family::V4)
    }

    /// The pods that leave with this VIP as their source.
    pub fn pods(&self) -> impl Iterator<Item = IpAddr> {
        self.endpoints.iter().copied().filter(|pod| Family::of(*pod) == self.family())
    }
}

pub(crate) fn is_host(address: IpNet) -> bool {
    address.prefix_len() == address.max_prefix_len()
}

/// A hardware address.
pub type Mac = [u8; 6];

/// The result of asking the network about an address of ours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contest {
    /// The agent is still asking whether another host has the address.
    Asking,
    /// The host with this hardware address has it.
    Held(Mac),
    /// The host with this hardware address claims the address too, since it was put in place here.
    Claimed(Mac),
}

/// The relevant state of a network interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interface {
    /// Whether it is administratively up.
    pub up: bool,
    /// Whether it has a carrier.
    pub carrier: bool,
    /// How often it gained its carrier; this reveals a short interruption.
    pub carrier_ups: u32,
    /// The kernel's interface index.
    pub index: u32,
    /// Its hardware address, if that has six bytes.
    pub mac: Option<Mac>,
    /// The effective IPv4 reverse path filter: the larger of `all` and the interface's own setting.
    pub rp_filter: u8,
    /// Whether the reverse path filter takes the packet's mark into account (`src_valid_mark` of `all` or of the
    /// interface).
    pub src_valid_mark: bool,
    /// Whether a secondary IPv4 address takes over when the subnet's primary one is deleted (`all` or the interface's
    /// own setting).
    pub promote_secondaries: bool,
    /// The effective `arp_ignore`: the larger of `all` and the interface's own setting. 0 answers on every interface
    /// for every address of the node, 8 never answers.
    pub arp_ignore: u8,
    /// Addresses that were not added by the agent.
    pub foreign: BTreeSet<IpNet>,
}

impl Interface {
    /// The node's network on this interface that contains `router`; without one, that address alone.
    pub fn network_of(&self, router: IpAddr) -> IpNet {
        self.foreign.iter().find(|own| own.contains(&router)).map_or_else(|| router.into(), IpNet::trunc)
    }
}
