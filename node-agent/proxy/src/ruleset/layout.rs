//! The part of the table that does not depend on any Service: hooks, lookups and source NAT.
//! `docs/networking/firewalls.md` lists its priorities.
//!
//! No packet mark is used, so none can collide with those of VIPs or of other programs: source NAT is decided by the
//! connection's status and by where the packet goes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};
use litek8s_nft::{
    Chain, CtStatus, Datum, Family, Field, Hook, Match, Nat, Reject, Rule, Selector, Set, Statement, Table,
    Test, Verdict, protocol,
};
use litek8s_plan::mesh::{DEVICE, LINK_PREFIX, pod_side};

use crate::frontend::Address;
use crate::inputs::Protocol;
use crate::tunnel::LINK;

/// The table's name, in family `inet`.
pub(crate) const TABLE: &str = "litek8s-services";
pub(super) const REFUSE: &str = "refuse";
pub(super) const TO_SERVICE: &str = "to-service";
pub(super) const CLUSTER_IPS: &str = "cluster-ips";
pub(super) const DETACHED_PODS: &str = "detached-pods";
pub(super) const DIRECT_FROM_NODE: &str = "direct-from-node";
pub(super) const DIRECT_FROM_PODS: &str = "direct-from-pods";
pub(super) const FOREIGN_IPS: &str = "foreign-ips";
pub(super) const HAIRPINS: &str = "hairpins";
pub(super) const HOST_PODS: &str = "host-pods";
pub(super) const KUBELETS: &str = "kubelets";
pub(super) const MACHINE_SOCKETS: &str = "machine-sockets";
pub(super) const MASQUERADED: &str = "masqueraded-endpoints";
/// The tunnel by which the clients of gateways arrive from other nodes.
pub(super) const GATEWAY_LINK: &str = "litek8s-gw";

/// The first translation of a connection counts. Host ports of pods and of Docker (-100) match every local address: they
/// must not capture a Service's own address, but keep their port against a node port.
const ADDRESS_PRIORITY: i32 = -110;
const NODE_PORT_PRIORITY: i32 = -90;
/// The priorities of the chains in which Services translate destinations, at the hooks prerouting and output.
pub const DNAT_PRIORITIES: [i32; 2] = [ADDRESS_PRIORITY, NODE_PORT_PRIORITY];
/// After the SNAT to a VIP (90), before the masquerading of pods that leave the cluster (110).
const SNAT_PRIORITY: i32 = 100;

/// The lookups that a new connection meets, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// `loadBalancerSourceRanges`, and the limits of allocated node ports.
    Restricted,
    /// `externalTrafficPolicy: Local`, for clients outside this node.
    Local,
    /// All other connections.
    Any,
}

/// One verdict map of frontends, with the map of their endpoints and the chains that pick one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lookup {
    stage: Stage,
    family: Family,
    /// Whether it is for ports of the node, whose keys have no address.
    of_node: bool,
}

impl Lookup {
    pub(super) fn new(stage: Stage, address: Address) -> Self {
        Self { stage, family: address.family(), of_node: address.is_of_node() }
    }

    pub(super) fn of_addresses(stage: Stage, family: Family) -> Self {
        Self { stage, family, of_node: false }
    }

    /// The name of the verdict map.
    pub(super) fn frontends(self) -> String {
        let stage = match self.stage {
            Stage::Restricted => "restricted-",
            Stage::Local => "local-",
            Stage::Any => "",
        };
        let what = if self.of_node { "node-ports" } else { "services" };
        format!("{stage}{what}-{}", suffix(self.family))
    }

    /// The name of the map from a frontend and a number below its count of endpoints to an endpoint.
    pub(super) fn endpoints(self) -> String {
        format!("{}-endpoints", self.frontends())
    }

    /// The name of the chain for frontends with `count` endpoints.
    pub(super) fn pick(self, count: u32) -> String {
        format!("{}-pick-{count}", self.frontends())
    }

    /// That chain. A packet may look up its count before a transaction and its endpoint after it. If that is gone, the
    /// first one is tried; a packet that went on untranslated would pin its connection to nowhere.
    pub(super) fn pick_chain(self, count: u32) -> Chain {
        let key = [self.selectors(), vec![Selector::Random(count)]].concat();
        let dnat = Statement::Dnat(Nat::SocketMap(self.family, key, self.endpoints()));
        let otherwise = if count > 1 { Verdict::Goto(self.pick(1)) } else { Verdict::Drop };
        Chain::regular([Rule::always(dnat), Rule::always(otherwise)])
    }

    pub(super) fn key(address: Address) -> Vec<Datum> {
        let ip = (!address.is_of_node()).then(|| address.ip.into());
        ip.into_iter()
            .chain([Datum::Protocol(address.protocol.number()), Datum::port(address.port)])
            .collect()
    }

    pub(super) fn selectors(self) -> Vec<Selector> {
        let ip = (!self.of_node).then_some(Selector::Destination(self.family));
        ip.into_iter().chain([Selector::Protocol, Selector::DestinationPort]).collect()
    }

    pub(super) fn rule(self, matches: impl IntoIterator<Item = Match>) -> Rule {
        Rule::new(matches, [Statement::VerdictMap(self.selectors(), self.frontends())])
    }

    fn declare(self, table: &mut Table) {
        let key: Vec<Field> = self.selectors().into_iter().map(Selector::field).collect();
        if self.stage != Stage::Restricted {
            let slot = [key.as_slice(), &[Field::Index]].concat();
            table.sets.insert(self.endpoints(), Set::map(slot, [Field::Address(self.family), Field::Port]));
        }
        table.sets.insert(self.frontends(), Set::verdict_map(key));
    }
}

/// The UDP frontend that a key of the verdict map `set` stands for: the reverse of [`Lookup::key`].
pub(super) fn udp_frontend(set: &str, key: &[Datum]) -> Option<Address> {
    match *key {
        [Datum::Addresses(ip, _), Datum::Protocol(protocol::UDP), Datum::Ports(port, _)] => {
            Some(Address { ip, protocol: Protocol::Udp, port })
        }
        [Datum::Protocol(protocol::UDP), Datum::Ports(port, _)] => {
            let family = Family::ALL.into_iter().find(|family| set.ends_with(suffix(*family)))?;
            Some(Address::of_node(family, Protocol::Udp, port))
        }
        _ => None,
    }
}

pub(super) fn suffix(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4",
        Family::V6 => "ipv6",
    }
}

/// The name of a set or chain that exists once per family.
pub(super) fn name(stem: &str, family: Family) -> String {
    format!("{stem}-{}", suffix(family))
}

/// The table without Services, on a node with these pod networks.
pub(super) fn skeleton(
    families: impl Iterator<Item = Family>,
    pod_networks: &[IpNet],
    revision: u32,
) -> Table {
    let mut table = Table::new(TABLE).with_revision(revision);
    let reset = Rule::new([Match::protocol(protocol::TCP)], [Statement::Reject(Reject::TcpReset)]);
    let unreachable = Rule::always(Statement::Reject(Reject::PortUnreachable));
    // A rejection needs the packet's route. Until it is routed, one from a tunnel has metadata in that place.
    let [client, gateway] =
        [LINK, GATEWAY_LINK].map(|link| Rule::new([Match::input(link)], [Verdict::Drop.into()]));
    // A refused packet leaves no conntrack entry, so the next one of its flow is looked up again.
    table.chains.insert(REFUSE.to_owned(), Chain::regular([client, gateway, reset, unreachable]));
    for family in families {
        let pods = pod_networks.iter().copied().find(|network| Family::of(network.addr()) == family);
        let address = Field::Address(family);
        for stem in [CLUSTER_IPS, DETACHED_PODS, FOREIGN_IPS, MASQUERADED] {
            table.sets.insert(name(stem, family), Set::new([address]));
        }
        table.sets.insert(name(HAIRPINS, family), Set::new([address, address]));
        service_addresses(&mut table, family, pods);
        host_pods(&mut table, family, pods);
        kubelets(&mut table, family, pods);
        detached_pods(&mut table, family);
        node_ports(&mut table, family, pods);
        source_nat(&mut table, family, pods);
    }
    table
}

/// Leaves `bits` in the conntrack mark of the connections whose destination the skeleton translates. A translation ends
/// its base chain, so only the others come back to the rule that clears them, before any other program's chain runs.
pub(super) fn mark_translated(skeleton: &mut Table, bits: u32) {
    let mark = |value| Rule::always(Statement::SetCtMark { mask: bits, value });
    let mut moved = Vec::new();
    for (name, chain) in &mut skeleton.chains {
        if chain.base.is_some_and(|base| DNAT_PRIORITIES.contains(&base.priority)) {
            let inner = format!("marked-{name}");
            let around = vec![mark(bits), Rule::always(Verdict::Jump(inner.clone())), mark(0)];
            moved.push((inner, Chain::regular(std::mem::replace(&mut chain.rules, around))));
        }
    }
    skeleton.chains.extend(moved);
}

/// Declares the maps of all stages. Returns the rules for arriving packets, and the lookup for this node's own.
fn lookups(table: &mut Table, family: Family, of_node: bool, pods: Option<IpNet>) -> (Vec<Rule>, Lookup) {
    let all = [Stage::Restricted, Stage::Local, Stage::Any].map(|stage| Lookup { stage, family, of_node });
    all.iter().for_each(|lookup| lookup.declare(table));
    let [restricted, local, any] = all;
    // A MeshPeer arrives at its relay, whichever node has the Service's address. So it is inside the cluster, like a pod.
    let not_from_mesh = (!of_node).then(|| !Match::input(DEVICE));
    let is_outside = pods.map(|pods| !Match::source(pods)).into_iter().chain(not_from_mesh);
    (vec![restricted.rule([]), local.rule(is_outside), any.rule([])], any)
}

fn service_addresses(table: &mut Table, family: Family, pods: Option<IpNet>) {
    let (arriving, any) = lookups(table, family, false, pods);
    let is_cluster_ip = Match::member([Selector::Destination(family)], name(CLUSTER_IPS, family));
    let other_port = Rule::new([is_cluster_ip], [goto(REFUSE)]);
    // No Service takes the address of the cluster's DNS by naming it as an external IP.
    let is_foreign = Match::member([Selector::Destination(family)], name(FOREIGN_IPS, family));
    let skip = Rule::new([is_foreign], [Verdict::Return.into()]);
    // These clients are left to the network, unless this node has the address.
    let [from_node, from_pods] = [DIRECT_FROM_NODE, DIRECT_FROM_PODS].map(|stem| {
        table
            .sets
            .insert(name(stem, family), Set::new([Field::Address(family), Field::Protocol, Field::Port]));
        Match::member(any.selectors(), name(stem, family))
    });
    let is_local = || Match::from(Test::LocalDestination);
    let inside = pods.map(Match::source).into_iter().chain([DEVICE, GATEWAY_LINK, LINK].map(Match::input));
    let direct =
        inside.map(|client| Rule::new([client, from_pods.clone(), !is_local()], [Verdict::Return.into()]));
    let chain = name(TO_SERVICE, family);
    table.chains.insert(chain.clone(), Chain::regular(direct.chain(arriving)));
    let arriving = [skip.clone(), Rule::always(Verdict::Jump(chain)), other_port.clone()];
    let own = [skip, any.rule([!from_node.clone()]), any.rule([from_node, is_local()]), other_port];
    hook(table, "prerouting-services", Hook::Prerouting, ADDRESS_PRIORITY).extend(arriving);
    hook(table, "output-services", Hook::Output, ADDRESS_PRIORITY).extend(own);
}

/// Other sites reach a pod with `hostNetwork` at the node's address in the mesh. Its program may listen only on the
/// node's own address, and a node port of the same number must not send the connection on again.
fn host_pods(table: &mut Table, family: Family, pods: Option<IpNet>) {
    table.sets.insert(
        name(HOST_PODS, family),
        Set::map([Field::Protocol, Field::Port], [Field::Address(family), Field::Port]),
    );
    let dnat = to_host_pod(family);
    let rule = pods.map(|pods| Rule::new([Match::input(DEVICE), Match::destination(pod_side(pods))], [dnat]));
    hook(table, "prerouting-services", Hook::Prerouting, ADDRESS_PRIORITY).extend(rule);
}

pub(super) fn to_host_pod(family: Family) -> Statement {
    let key = vec![Selector::Protocol, Selector::DestinationPort];
    Statement::Dnat(Nat::SocketMap(family, key, name(HOST_PODS, family)))
}

/// Leads this node and its pods to the kubelets' ports of other nodes through the mesh.
fn kubelets(table: &mut Table, family: Family, pods: Option<IpNet>) {
    let (map, key) = (
        name(KUBELETS, family),
        [Selector::Destination(family), Selector::Protocol, Selector::DestinationPort],
    );
    table.sets.insert(map.clone(), Set::map(key.map(Selector::field), [Field::Address(family), Field::Port]));
    let dnat = Statement::Dnat(Nat::SocketMap(family, key.to_vec(), map));
    let of_pods = pods.map(|pods| Rule::new([Match::source(pods)], [dnat.clone()]));
    hook(table, "prerouting-services", Hook::Prerouting, ADDRESS_PRIORITY).extend(of_pods);
    hook(table, "output-services", Hook::Output, ADDRESS_PRIORITY).push(Rule::always(dnat));
}

/// Tells the probes of other nodes at once that a pod has not started. ARP would take 3 s.
fn detached_pods(table: &mut Table, family: Family) {
    let is_detached = Match::member([Selector::Destination(family)], name(DETACHED_PODS, family));
    let rule = Rule::new([Match::input(DEVICE), is_detached], [Statement::Reject(Reject::HostUnreachable)]);
    hook(table, "prerouting-services", Hook::Prerouting, ADDRESS_PRIORITY).push(rule);
}

fn node_ports(table: &mut Table, family: Family, pods: Option<IpNet>) {
    let (arriving, any) = lookups(table, family, true, pods);
    // Translating loopback needs `route_localnet`, which opens the node's loopback to its neighbours (CVE-2020-8558).
    let loopback = match family {
        Family::V4 => IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8)),
        Family::V6 => IpAddr::V6(Ipv6Addr::LOCALHOST).into(),
    };
    let socket = [Selector::Destination(family), Selector::Protocol, Selector::DestinationPort];
    table.sets.insert(name(MACHINE_SOCKETS, family), Set::new(socket.map(Selector::field)));
    let to_node = [
        !Match::destination(loopback),
        Test::LocalDestination.into(),
        !Match::member([Selector::Destination(family)], name(FOREIGN_IPS, family)),
        !Match::member(socket, name(MACHINE_SOCKETS, family)),
    ];
    let chain = name("to-node", family);
    let enter = Rule::new(to_node.clone(), [goto(&chain)]);
    table.chains.insert(chain, Chain::regular(arriving));
    hook(table, "prerouting-node-ports", Hook::Prerouting, NODE_PORT_PRIORITY).push(enter);
    hook(table, "output-node-ports", Hook::Output, NODE_PORT_PRIORITY).push(any.rule(to_node));
}

/// A client keeps its address unless the endpoint's answer would not come back through this node.
fn source_nat(table: &mut Table, family: Family, pods: Option<IpNet>) {
    let (source, destination) = (Selector::Source(family), Selector::Destination(family));
    let masquerade = Statement::Masquerade { fully_random: true };
    let mut rules = vec![Rule::new([Match::output("lo")], [Verdict::Accept.into()])];
    let is_hairpin = Match::member([source, destination], name(HAIRPINS, family));
    // The link of a pod with its own route has no address that `masquerade` could take.
    rules.extend(pods.map(|pods| {
        let gateway = Statement::Snat { to: Nat::Address(pod_side(pods)), fully_random: true };
        Rule::new([is_hairpin.clone(), Match::output_prefix(LINK_PREFIX)], [gateway])
    }));
    rules.push(Rule::new([is_hairpin], [masquerade.clone()]));
    if let Some(pods) = pods {
        rules.push(Rule::new([Match::source(pods)], [Verdict::Accept.into()]));
        // `masquerade` might take the device's probe address, which relays do not carry.
        let snat = Statement::Snat { to: Nat::Address(pod_side(pods)), fully_random: true };
        rules.push(Rule::new([Match::output(DEVICE)], [snat]));
    }
    rules.push(Rule::new([Match::member([destination], name(MASQUERADED, family))], [masquerade]));
    let chain = name("translated", family);
    let enter =
        Rule::new([Test::Family(family).into(), Test::CtStatus(CtStatus::DNAT).into()], [goto(&chain)]);
    table.chains.insert(chain, Chain::regular(rules));
    hook(table, "postrouting", Hook::Postrouting, SNAT_PRIORITY).push(enter);
}

/// The rules of a base chain, which both families share.
fn hook<'a>(table: &'a mut Table, name: &str, hook: Hook, priority: i32) -> &'a mut Vec<Rule> {
    &mut table.chains.entry(name.to_owned()).or_insert_with(|| Chain::nat(hook, priority, [])).rules
}

fn goto(chain: &str) -> Statement {
    Verdict::Goto(chain.to_owned()).into()
}
