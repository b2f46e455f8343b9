//! Inputs for tests: a VipNetwork `public`, nodes `a` to `d`, Services and their VipAddresses.

use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use litek8s_crds::{VipAddressSpec, VipConfigSpec, VipNetworkSpec, VipService};

use super::inputs::{
    Address, ConfigFact, EndpointFact, GuardFact, Inputs, Network, Node, Service, Terminating,
};
use super::placement::decision::{Action, Decision};
use super::placement::memory::Memory;

/// A point in time, in seconds after an arbitrary start.
pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs(1_700_000_000 + seconds)
}

/// Nodes, the VipNetwork `public` and a VipConfig, but no Service.
pub(crate) fn inputs() -> Inputs {
    Inputs {
        now: at(1_000),
        manager: "netwrangler".into(),
        config: Some(ConfigFact {
            uid: "uid-config".into(),
            generation: 1,
            spec: config(),
            status: Default::default(),
        }),
        networks: vec![network("public", "203.0.113.0/24", 0)],

        nodes: ["a", "b", "c", "d"].map(node).into(),

        pods: Some(Default::default()),
        ..Inputs::default()
    }
}

pub(crate) fn config() -> VipConfigSpec {
    VipConfigSpec {
        firewall_mark: 1,
        firewall_mark_mask: 0x7f,
        route_table: 20_001,
        routing_priority: 20_001,
        max_address_count: 127,
        cluster_cidrs: vec!["10.42.0.0/16".into()],
        rebalance: Default::default(),
        withdraw_delay_seconds: 30,
        default_load_balancer: false,
    }
}

pub(crate) fn network(name: &str, cidr: &str, age: i64) -> Network {
    let gateway = cidr.parse::<ipnet::IpNet>().map_or_else(
        |_| cidr.to_owned(),
        |net| net.hosts().find(|host| *host != net.network()).unwrap().to_string(),
    );
    Network {
        name: name.into(),
        uid: format!("uid-{name}"),
        created: at(age),
        generation: 1,
        spec: VipNetworkSpec {
            interface: "eth1".into(),
            gateway_ip: gateway,
            network_cidr: cidr.into(),
            source_cidrs: vec![if cidr.contains("::") { "::/0" } else { "0.0.0.0/0" }.into()],
            ..VipNetworkSpec::default()
        },
        detection: Default::default(),
        membership: Default::default(),
        allocations: Some(Vec::new()),
    }
}

pub(crate) fn node(name: &str) -> Node {
    Node { name: name.into(), ..Node::default() }
}

/// A ready endpoint whose address ends in `number`.
pub(crate) fn endpoint(node: &str, number: u8) -> EndpointFact {
    EndpointFact {
        address: IpAddr::from([10, 42, 1, number]),
        uid: None,
        pod: None,
        node: Some(node.into()),
        ready: true,
        serving: true,
        terminating: false,
    }
}

/// A Service in the namespace `default` with the given number of ready endpoints per node.
pub(crate) fn service(name: &str, ips: &[&str], endpoints: &[(&str, u8)]) -> Service {
    let mut number = 0;
    let mut all = Vec::new();
    for &(node, count) in endpoints {
        for _ in 0..count {
            number += 1;
            all.push(endpoint(node, number));
        }
    }
    Service {
        key: VipService { namespace: "default".into(), name: name.into() },
        uid: format!("uid-{name}"),
        created: at(10),
        requested: ips.iter().map(|ip| (*ip).to_owned()).collect(),
        lacking: Vec::new(),
        withheld: Vec::new(),
        history: Default::default(),
        mdns_names: Default::default(),
        pool: None,
        unnamed: None,
        families: Vec::new(),
        egress: false,
        guarded: false,
        terminating: Terminating::Keep,
        endpoints: all,
        lacks_slice: false,
        is_proxied: false,
        ports: None,
        other_ports: None,
        sharing: None,
        ignored_annotation: None,
        has_yielded: false,
    }
}

/// A VipAddress as the controller creates it, with the slot that belongs to its index.
pub(crate) fn address(service: &str, index: u32, ip: &str, node: &str) -> Address {
    Address {
        namespace: "default".into(),
        name: format!("{service}-{index}"),
        uid: format!("uid-{service}-{index}-{node}"),
        deleting: false,
        finalizers: Vec::new(),
        released: false,
        managed: true,
        spec: VipAddressSpec {
            service: VipService { namespace: "default".into(), name: service.into() },
            index,
            network: "public".into(),
            node: node.into(),
            interface: "eth1".into(),
            virtual_cidr: format!("{ip}/{}", if ip.contains(':') { 64 } else { 24 }),
            gateway_ip: "203.0.113.1".into(),
            source_cidrs: vec!["0.0.0.0/0".into()],
            firewall_mark: index,
            route_table: 20_000 + index,
            routing_priority: 20_000 + index,
            egress_enabled: false,
        },
        endpoints: Vec::new(),
        ready: true,
        conflict: None,
        refused: None,
        wanted: None,
        owners: [format!("uid-{service}"), "uid-public".to_owned()].into(),
        reason: None,
        shared_epoch: None,
        is_deleted_in_use: false,
        successors: Vec::new(),
        recorded_outage: None,
    }
}

/// Applies actions to the inputs as a cluster with live agents would.
pub(crate) fn execute(inputs: &mut Inputs, actions: &[Action]) {
    for action in actions {
        match action {
            // The node releases the VIP at once.
            Action::Delete { uid, finalizers, .. } => {
                let waits = finalizers.as_ref().is_none_or(|left| !left.is_empty());
                inputs.addresses.retain(|address| address.uid != *uid || address.held() && waits);
                for address in inputs.addresses.iter_mut().filter(|address| address.uid == *uid) {
                    (address.deleting, address.released) = (true, true);
                }
            }
            Action::Release { uid, .. } => inputs.addresses.retain(|address| address.uid != *uid),
            Action::Create { address, .. } => {
                let name = address.metadata.name.clone().unwrap();
                let taken = inputs
                    .addresses
                    .iter()
                    .any(|other| other.namespace == address.spec.service.namespace && other.name == name);
                assert!(!taken, "{name} is there already");
                inputs.addresses.push(Address {
                    namespace: address.metadata.namespace.clone().unwrap(),
                    uid: format!("uid-{name}-{}-{}", address.spec.node, address.spec.virtual_cidr),
                    name,
                    finalizers: address.metadata.finalizers.clone().unwrap_or_default(),
                    spec: address.spec.clone(),
                    owners: address
                        .metadata
                        .owner_references
                        .iter()
                        .flatten()
                        .map(|owner| owner.uid.clone())
                        .collect(),
                    ..self::address("", 0, "", "")
                });
            }
            Action::Guard { node, pods } => {
                inputs.guards.retain(|guard| guard.node != *node);
                if !pods.is_empty() {
                    inputs.guards.push(GuardFact { node: node.clone(), pods: pods.clone() });
                }
            }
            Action::Map { uid, endpoints, wanted, .. } => {
                for address in inputs.addresses.iter_mut().filter(|address| address.uid == *uid) {
                    address.endpoints.clone_from(endpoints);
                    address.wanted.clone_from(wanted);
                }
            }
            Action::Untaint { node, .. } => {
                for input in inputs.nodes.iter_mut().filter(|input| input.name == *node) {
                    input.freed = None;
                }
            }
        }
        one_holder(inputs);
    }
}

/// Asserts that no IP is held by two VipAddresses.
pub(crate) fn one_holder(inputs: &Inputs) {
    let mut seen = std::collections::BTreeSet::new();
    for address in &inputs.addresses {
        assert!(seen.insert(address.ip()), "{} is held twice", address.spec.virtual_cidr);
    }
}

/// The decision, without the rest of the plan.
pub(crate) fn decide(inputs: &Inputs, memory: &Memory) -> Decision {
    super::placement::decide::decide(inputs, memory).decision
}

/// Decides and applies the actions until none is left.
pub(crate) fn settle(inputs: &mut Inputs, memory: &mut Memory) -> Decision {
    for _ in 0..8 {
        let decision = decide(inputs, memory);
        memory.clone_from(&decision.memory);
        if decision.actions.is_empty() {
            return decision;
        }
        execute(inputs, &decision.actions);
    }
    panic!("never settled: {}", decide(inputs, memory));
}

/// The placements in the notation of the documentation: `node: .10#1 .12#3; …`.
pub(crate) fn placements(inputs: &Inputs) -> String {
    let mut nodes: std::collections::BTreeMap<&str, Vec<(u8, u32)>> = Default::default();
    for address in &inputs.addresses {
        let Some(IpAddr::V4(ip)) = address.ip() else { continue };
        nodes.entry(&address.spec.node).or_default().push((ip.octets()[3], address.spec.index));
    }
    let mut lines = Vec::new();
    for (node, mut held) in nodes {
        held.sort_unstable();
        let held: Vec<String> = held.iter().map(|(ip, index)| format!(".{ip}#{index}")).collect();
        lines.push(format!("{node}: {}", held.join(" ")));
    }
    lines.join("; ")
}
