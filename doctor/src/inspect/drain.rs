//! `litek8s vip drain --dry-run`: runs the decision as if the node were drained and lists the VIPs that move. Pure.

use std::collections::BTreeSet;
use std::fmt;

use litek8s_command::output::printable;
use litek8s_controllers::vip::{self, Inputs, Memory, choice_of_node};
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
    let after = vip::decide(&drained, &Memory::default()).decision;
    let before = vip::decide(inputs, &Memory::recall(inputs)).decision;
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
    use std::sync::Arc;

    use jiff::Timestamp;
    use litek8s_controllers::vip::Objects;
    use litek8s_crds::{VipAddress, names};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn read<K: DeserializeOwned>(object: Value) -> Arc<K> {
        serde_json::from_value(object).unwrap()
    }

    /// Adds a Service with one ready endpoint on each of the nodes. Only these can hold its VIPs.
    fn add_service(objects: &mut Objects, name: &str, ips: &[&str], nodes: &[&str]) {
        objects.services.push(read(json!({
            "metadata": {"namespace": "default", "name": name, "uid": format!("uid-{name}"),
                "labels": {names::LABEL_INGRESS: names::ENABLED}},
            "spec": {"clusterIP": "10.43.0.9", "externalIPs": ips, "externalTrafficPolicy": "Local",
                "ports": [{"port": 80}]},
        })));
        let endpoint = |(number, node)| json!({"addresses": [format!("10.42.1.{number}")], "nodeName": node});
        objects.slices.push(read(json!({
            "metadata": {"namespace": "default", "name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4", "endpoints": Vec::from_iter((1..).zip(nodes).map(endpoint)),
        })));
    }

    fn address(service: &str, index: u32, slot: u32, ip: &str, node: &str) -> Arc<VipAddress> {
        let owner = |kind, name| json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": format!("uid-{name}")});
        read(json!({
            "metadata": {"namespace": "default", "name": format!("{service}-{index}"),
                "uid": format!("uid-{service}-{index}"), "labels": {names::LABEL_MANAGED_BY: "netwrangler"},
                "ownerReferences": [owner("Service", service), owner("VipNetwork", "public")]},
            "spec": {"service": {"namespace": "default", "name": service}, "index": index, "network": "public",
                "node": node, "interface": "eth1", "virtualCIDR": format!("{ip}/24"), "gatewayIP": "203.0.113.1",
                "sourceCIDRs": ["0.0.0.0/0"], "firewallMark": slot, "routeTable": 20_000 + slot,
                "routingPriority": 20_000 + slot},
            "status": {"conditions": [{"type": "Ready", "status": "True", "reason": "Ready", "message": "",
                "lastTransitionTime": "1970-01-01T00:00:00Z"}]},
        }))
    }

    fn inputs() -> Inputs {
        let config = json!({"firewallMark": 1, "firewallMarkMask": 0x7f, "routeTable": 20_001,
            "routingPriority": 20_001, "maxAddressCount": 127, "clusterCIDRs": ["10.42.0.0/16"]});
        let network = json!({"interface": "eth1", "gatewayIP": "203.0.113.1", "networkCIDR": "203.0.113.0/24",
            "sourceCIDRs": ["0.0.0.0/0"]});
        let mut objects = Objects::default();
        objects
            .configs
            .push(read(json!({"metadata": {"name": "default", "uid": "uid-config"}, "spec": config})));
        objects
            .networks
            .push(read(json!({"metadata": {"name": "public", "uid": "uid-public"}, "spec": network})));
        objects.nodes.extend(["a", "b", "c"].map(|name| read(json!({"metadata": {"name": name}}))));
        add_service(&mut objects, "web", &["203.0.113.10", "203.0.113.11"], &["a", "b"]);
        add_service(&mut objects, "lone", &["203.0.113.20"], &["a"]);
        objects.addresses.extend([
            address("web", 1, 1, "203.0.113.10", "a"),
            address("web", 2, 2, "203.0.113.11", "b"),
            address("lone", 1, 2, "203.0.113.20", "a"),
        ]);
        Inputs::read(&objects, "netwrangler", Timestamp::from_second(1_000).unwrap())
    }

    #[test]
    fn every_vip_of_the_node_is_told_with_where_it_would_go() {
        let inputs = inputs();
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
