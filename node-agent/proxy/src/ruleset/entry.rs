//! The pieces of the table that Services need, and their form in nftables.
//!
//! An ordinary Service is only elements of hash maps. Chains and sets of its own, whose cost in the kernel grows with
//! their number, exist only for session affinity and for limits on clients.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use litek8s_nft::{
    Chain, Datum, Family, Field, Key, Match, Nat, Rule, Selector, Set, Statement, Table, Value, Verdict,
};

use super::layout::{
    CLUSTER_IPS, DETACHED_PODS, DIRECT_FROM_NODE, DIRECT_FROM_PODS, FOREIGN_IPS, HAIRPINS, HOST_PODS,
    KUBELETS, Lookup, MACHINE_SOCKETS, MASQUERADED, REFUSE, Stage, name,
};
use super::{devices, namespaces, preserved};
use crate::frontend::{Action, Address, Affinity, Clients, Compiled, Frontend, Kind, Pool, Sources};
use crate::inputs::Protocol;
use crate::topology::{Kubelets, Place};

/// How many clients an endpoint remembers: the kernel's default. Further ones are served without affinity.
const MAX_CLIENTS: u32 = 65_535;

/// One element, chain or set.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    /// The skeleton of a family.
    Family(Family),
    /// The rules that lead into the tunnel for clients' addresses.
    Tunnel,
    /// The rules for devices on the LANs of nodes.
    Devices,
    /// The chain that gives a connection this conntrack mark, which leads it to a device's node.
    DeviceMark(u32),
    /// A frontend, a device in another site that is its endpoint, and the mark for that.
    DeviceRoute(Address, IpAddr, u32),
    /// A port of a device on this node's LAN, which other sites may reach.
    OwnDevice(Protocol, SocketAddr),
    /// A frontend at which clients keep their addresses.
    Preserved(Address),
    /// A frontend in the set with this stem, whose clients are left to the network.
    Direct(&'static str, Address),
    ClusterIp(IpAddr),
    ForeignIp(IpAddr),
    /// An endpoint on this node, which may be its own client.
    Hairpin(IpAddr),
    /// An endpoint whose answers come back only to this node's own address.
    Masqueraded(IpAddr),
    /// A pod on this node's own network, to which its port at the node's address in the mesh leads.
    HostPod(Protocol, SocketAddr),
    /// The kubelet's port of another node, and that node's address in the mesh.
    Kubelet(SocketAddr, IpAddr),
    /// A saved endpoint on this node whose pod has not started.
    DetachedPod(IpAddr),
    /// One address at which a port of the node is left to a program of the machine.
    MachineSocket(Address),
    /// A frontend's element in the verdict map of a stage.
    Frontend(Stage, Address, Target),
    /// The endpoint with a number of a frontend.
    Endpoint(Stage, Address, u32, SocketAddr),
    /// The chain that picks one of so many endpoints.
    Pick(Lookup, u32),
    /// The chain with this name, which admits these clients.
    Sources(Arc<str>, Arc<Sources>),
    /// The rules for frontends that take the connections of one namespace.
    Namespaces,
    /// The chain with this name, which admits the pods of a namespace.
    Namespace(Arc<str>, Family, Arc<[IpAddr]>),
    /// A frontend, and the name of that chain for its namespace.
    NamespaceFrontend(Address, Arc<str>),
    /// The chain with this name, which picks an endpoint of a pool with affinity.
    Affinity(Arc<str>, Family, Arc<Pool>),
    /// The set with this name, of the clients that stay with one endpoint.
    Clients(Arc<str>, Family),
}

/// Where a frontend's element leads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Reject,
    Drop,
    Pick(u32),
    Chain(Arc<str>),
}

/// What a Service needs besides its frontends.
pub(super) fn of_service(service: &Compiled) -> Vec<Entry> {
    let own = service.cluster_ips.iter().map(|ip| [Entry::Family(Family::of(*ip)), Entry::ClusterIp(*ip)]);
    let foreign =
        service.foreign_ips.iter().map(|ip| [Entry::Family(Family::of(*ip)), Entry::ForeignIp(*ip)]);
    let host_pods = service.host_pods.iter().map(|(protocol, address)| Entry::HostPod(*protocol, *address));
    let detached_pods = service.detached_pods.iter().copied().map(Entry::DetachedPod);
    let skipped = service.skipped_ips.iter().map(|ip| Entry::Family(Family::of(*ip)));
    let tunnel = service.needs_tunnel.then_some(Entry::Tunnel);
    let devices = service.own_devices.iter().flat_map(|&(protocol, device)| {
        // A device answers to its router, and not to this node.
        let masqueraded = (!service.keeps_local_clients).then_some(Entry::Masqueraded(device.ip()));
        [Entry::OwnDevice(protocol, device)].into_iter().chain(masqueraded)
    });
    let devices = devices.chain(service.has_devices.then_some(Entry::Devices));
    own.chain(foreign)
        .flatten()
        .chain(skipped)
        .chain(host_pods)
        .chain(detached_pods)
        .chain(tunnel)
        .chain(devices)
        .collect()
}

pub(super) fn of_kubelets(Kubelets { own, others }: &Kubelets) -> Vec<Entry> {
    let families = own.iter().chain(others.keys()).map(|socket| Entry::Family(Family::of(socket.ip())));
    let own = own.iter().map(|socket| Entry::HostPod(Protocol::Tcp, *socket));
    families
        .chain(own)
        .chain(others.iter().map(|(socket, in_mesh)| Entry::Kubelet(*socket, *in_mesh)))
        .collect()
}

/// What a frontend needs while it has its address.
pub(super) fn of_frontend(frontend: &Frontend) -> Vec<Entry> {
    let (address, mut entries) = (frontend.address, Vec::new());
    entries.extend(frontend.except.iter().map(|&ip| Entry::MachineSocket(Address { ip, ..address })));
    entries.extend(frontend.preserves_clients.then_some(Entry::Preserved(address)));
    entries.extend((frontend.clients != Clients::All).then_some(Entry::Direct(DIRECT_FROM_NODE, address)));
    entries.extend(frontend.clients.leaves_pods().then_some(Entry::Direct(DIRECT_FROM_PODS, address)));
    if let Some(sources) = &frontend.sources {
        let stem = if frontend.claim.kind == Kind::NodePort { "node-port-sources" } else { "sources" };
        let chain: Arc<str> = name(&format!("{stem}/{}", frontend.claim.service), address.family()).into();
        // A health check may be the only frontend of its family.
        entries.push(Entry::Family(address.family()));
        entries.push(Entry::Sources(chain.clone(), sources.clone()));
        entries.push(Entry::Frontend(Stage::Restricted, address, Target::Chain(chain)));
    }
    if let Some(pods) = frontend.pods.as_ref().filter(|pods| !pods.is_empty()) {
        let chain: Arc<str> =
            namespaces::chain_name(&frontend.claim.service.namespace, address.family()).into();
        entries.push(Entry::Namespace(chain.clone(), address.family(), pods.clone()));
        entries.extend([Entry::Namespaces, Entry::NamespaceFrontend(address, chain)]);
    }
    for (stage, action) in [(Stage::Local, &frontend.outside), (Stage::Any, &frontend.action)] {
        let target = match action {
            None => continue,
            Some(Action::Reject) => Target::Reject,
            Some(Action::Drop) => Target::Drop,
            Some(Action::Balance(pool)) => balance(stage, address, pool, &mut entries),
        };
        entries.push(Entry::Frontend(stage, address, target));
    }
    entries
}

fn balance(stage: Stage, address: Address, pool: &Arc<Pool>, entries: &mut Vec<Entry>) -> Target {
    let family = address.family();
    for &(endpoint, place) in &pool.endpoints {
        match place {
            Place::Here => entries.push(Entry::Hairpin(endpoint.ip())),
            Place::Mesh => {}
            Place::Elsewhere => entries.push(Entry::Masqueraded(endpoint.ip())),
            Place::Device(mark) => {
                entries.extend([Entry::DeviceMark(mark), Entry::DeviceRoute(address, endpoint.ip(), mark)])
            }
        }
    }
    let endpoints = pool.endpoints.iter().map(|(endpoint, _)| *endpoint);
    if let Some(affinity) = &pool.affinity {
        let policy = if affinity.local { "local" } else { "cluster" };
        let chain: Arc<str> = name(&format!("affinity/{}/{policy}", affinity.port), family).into();
        entries.extend(endpoints.map(|endpoint| Entry::Clients(clients(affinity, endpoint).into(), family)));
        entries.push(Entry::Affinity(chain.clone(), family, pool.clone()));
        return Target::Chain(chain);
    }
    let mut count = 0;
    for endpoint in endpoints {
        entries.push(Entry::Endpoint(stage, address, count, endpoint));
        count += 1;
    }
    entries.extend([1, count].map(|count| Entry::Pick(Lookup::new(stage, address), count)));
    Target::Pick(count)
}

/// The name of the set of an endpoint's clients. The syntax of `nft` has no colons in names.
fn clients(affinity: &Affinity, endpoint: SocketAddr) -> String {
    format!("clients/{}/{}-{}", affinity.port, endpoint.ip(), endpoint.port()).replace(':', ".")
}

/// Each endpoint has a set of its clients, so they are forgotten in the transaction that removes it.
fn affinity_chain(family: Family, pool: &Pool) -> Chain {
    let Some(affinity) = &pool.affinity else { return Chain::default() };
    let client = Selector::Source(family);
    let dnat = |endpoint| Statement::Dnat(Nat::Socket(endpoint));
    let remember = |endpoint| {
        let (set, timeout) = (clients(affinity, endpoint), affinity.timeout);
        [Statement::Update { set, key: vec![client], value: Vec::new(), timeout }, dnat(endpoint)]
    };
    let endpoints = || pool.endpoints.iter().map(|(endpoint, _)| *endpoint);
    // Each of the `left` remaining endpoints is equally likely.
    let by_chance = || {
        let chance = |left| (left > 1).then(|| Match::is(Selector::Random(left), Datum::Index(0)));
        let count = u32::try_from(pool.endpoints.len()).unwrap_or(u32::MAX);
        (1..=count).rev().map(chance).zip(endpoints())
    };
    let known =
        endpoints().map(|one| Rule::new([Match::member([client], clients(affinity, one))], remember(one)));
    let new = by_chance().map(|(chance, one)| Rule::new(chance, remember(one)));
    // A full set ends the rule that would add to it.
    let overflow = by_chance().map(|(chance, one)| Rule::new(chance, [dnat(one)]));
    Chain::regular(known.chain(new).chain(overflow))
}

impl Entry {
    /// Adds the entry to a table that has the skeleton of its family.
    pub(super) fn add_to(&self, table: &mut Table) {
        match self {
            Self::Family(_) | Self::Tunnel | Self::Devices | Self::Namespaces => {}
            Self::DeviceMark(mark) => {
                table.chains.insert(devices::mark_chain_name(*mark), devices::mark_chain(*mark));
            }
            Self::DeviceRoute(address, device, mark) => {
                let key = [Lookup::key(*address), vec![Datum::from(*device)]].concat();
                put(
                    table,
                    &devices::routes(*address),
                    key,
                    Verdict::Goto(devices::mark_chain_name(*mark)).into(),
                );
            }
            Self::OwnDevice(protocol, device) => {
                let address = Address { ip: device.ip(), protocol: *protocol, port: device.port() };
                put(table, &name(devices::OWN, address.family()), Lookup::key(address), Value::None);
            }
            Self::Preserved(address) => {
                put(table, &preserved::set(*address), Lookup::key(*address), Value::None);
            }
            Self::Direct(stem, address) => {
                put(table, &name(stem, address.family()), Lookup::key(*address), Value::None);
            }
            Self::ClusterIp(ip) => add_address(table, CLUSTER_IPS, *ip, 1),
            Self::ForeignIp(ip) => add_address(table, FOREIGN_IPS, *ip, 1),
            Self::Hairpin(ip) => add_address(table, HAIRPINS, *ip, 2),
            Self::Masqueraded(ip) => add_address(table, MASQUERADED, *ip, 1),
            Self::DetachedPod(ip) => add_address(table, DETACHED_PODS, *ip, 1),
            Self::MachineSocket(address) => {
                put(table, &name(MACHINE_SOCKETS, address.family()), Lookup::key(*address), Value::None);
            }
            Self::HostPod(protocol, pod) => {
                let (family, port) = (Family::of(pod.ip()), Datum::port(pod.port()));
                let key = vec![Datum::Protocol(protocol.number()), port];
                put(table, &name(HOST_PODS, family), key, [pod.ip().into(), port].into());
            }
            Self::Kubelet(socket, in_mesh) => {
                let address = Address { ip: socket.ip(), protocol: Protocol::Tcp, port: socket.port() };
                let value = [Datum::from(*in_mesh), Datum::port(address.port)];
                put(table, &name(KUBELETS, address.family()), Lookup::key(address), value.into());
            }
            Self::Frontend(stage, address, target) => {
                let lookup = Lookup::new(*stage, *address);
                let verdict = match target {
                    Target::Reject => Verdict::Goto(REFUSE.to_owned()),
                    Target::Drop => Verdict::Drop,
                    Target::Pick(count) => Verdict::Goto(lookup.pick(*count)),
                    Target::Chain(chain) => Verdict::Jump(chain.to_string()),
                };
                put(table, &lookup.frontends(), Lookup::key(*address), verdict.into());
            }
            Self::Endpoint(stage, address, number, endpoint) => {
                let mut key = Lookup::key(*address);
                key.push(Datum::Index(*number));
                let value = [endpoint.ip().into(), Datum::port(endpoint.port())];
                put(table, &Lookup::new(*stage, *address).endpoints(), key, value.into());
            }
            Self::Pick(lookup, count) => {
                table.chains.insert(lookup.pick(*count), lookup.pick_chain(*count));
            }
            Self::Sources(chain, sources) => {
                table.chains.insert(chain.to_string(), super::clients::admit(sources));
            }
            Self::Namespace(chain, family, pods) => {
                table.chains.insert(chain.to_string(), namespaces::chain(*family, pods));
            }
            Self::NamespaceFrontend(address, chain) => {
                let map = name(namespaces::FRONTENDS, address.family());
                put(table, &map, Lookup::key(*address), Verdict::Jump(chain.to_string()).into());
            }
            Self::Affinity(chain, family, pool) => {
                table.chains.insert(chain.to_string(), affinity_chain(*family, pool));
            }
            Self::Clients(set, family) => {
                table.sets.insert(set.to_string(), Set::new([Field::Address(*family)]).dynamic(MAX_CLIENTS));
            }
        }
    }
}

/// Adds an address to a set whose keys have it in each of their `columns`.
fn add_address(table: &mut Table, stem: &str, ip: IpAddr, columns: usize) {
    put(table, &name(stem, Family::of(ip)), vec![ip.into(); columns], Value::None);
}

fn put(table: &mut Table, set: &str, key: Key, value: Value) {
    debug_assert!(table.sets.contains_key(set), "the skeleton lacks {set}");
    if let Some(set) = table.sets.get_mut(set) {
        set.put(key, value);
    }
}
