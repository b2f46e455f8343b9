//! `litek8s vip drain --dry-run`: runs the decision as if the node were drained and lists the VIPs that move. Pure.

use std::collections::BTreeSet;
use std::fmt;

use litek8s_command::output::printable;
use litek8s_controllers::internal::{Inputs, choice_of_node, decide_vips};
use litek8s_controllers::vip::Memory;
use litek8s_crds::VipService;
use serde::Serialize;

/// What `drain` prints.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Moves {
    node: String,
    moves: Vec<Move>,
}

/// What happens to one address.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Move {
    service: String,
    address: String,
    /// The node to which it moves; `None` when no node can hold it.
    to: Option<String>,
    explanation: String,
}

/// The VIPs that would leave `node`; `None` when no such node exists.
pub(super) fn drain(inputs: &Inputs, node: &str) -> Option<Moves> {
    let mut drained = inputs.clone();
    let found = drained.nodes.iter_mut().find(|found| found.name == node)?;
    found.ineligible.get_or_insert_with(|| "is drained".to_owned());
    let after = decide_vips(&drained, &Memory::default()).decision;
    let before = decide_vips(inputs, &Memory::recall(inputs)).decision;
    // A shared address names only one of its Services.
    let shares = |service: &VipService, text: &str| {
        let mut own = before.services.iter().filter(|one| one.key == *service).flat_map(|one| &one.addresses);
        own.any(|address| address.text == text && address.node.is_some())
    };
    let here = |service: &VipService, text: &str| {
        let ip = text.parse().ok();
        let mut own = inputs.addresses.iter().filter(|address| address.managed && address.spec.node == node);
        own.any(|address| {
            ip.is_some() && address.ip() == ip && (address.spec.service == *service || shares(service, text))
        })
    };
    let mut moves = Vec::new();
    for service in after.services {
        for address in service.addresses.into_iter().filter(|address| here(&service.key, &address.text)) {
            moves.push(Move {
                service: format!("{}/{}", service.key.namespace, service.key.name),
                to: address.node.filter(|to| to != node),
                address: address.text,
                explanation: address.explanation,
            });
        }
    }
    Some(Moves { node: node.to_owned(), moves })
}

impl fmt::Display for Moves {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match BTreeSet::from_iter(self.moves.iter().map(|step| &step.address)).len() {
            0 => return writeln!(formatter, "Node {} holds no VIP: nothing would move", self.node),
            1 => writeln!(formatter, "1 VIP would leave Node {}:", self.node)?,
            count => writeln!(formatter, "{count} VIPs would leave Node {}:", self.node)?,
        }
        for step in &self.moves {
            let Move { service, address, to, explanation } = step;
            match to {
                // The explanation begins with both nodes and the drain, and ends with why that node is chosen.
                Some(to) => match choice_of_node(explanation) {
                    Some(why) => writeln!(formatter, "  {address} of {service} to {to}: {}", printable(why))?,
                    None => writeln!(formatter, "  {address} of {service} to {to}")?,
                },
                None => writeln!(
                    formatter,
                    "  {address} of {service} to no other node: {}",
                    printable(explanation)
                )?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use litek8s_controllers::vip::{
        AddressFact, ConfigFact, EndpointFact, Facts, NetworkFact, NodeFact, ServiceFact, Terminating,
    };
    use litek8s_crds::VipAddressSpec;
    use serde_json::{from_value, json};

    use super::*;

    fn key(name: &str) -> VipService {
        VipService { namespace: "default".into(), name: name.into() }
    }

    /// A Service with one ready endpoint on each of the nodes.
    fn service(name: &str, ips: &[&str], nodes: &[&str]) -> ServiceFact {
        let endpoint = |(number, node): (u8, &&str)| EndpointFact {
            address: [10, 42, 1, number].into(),
            uid: None,
            pod: None,
            node: Some((*node).to_owned()),
            ready: true,
            serving: true,
            terminating: false,
        };
        ServiceFact {
            key: key(name),
            uid: format!("uid-{name}"),
            created: Timestamp::UNIX_EPOCH,
            requested: ips.iter().map(|ip| (*ip).to_owned()).collect(),
            lacking: Vec::new(),
            unnamed: None,
            families: Vec::new(),
            egress: false,
            guarded: false,
            terminating: Terminating::Keep,
            endpoints: (1_u8..).zip(nodes).map(endpoint).collect(),
        }
    }

    fn address(service: &str, index: u32, slot: u32, ip: &str, node: &str) -> AddressFact {
        AddressFact {
            namespace: "default".into(),
            name: format!("{service}-{index}"),
            uid: format!("uid-{service}-{index}"),
            deleting: false,
            finalizers: Vec::new(),
            released: false,
            managed: true,
            spec: VipAddressSpec {
                service: key(service),
                index,
                network: "public".into(),
                node: node.into(),
                interface: "eth1".into(),
                virtual_cidr: format!("{ip}/24"),
                gateway_ip: "203.0.113.1".into(),
                source_cidrs: vec!["0.0.0.0/0".into()],
                firewall_mark: slot,
                route_table: 20_000 + slot,
                routing_priority: 20_000 + slot,
                egress_enabled: false,
            },
            endpoints: Vec::new(),
            ready: true,
            conflict: None,
            refused: None,
            wanted: None,
            owners: [format!("uid-{service}"), "uid-public".to_owned()].into(),
        }
    }

    fn facts() -> Facts {
        let config = json!({"firewallMark": 1, "firewallMarkMask": 0x7f, "routeTable": 20_001,
            "routingPriority": 20_001, "maxAddressCount": 127, "clusterCIDRs": ["10.42.0.0/16"]});
        let network = json!({"interface": "eth1", "gatewayIP": "203.0.113.1", "networkCIDR": "203.0.113.0/24",
            "sourceCIDRs": ["0.0.0.0/0"]});
        Facts {
            now: Timestamp::from_second(1_000).unwrap(),
            manager: "netwrangler".into(),
            config: Some(ConfigFact {
                uid: "uid-config".into(),
                generation: 1,
                spec: from_value(config).unwrap(),
                status: Default::default(),
            }),
            networks: vec![NetworkFact {
                name: "public".into(),
                uid: "uid-public".into(),
                created: Timestamp::UNIX_EPOCH,
                generation: 1,
                spec: from_value(network).unwrap(),
            }],
            gateway_tables: Default::default(),
            namespaces: Default::default(),
            nodes: ["a", "b", "c"].map(|name| NodeFact { name: name.into(), ..NodeFact::default() }).into(),
            services: vec![
                service("web", &["203.0.113.10", "203.0.113.11"], &["a", "b"]),
                service("lone", &["203.0.113.20"], &["a"]),
            ],
            guards: Vec::new(),
            pods: Some(Default::default()),
            addresses: vec![
                address("web", 1, 1, "203.0.113.10", "a"),
                address("web", 2, 2, "203.0.113.11", "b"),
                address("lone", 1, 2, "203.0.113.20", "a"),
            ],
            silence: None,
        }
    }

    #[test]
    fn every_vip_of_the_node_is_told_with_where_it_would_go() {
        let inputs = Inputs::from(facts());
        let moves = drain(&inputs, "a").unwrap();
        let told: Vec<_> =
            moves.moves.iter().map(|step| (step.address.as_str(), step.to.as_deref())).collect();
        assert_eq!(told.len(), 2, "{moves}");
        assert!(
            told.contains(&("203.0.113.10", Some("b"))) && told.contains(&("203.0.113.20", None)),
            "{moves}"
        );
        assert!(moves.to_string().starts_with("2 VIPs would leave Node a:"));
        assert!(!moves.to_string().contains("to b: b:") && !moves.to_string().contains("moved"), "{moves}");
        assert!(drain(&inputs, "c").unwrap().to_string().contains("nothing would move"));
        assert_eq!(drain(&inputs, "z"), None);
    }
}
