//! Describes the network of a cluster: members, cables, addresses and routes. The module `network` builds it.
//!
//! ```text
//!            lan (bridges without addresses)
//!            br-lan 192.0.2.0/24      br-public 203.0.113.0/24      br-home-i: the network behind a router
//!                   2001:db8:192::/64           2001:db8:113::/64
//!   server ── eth0 .250, server-2 ── eth0 .249, …, witness ── eth0 .245
//!   node-i ── eth0 .i ──┘                └── eth1 of node-i (no address but VIPs)
//!   home-i ── eth0 .(100+i) ── NAT ── eth1 .1 ── nodes .2, .3, … of 10.99.0.0/24, which every home has
//!  outside ── eth0 .254 (the default route) and eth1 .254,
//!             far client 198.51.100.1 and 2001:db8:51::1 on lo
//! ```
//!
//! A home with other homes behind it represents a provider's network and uses 100.64.0.0/24. A home whose router only
//! filters uses the public addresses 198.18.i.0/24. A home with IPv6 uses 2001:db8:99:i::/64. IPv6 addresses end in the
//! same number as their IPv4 counterparts. On a machine without IPv6, only the IPv4 half is built. With
//! `--like-installer`, a server that is a node and in no home has an `eth1` too.

mod naming;
mod ways;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use litek8s_dev::{MOST_SERVERS, Naming, Setup};

use crate::{Cable, ClusterName, Home, Layout, Member, Nat, Role, Segment};

/// The last byte of the first server's address. Further servers count down from it.
const FIRST_SERVER: u8 = 250;
/// The last byte of the default router's address on both segments.
const ROUTER: u8 = 254;
const ROUTER_LAN: Ipv4Addr = lan(ROUTER);
const ROUTER_PUBLIC: Ipv4Addr = Ipv4Addr::new(203, 0, 113, ROUTER);
/// The last byte of a home's address is this number plus the home's own.
const BEFORE_HOMES: u8 = 100;
/// The address of a client outside both segments.
pub(crate) const FAR_CLIENT: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const FAR_CLIENT_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x51, 0, 0, 0, 0, 1);
/// The prefix length of both segments and of every pod bridge.
const PREFIX: u8 = 24;
const PREFIX_V6: u8 = 64;

/// An address on a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// The device.
    pub device: &'static str,
    /// The address with its prefix length.
    pub address: IpNet,
}

/// A route of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The destination network.
    pub to: IpNet,
    /// The next router; `None` if the destination is on-link.
    pub via: Option<IpAddr>,
    /// The outgoing device.
    pub device: &'static str,
}

/// The complete network of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    name: ClusterName,
    layout: Layout,
    sites: bool,
    naming: Naming,
    setup: Setup,
}

impl Topology {
    /// The network of a cluster with this layout.
    pub fn new(name: ClusterName, layout: Layout) -> Self {
        Self { name, layout, sites: false, naming: Naming::default(), setup: Setup::default() }
    }

    /// With `sites`, each home gets one of the servers after the first. Their addresses all end in 250.
    pub(crate) fn in_sites(self, sites: bool) -> Self {
        Self { sites, ..self }
    }

    /// The installer makes each server a node, unless it is told not to.
    pub(crate) fn with_setup(mut self, setup: Setup) -> Self {
        if setup.like_installer {
            self.layout.servers_are_nodes = !setup.no_node;
        }
        Self { setup, ..self }
    }

    pub(crate) fn setup(&self) -> Setup {
        self.setup
    }

    /// The role of the process that does the work of `role` in a member: an installed server runs its node's agent.
    pub(crate) fn process_role(&self, role: Role, member: &str) -> Role {
        let is_built_in = role == Role::Agent
            && self.setup.servers_run_agents()
            && self.servers().any(|server| server.to_string() == member);
        if is_built_in { Role::Apiserver } else { role }
    }

    pub(crate) fn has_sites(&self) -> bool {
        self.sites
    }

    /// The number of the home that a server is in.
    pub fn home_of_server(&self, server: &Member) -> Option<u8> {
        let Member::Peer(number) = server else { return None };
        number.checked_sub(1).filter(|home| self.sites && self.home(*home).is_some())
    }

    /// The cluster's machines.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The servers, in order.
    pub fn servers(&self) -> impl Iterator<Item = Member> + use<> {
        std::iter::once(Member::Server).chain((2..=self.layout.servers).map(Member::Peer))
    }

    /// The witness, if there is one.
    pub fn witness(&self) -> Option<Member> {
        self.layout.witness.then_some(Member::Witness)
    }

    /// The cluster's name.
    pub fn name(&self) -> &ClusterName {
        &self.name
    }

    /// The nodes in order, without the servers that are also nodes.
    pub fn nodes(&self) -> impl Iterator<Item = Member> + use<> {
        (1..=self.layout.all_nodes()).map(Member::Node)
    }

    /// All members that run an agent.
    pub fn agents(&self) -> Vec<Member> {
        let servers = self.servers().filter(|_| self.layout.servers_are_nodes);
        servers.chain(self.nodes()).collect()
    }

    fn homes(&self) -> impl Iterator<Item = (Member, u8, &Home)> {
        self.layout.homes.iter().zip(1u8..).map(|(home, number)| (Member::Home(number), number, home))
    }

    /// All members except pods, in the order in which they are created: each depends only on earlier ones.
    pub fn members(&self) -> Vec<Member> {
        let homes = self.homes().map(|(router, ..)| router);
        let first = [Member::Lan, Member::Outside].into_iter();
        first.chain(self.servers()).chain(self.witness()).chain(homes).chain(self.nodes()).collect()
    }

    /// The name of a member's network namespace.
    pub fn namespace(&self, member: &Member) -> String {
        format!("{}{member}", namespace_prefix(&self.name))
    }

    /// Every segment.
    pub fn segments(&self) -> Vec<Segment> {
        let homes = self.homes().map(|(_, number, _)| Segment::Home(number));
        [Segment::Lan, Segment::Public].into_iter().chain(homes).collect()
    }

    /// Every cable.
    pub fn cables(&self) -> Vec<Cable> {
        let mut cables = Vec::new();
        for member in self.members() {
            let public = match member {
                Member::Outside => true,
                Member::Node(number) => self.home_of(number).is_none(),
                Member::Server | Member::Peer(_) => {
                    self.setup.servers_run_agents() && self.home_of_server(&member).is_none()
                }
                Member::Lan | Member::Witness | Member::Home(_) | Member::Pod(_) => false,
            };
            let own = if let Member::Home(number) = member { Some(Segment::Home(number)) } else { None };
            let segments =
                self.segment(&member).into_iter().chain(public.then_some(Segment::Public)).chain(own);
            cables.extend(segments.map(|segment| Cable { member: member.clone(), segment }));
        }
        cables
    }

    /// The segment that a member's `eth0` is connected to.
    fn segment(&self, member: &Member) -> Option<Segment> {
        let home = match member {
            Member::Lan | Member::Pod(_) => return None,
            Member::Outside | Member::Server | Member::Witness => None,
            Member::Peer(_) => self.home_of_server(member),
            Member::Node(number) => self.home_of(*number).map(|(home, _)| home),
            Member::Home(number) => self.home(*number).and_then(|home| home.behind),
        };
        Some(home.map_or(Segment::Lan, Segment::Home))
    }

    fn home(&self, number: u8) -> Option<&Home> {
        self.layout.homes.get(usize::from(number.checked_sub(1)?))
    }

    /// The home that a node is in, and its position there, counted from 0.
    fn home_of(&self, node: u8) -> Option<(u8, u8)> {
        let mut place = node.checked_sub(self.layout.nodes + 1)?;
        for (_, number, home) in self.homes() {
            match place.checked_sub(home.nodes) {
                None => return Some((number, place)),
                Some(rest) => place = rest,
            }
        }
        None
    }

    /// An address on the network of a home.
    fn inside(&self, home: u8, last: u8) -> Ipv4Addr {
        let provider = self.homes().any(|(_, _, other)| other.behind == Some(home));
        match self.home(home) {
            Some(Home { nat: Nat::Firewall, .. }) => Ipv4Addr::new(198, 18, home, last),
            _ if provider => Ipv4Addr::new(100, 64, 0, last),
            _ => {
                let network = self.naming.home_network.map_or(Ipv4Addr::new(10, 99, 0, 0), |it| it.addr());
                network | Ipv4Addr::new(0, 0, 0, last)
            }
        }
    }

    /// Whether a member has addresses and routes of the family of `address`.
    fn has_family(&self, member: &Member, address: IpAddr) -> bool {
        if address.is_ipv4() {
            return !self.layout.ipv6_only;
        }
        match (member, self.segment(member)) {
            (&Member::Home(home), _) | (_, Some(Segment::Home(home))) => {
                self.home(home).is_some_and(|home| home.ipv6)
            }
            _ => true,
        }
    }

    /// The address at which a server or the witness listens.
    pub(crate) fn server_address(&self, member: &Member) -> IpAddr {
        let number = server_number(member);
        match (self.home_of_server(member), self.layout.ipv6_only) {
            (Some(home), true) => inside_v6(home, FIRST_SERVER).into(),
            (Some(home), false) => self.inside(home, FIRST_SERVER).into(),
            (None, true) => lan_v6(number).into(),
            (None, false) => lan(number).into(),
        }
    }

    /// The initial addresses of a member.
    pub fn addresses(&self, member: &Member) -> Vec<Interface> {
        let on_lan = |number| vec![interface("eth0", lan(number), PREFIX), long("eth0", lan_v6(number))];
        let at_home = |device, home, number| {
            vec![interface(device, self.inside(home, number), PREFIX), long(device, inside_v6(home, number))]
        };
        let mut addresses = match member {
            Member::Lan | Member::Pod(_) => Vec::new(),
            Member::Server | Member::Peer(_) | Member::Witness => match self.home_of_server(member) {
                Some(home) => at_home("eth0", home, FIRST_SERVER),
                None => on_lan(server_number(member)),
            },
            Member::Outside => vec![
                interface("eth0", ROUTER_LAN, PREFIX),
                interface("eth1", ROUTER_PUBLIC, PREFIX),
                interface("lo", FAR_CLIENT, 32),
                long("eth0", lan_v6(ROUTER)),
                long("eth1", Ipv6Addr::new(0x2001, 0xdb8, 0x113, 0, 0, 0, 0, last(ROUTER))),
                Interface { device: "lo", address: IpNet::from(IpAddr::V6(FAR_CLIENT_V6)) },
            ],
            Member::Node(number) => match self.home_of(*number) {
                Some((home, place)) => at_home("eth0", home, place + 2),
                None => on_lan(*number),
            },
            Member::Home(number) => {
                let last = BEFORE_HOMES + number;
                let outer = self.home(*number).and_then(|home| home.behind);
                let outer = outer.map_or(lan(last), |outer| self.inside(outer, last));
                // With a prefix length of 32, homes have no neighbours: there is a router between any two of them, as
                // on the internet.
                let outer =
                    vec![Interface { device: "eth0", address: host(outer) }, long("eth0", lan_v6(last))];
                [outer, at_home("eth1", *number, 1)].concat()
            }
        };
        addresses.retain(|interface| self.has_family(member, interface.address.addr()));
        addresses
    }

    /// The addresses at which other members of its segment reach a member.
    pub fn reached_at(&self, member: &Member) -> Vec<IpAddr> {
        let interfaces = self.addresses(member).into_iter().filter(|interface| interface.device == "eth0");
        interfaces.map(|interface| interface.address.addr()).collect()
    }

    /// A member's routes, except those that belong to its addresses.
    pub fn routes(&self, member: &Member) -> Vec<Route> {
        let to_all = |via: IpAddr| Route { to: everywhere(via), via: Some(via), device: "eth0" };
        let mut routes = match (member, self.segment(member)) {
            (Member::Outside, _) => {
                let routes = self.homes().flat_map(|(router, number, home)| {
                    let routed = self.reached_at(&router).into_iter().filter(|via| !home.translates(*via));
                    routed.map(move |via| {
                        let to = match via {
                            IpAddr::V4(_) => interface("eth1", self.inside(number, 0), PREFIX).address,
                            IpAddr::V6(_) => within(inside_v6(number, 0)),
                        };
                        Route { to, via: Some(via), device: "eth0" }
                    })
                });
                routes.collect()
            }
            (_, None) => Vec::new(),
            (Member::Home(_), Some(segment)) => {
                let router =
                    if let Segment::Home(outer) = segment { self.inside(outer, 1) } else { ROUTER_LAN };
                vec![
                    Route { to: host(router), via: None, device: "eth0" },
                    to_all(router.into()),
                    to_all(lan_v6(ROUTER).into()),
                ]
            }
            (_, Some(Segment::Home(home))) => {
                vec![to_all(self.inside(home, 1).into()), to_all(inside_v6(home, 1).into())]
            }
            (_, Some(Segment::Lan | Segment::Public)) => {
                let mut routes = vec![to_all(ROUTER_LAN.into()), to_all(lan_v6(ROUTER).into())];
                // All packets between sites pass the default router, which can delay them.
                let homes =
                    self.homes().filter(|_| self.sites).filter_map(|(router, ..)| self.leases(&router));
                routes.extend(homes.flatten().map(|to| Route { to, ..to_all(ROUTER_LAN.into()) }));
                routes
            }
        };
        routes.retain(|route| self.has_family(member, route.to.addr()));
        routes
    }

    /// The initial sysctls of a member. They are set explicitly, because a new namespace inherits some of the host's
    /// settings.
    pub fn sysctls(&self, member: &Member) -> &'static [(&'static str, &'static str)] {
        match member {
            Member::Outside | Member::Home(_) => ROUTER_SYSCTLS,
            Member::Node(_) => NODE_SYSCTLS,
            Member::Server | Member::Peer(_) if self.layout.servers_are_nodes => NODE_SYSCTLS,
            Member::Lan => &[],
            Member::Server | Member::Peer(_) | Member::Pod(_) | Member::Witness => {
                &[("net/ipv6/conf/all/disable_ipv6", "0"), ("net/ipv6/conf/default/disable_ipv6", "0")]
            }
        }
    }
}

/// What a machine has after its installation: the kernel's defaults, and systemd's loose reverse path filter.
const NODE_SYSCTLS: &[(&str, &str)] = &[
    ("net/ipv4/ip_forward", "0"),
    ("net/ipv4/conf/all/rp_filter", "0"),
    ("net/ipv4/conf/default/rp_filter", "2"),
    ("net/ipv4/conf/all/arp_ignore", "0"),
    ("net/ipv4/conf/default/arp_ignore", "0"),
    ("net/ipv4/conf/all/send_redirects", "1"),
    ("net/ipv4/conf/default/send_redirects", "1"),
    ("net/ipv6/conf/all/disable_ipv6", "0"),
    ("net/ipv6/conf/default/disable_ipv6", "0"),
    ("net/ipv6/conf/all/forwarding", "0"),
];

const ROUTER_SYSCTLS: &[(&str, &str)] = &[
    ("net/ipv4/ip_forward", "1"),
    ("net/ipv4/conf/all/rp_filter", "0"),
    ("net/ipv4/conf/default/rp_filter", "2"),
    ("net/ipv4/conf/all/arp_ignore", "0"),
    ("net/ipv4/conf/default/arp_ignore", "0"),
    ("net/ipv4/conf/all/send_redirects", "0"),
    ("net/ipv4/conf/default/send_redirects", "0"),
    ("net/ipv6/conf/all/disable_ipv6", "0"),
    ("net/ipv6/conf/default/disable_ipv6", "0"),
    ("net/ipv6/conf/all/forwarding", "1"),
];

/// The common prefix of all namespaces of a cluster, which no other namespace has.
pub(crate) fn namespace_prefix(name: &ClusterName) -> String {
    format!("litek8s-{name}-")
}

/// The number that the addresses of a server or the witness end in. For other members it is that of the first server.
fn server_number(member: &Member) -> u8 {
    let witness = if *member == Member::Witness { MOST_SERVERS + 1 } else { 1 };
    let number = if let Member::Peer(number) = member { *number } else { witness };
    FIRST_SERVER + 1 - number
}

/// The address of a node's bridge for pods of another CNI plugin.
pub(crate) fn pod_gateway(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 44, number, 1)
}

/// The address of such a pod behind a node; `index` counts from 0.
pub(crate) fn pod_address(node: u8, index: u8) -> Option<Ipv4Net> {
    let last = index.checked_add(2).filter(|last| *last < u8::MAX)?;
    Ipv4Net::new(Ipv4Addr::new(10, 44, node, last), PREFIX).ok()
}

/// The IPv6 address of that bridge, or of one of its pods.
pub(crate) fn pod_v6(node: u8, number: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd44, 0, 0, node.into(), 0, 0, 0, last(number))
}

/// An IPv6 address on the network of a home.
fn inside_v6(home: u8, number: u8) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 0xdb8, 0x99, last(home), 0, 0, 0, last(number))
}

const fn lan(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, number)
}

fn lan_v6(number: u8) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 0xdb8, last(192), 0, 0, 0, 0, last(number))
}

/// Converts a number to an IPv6 group with the same digits: 254 becomes `:254`.
fn last(number: u8) -> u16 {
    let number = u16::from(number);
    number / 100 * 0x100 + number / 10 % 10 * 0x10 + number % 10
}

/// An address with a prefix length of 64.
pub(crate) fn within(address: Ipv6Addr) -> IpNet {
    Ipv6Net::new(address, PREFIX_V6).unwrap_or_else(|_| Ipv6Net::from(address)).into()
}

/// The default route's destination for the gateway's address family.
pub(crate) fn everywhere(gateway: IpAddr) -> IpNet {
    if gateway.is_ipv4() { Ipv4Net::default().into() } else { Ipv6Net::default().into() }
}

fn long(device: &'static str, address: Ipv6Addr) -> Interface {
    Interface { device, address: within(address) }
}

fn host(address: Ipv4Addr) -> IpNet {
    Ipv4Net::from(address).into()
}

fn interface(device: &'static str, address: Ipv4Addr, prefix: u8) -> Interface {
    let address = Ipv4Net::new(address, prefix).unwrap_or_else(|_| Ipv4Net::from(address));
    Interface { device, address: IpNet::V4(address) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use litek8s_dev::{MOST_HOMES, MOST_NODES};

    fn topology(nodes: u8) -> Topology {
        of(Layout { servers: MOST_SERVERS, witness: true, ..Layout::lan(nodes) })
    }

    fn of(layout: Layout) -> Topology {
        Topology::new("demo".parse().unwrap(), layout)
    }

    /// A public node, two nodes in one home, and one in a home behind another home.
    fn apart() -> Topology {
        let home = |nodes, behind| Home { nodes, behind, ..Home::default() };
        of(Layout { homes: vec![home(2, None), home(0, None), home(1, Some(2))], ..Layout::lan(1) })
    }

    #[test]
    fn every_address_is_given_once() {
        let topology = topology(MOST_NODES);
        let mut seen = std::collections::BTreeSet::new();
        for member in topology.members() {
            for interface in topology.addresses(&member) {
                assert!(seen.insert(interface.address.addr()), "{member}: {interface:?} is taken");
            }
        }
    }

    #[test]
    fn a_second_lease_is_nobody_elses_address() {
        let homes = vec![Home::default(); MOST_HOMES.into()];
        let topology = of(Layout { homes, servers: MOST_SERVERS, witness: true, ..Layout::lan(MOST_NODES) });
        let members = topology.members();
        let mut taken: std::collections::BTreeSet<IpAddr> =
            members.iter().flat_map(|member| topology.reached_at(member)).collect();
        let seconds: Vec<IpNet> =
            members.iter().filter_map(|member| Some(topology.leases(member)?[1])).collect();
        assert_eq!(seconds.len(), usize::from(MOST_HOMES + MOST_NODES));
        assert!(seconds.iter().all(|second| taken.insert(second.addr())), "{seconds:?}");
    }

    #[test]
    fn addresses_of_ipv6_end_like_those_of_ipv4() {
        assert_eq!(lan_v6(254).to_string(), "2001:db8:192::254");
        let addresses = topology(12).reached_at(&Member::Node(12));
        assert_eq!(
            addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>(),
            ["192.0.2.12", "2001:db8:192::12"]
        );
    }

    #[test]
    fn every_port_is_a_name_the_kernel_takes() {
        let homes = vec![Home { nodes: 2, ..Home::default() }; MOST_HOMES.into()];
        for topology in [topology(MOST_NODES), of(Layout { homes, ..Layout::default() })] {
            for cable in topology.cables() {
                assert!(cable.port().len() < 16, "{}", cable.port());
            }
        }
    }

    #[test]
    fn a_member_reads_back_as_it_prints() {
        let mut members = apart().members();
        members.push(Member::Pod("web".to_owned()));
        for member in members {
            assert_eq!(member.to_string().parse::<Member>().unwrap(), member);
        }
        for bad in
            ["node-0", "node-65", "node-x", "pod-", "pod-a/b", "router", "server-1", "server-6", "home-0", ""]
        {
            assert!(bad.parse::<Member>().is_err(), "{bad}");
        }
    }

    #[test]
    fn nodes_are_in_their_homes_in_order() {
        let topology = apart();
        let at = |number| topology.reached_at(&Member::Node(number))[0].to_string();
        assert_eq!([1, 2, 3, 4].map(at), ["192.0.2.1", "10.99.0.2", "10.99.0.3", "10.99.0.2"]);
        let router = |number| topology.reached_at(&Member::Home(number))[0].to_string();
        assert_eq!([1, 2, 3].map(router), ["192.0.2.101", "192.0.2.102", "100.64.0.103"]);
    }

    #[test]
    fn packets_meet_on_the_innermost_network_both_ends_are_on() {
        let topology = apart();
        let meet = |one: &str, other: &str| {
            topology.meeting(&one.parse().unwrap(), &other.parse().unwrap()).map(|(a, b)| format!("{a} {b}"))
        };
        for (one, other, met) in [
            ("node-1", "server", "node-1 server"),
            ("node-1", "node-2", "node-1 home-1"),
            ("node-2", "node-3", "node-2 node-3"),
            ("node-4", "node-2", "home-2 home-1"),
            ("home-1", "node-4", "home-1 home-2"),
        ] {
            assert_eq!(meet(one, other).unwrap(), met);
        }
        for (one, other) in
            [("node-1", "node-1"), ("node-2", "home-1"), ("node-1", "lan"), ("pod-a", "node-1")]
        {
            assert!(meet(one, other).is_err(), "{one} {other}");
        }
    }
}
