//! `litek8s vip doctor`: finds problems in the objects, the controller's decision on them and the agents' reports.
//! Pure.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use kube::ResourceExt;
use litek8s_crds::names;
use serde::Serialize;

use super::snapshot::Snapshot;
use crate::cidr;
use crate::definitions;
use crate::vip::{Memory, decide};

/// How to mend a missing or outdated definition.
const APPLY: &str = "apply crds/manifests, or upgrade the chart with crds.enabled=true";

/// What `doctor` prints.
#[derive(Debug, Serialize)]
pub(super) struct Diagnosis {
    nodes: usize,
    services: usize,
    addresses: usize,
    pub(super) findings: Vec<Found>,
}

/// One finding.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Found {
    /// Whether something does not work; otherwise it is a hint.
    pub(super) wrong: bool,
    /// The object it is about.
    object: String,
    reason: String,
    message: String,
}

pub(super) fn doctor(snapshot: &Snapshot) -> Diagnosis {
    let mut diagnosis = Diagnosis {
        nodes: snapshot.facts.nodes.len(),
        services: snapshot.facts.services.len(),
        addresses: snapshot.facts.addresses.len(),
        findings: Vec::new(),
    };
    diagnosis.definitions(snapshot);
    diagnosis.objects(snapshot);
    diagnosis.agents(snapshot);
    diagnosis.firewalls(snapshot);
    diagnosis.statuses(snapshot);
    diagnosis.gateways(snapshot);
    diagnosis.mistaken(snapshot);
    diagnosis.overlooked(snapshot);
    diagnosis
}

impl Diagnosis {
    fn find(&mut self, wrong: bool, object: impl Into<String>, reason: &str, message: &str) {
        self.findings.push(Found {
            wrong,
            object: object.into(),
            reason: reason.to_owned(),
            message: message.to_owned(),
        });
    }

    /// Compares the CustomResourceDefinitions with those of this release.
    fn definitions(&mut self, snapshot: &Snapshot) {
        for wanted in litek8s_crds::definitions() {
            let name = wanted.name_any();
            let object = format!("CustomResourceDefinition {name}");
            match snapshot.definitions.get(&name) {
                None => {}
                Some(None) => self.find(true, object, "DefinitionMissing", APPLY),
                Some(Some(served)) => {
                    if let Some(lack) = definitions::lack(served, &wanted) {
                        let message = format!("it is of another release, it differs in {lack}: {APPLY}");
                        self.find(true, object, "DefinitionOutdated", &message);
                    }
                }
            }
        }
    }

    /// Runs the VIP controller's `decide` on the objects and reports what it objects to.
    fn objects(&mut self, snapshot: &Snapshot) {
        let decision = decide(&snapshot.facts, &Memory::recall(&snapshot.facts));
        let config = "VipConfig default";
        match &decision.config {
            None => self.find(true, config, "NoConfig", "there is none, so no VIP is placed: create it"),
            Some(report) if !report.verdict.good => {
                self.find(true, config, &report.verdict.reason, &report.verdict.message);
            }
            Some(report) if report.degraded.good => {
                self.find(false, config, &report.degraded.reason, &report.degraded.message);
            }
            Some(_) => {}
        }
        for network in &decision.networks {
            let object = format!("VipNetwork {}", network.name);
            if !network.ready.good {
                self.find(true, object, &network.ready.reason, &network.ready.message);
                continue;
            }
            if network.degraded.good {
                self.find(true, object.as_str(), &network.degraded.reason, &network.degraded.message);
            }
            for warning in &network.warnings {
                self.find(false, object.as_str(), "SourceIgnored", warning);
            }
        }
        for service in decision.services.iter().filter(|service| !service.verdict.good) {
            let object = format!("Service {}/{}", service.key.namespace, service.key.name);
            self.find(true, object, &service.verdict.reason, &service.verdict.message);
        }
    }

    /// Reports the agents' own findings, and nodes whose agent is silent or missing.
    fn agents(&mut self, snapshot: &Snapshot) {
        let mut heard = BTreeSet::new();
        for agent in &snapshot.agents {
            heard.insert(agent.node.as_str());
            let object = format!("Node {}", agent.node);
            if let Some(since) = agent.silent {
                let message = format!(
                    "its agent was last heard at {since:.0}: see whether it runs and reaches the API"
                );
                self.find(true, object.as_str(), "AgentSilent", &message);
            }
            for finding in &agent.findings {
                self.find(false, object.as_str(), &finding.reason, &finding.message);
            }
        }
        for node in snapshot.facts.nodes.iter().filter(|node| node.freed.is_some()) {
            let message = format!(
                "its agent is ready, and the taint {} is still there: it goes at once where the controllers may patch \
                 Nodes (in the chart vip.startupTaint); else take it off",
                names::TAINT_AGENT_NOT_READY
            );
            self.find(false, format!("Node {}", node.name), "StartupTaint", &message);
        }
        for node in snapshot.facts.nodes.iter().filter(|node| !heard.contains(node.name.as_str())) {
            let holds = snapshot.facts.addresses.iter().any(|address| address.spec.node == node.name);
            let message = "no agent has run there: its VIPs are not programmed";
            self.find(holds, format!("Node {}", node.name), "NoAgent", message);
        }
    }

    /// Reports nodes whose firewall drops what they forward.
    fn firewalls(&mut self, snapshot: &Snapshot) {
        for node in &snapshot.objects.nodes {
            if let Some(message) = super::tree::firewall_drops(node) {
                self.find(true, format!("Node {}", node.name_any()), "FirewallDrops", message);
            }
        }
    }

    /// Checks the objects' written statuses, and whether a controller keeps them up to date.
    fn statuses(&mut self, snapshot: &Snapshot) {
        for config in snapshot.objects.configs.iter().filter(|config| config.name_any() == names::CONFIG_NAME)
        {
            let seen = config.status.as_ref().and_then(|status| status.observed_generation);
            if seen != config.metadata.generation {
                let message = "no controller has judged its present specification: see whether one runs";
                self.find(true, "VipConfig default", "NoController", message);
            }
        }
        for address in &snapshot.objects.addresses {
            let conditions = address.status.as_ref().map(|status| status.conditions.as_slice());
            let object = || {
                format!(
                    "VipAddress {}/{} on {}",
                    address.namespace().unwrap_or_default(),
                    address.name_any(),
                    address.spec.node
                )
            };
            for condition in conditions.unwrap_or_default() {
                let is = condition.status == "True";
                match condition.type_.as_str() {
                    names::CONDITION_READY if !is => {
                        self.find(true, object(), &condition.reason, &condition.message);
                    }
                    names::CONDITION_DEGRADED if is => {
                        self.find(false, object(), &condition.reason, &condition.message);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Reports VipGateways whose conditions say that they are not ready or degraded.
    fn gateways(&mut self, snapshot: &Snapshot) {
        for gateway in &snapshot.objects.gateways {
            let conditions = gateway.status.as_ref().map(|status| status.conditions.as_slice());
            for condition in conditions.unwrap_or_default() {
                let wrong = condition.type_ == names::CONDITION_READY && condition.status != "True";
                if wrong || (condition.type_ == names::CONDITION_DEGRADED && condition.status == "True") {
                    let object = format!("VipGateway {}", gateway.name_any());
                    self.find(wrong, object, &condition.reason, &condition.message);
                }
            }
        }
    }

    /// Finds VIPs that a kubelet or a network plugin registered as its node's own address: peers would then reach the
    /// wrong node once the VIP has moved. Network plugins record the address they detected in annotations of their own.
    fn mistaken(&mut self, snapshot: &Snapshot) {
        let vips: BTreeSet<IpAddr> =
            snapshot.facts.addresses.iter().filter_map(|address| address.ip()).collect();
        for node in &snapshot.objects.nodes {
            let object = format!("Node {}", node.name_any());
            let status = node.status.iter().filter_map(|status| status.addresses.as_ref()).flatten();
            for found in status.filter(|found| is_one_of(&found.address, &vips)) {
                let message = format!(
                    "its kubelet takes the VIP {} for its {}: give the kubelet --node-ip",
                    found.address, found.type_
                );
                self.find(true, object.as_str(), "VipTakenForNode", &message);
            }
            for (name, value) in node.annotations().iter().filter(|(_, value)| is_one_of(value, &vips)) {
                let message = format!(
                    "the annotation {name} is the VIP {value}: tell the network plugin which address or interface is the \
                     node's (Calico: IP_AUTODETECTION_METHOD=kubernetes-internal-ip, Flannel: --iface)"
                );
                self.find(true, object.as_str(), "VipTakenForNode", &message);
            }
        }
    }

    /// Finds Services that look as if they should have VIPs but do not ask for them.
    fn overlooked(&mut self, snapshot: &Snapshot) {
        let networks = &snapshot.facts.networks;
        let networks: Vec<_> =
            networks.iter().filter_map(|network| cidr::network(&network.spec.network_cidr)).collect();
        for service in &snapshot.objects.services {
            let object =
                || format!("Service {}/{}", service.namespace().unwrap_or_default(), service.name_any());
            for (label, values) in [
                (names::LABEL_INGRESS, &[names::ENABLED][..]),
                (names::LABEL_EGRESS, &[names::ENABLED, names::REQUIRED]),
            ] {
                if let Some(value) =
                    service.labels().get(label).filter(|value| !values.contains(&value.as_str()))
                {
                    let message = format!(
                        "the label {label} is {value:?}, which means nothing: {}",
                        values.join(" or ")
                    );
                    self.find(false, object(), "UnknownLabelValue", &message);
                }
            }
            if snapshot.objects.asks(service) {
                continue;
            }
            if waits_for_nobody(service) {
                let message = format!(
                    "it is of type LoadBalancer and nobody serves it: give it loadBalancerClass {}, or the VipConfig \
                     defaultLoadBalancer: true",
                    names::LOAD_BALANCER_CLASS
                );
                self.find(false, object(), "NotAsked", &message);
            }
            let mut listed = service.spec.iter().filter_map(|spec| spec.external_ips.as_ref()).flatten();
            let ours = |text: &&String| {
                cidr::address(text).is_some_and(|ip| networks.iter().any(|network| network.contains(&ip)))
            };
            if let Some(address) = listed.find(ours) {
                let message = format!(
                    "it lists {address} of a VipNetwork and asks for no VIP: label it {}={}",
                    names::LABEL_INGRESS,
                    names::ENABLED
                );
                self.find(false, object(), "NotAsked", &message);
            }
        }
    }
}

/// Whether `text` is one of these addresses, with or without a prefix length.
fn is_one_of(text: &str, addresses: &BTreeSet<IpAddr>) -> bool {
    let address = text.split_once('/').map_or(text, |(address, _)| address);
    cidr::address(address).is_some_and(|address| addresses.contains(&address))
}

/// Whether a Service of type LoadBalancer names no load balancer class and has no address: no controller seems
/// responsible for it.
fn waits_for_nobody(service: &Service) -> bool {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let served = balancer.and_then(|balancer| balancer.ingress.as_ref()).is_some_and(|all| !all.is_empty());
    let waits = |spec: &ServiceSpec| {
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
    };
    let mut conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let on_nodes = conditions.any(|condition| condition.type_ == names::CONDITION_LOAD_BALANCER_PORTS);
    !served && !on_nodes && service.spec.as_ref().is_some_and(waits)
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            formatter,
            "looked at Nodes: {}, Services that ask for VIPs: {}, VipAddresses: {}",
            self.nodes, self.services, self.addresses
        )?;
        if self.findings.is_empty() {
            return writeln!(formatter, "everything is as it should be");
        }
        for found in &self.findings {
            let kind = if found.wrong { "WRONG" } else { "look " };
            writeln!(formatter, "{kind}  {}: {}: {}", found.object, found.reason, found.message)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use jiff::Timestamp;
    use k8s_openapi::api::coordination::v1::Lease;
    use serde_json::json;

    use super::*;
    use crate::vip::Objects;

    fn found(objects: Objects, leases: &[Arc<Lease>]) -> Vec<(bool, String, String)> {
        let now: Timestamp = "2026-01-01T00:00:20Z".parse().unwrap();
        let diagnosis = doctor(&Snapshot::new(objects, leases, now));
        diagnosis.findings.into_iter().map(|found| (found.wrong, found.object, found.reason)).collect()
    }

    fn lease(node: &str, renewed: &str, findings: &str) -> Arc<Lease> {
        let lease = json!({
            "metadata": {"name": format!("{}{node}", names::AGENT_LEASE_PREFIX),
                "annotations": {names::ANNOTATION_FINDINGS: findings}},
            "spec": {"renewTime": renewed},
        });
        Arc::new(serde_json::from_value(lease).unwrap())
    }

    #[test]
    fn what_is_missing_and_what_agents_report_is_told() {
        let node =
            |name: &str| Arc::new(serde_json::from_value(json!({"metadata": {"name": name}})).unwrap());
        let nodes = vec![node("a"), node("b"), node("c")];
        let leases = [
            lease("a", "2026-01-01T00:00:19.000000Z", r#"[{"reason":"RpFilterStrict","message":"m"}]"#),
            lease("b", "2026-01-01T00:00:01.000000Z", "[]"),
        ];
        let told = found(Objects { nodes, ..Objects::default() }, &leases);
        let expected = [
            (true, "VipConfig default", "NoConfig"),
            (false, "Node a", "RpFilterStrict"),
            (true, "Node b", "AgentSilent"),
            (false, "Node c", "NoAgent"),
        ];
        assert_eq!(
            told,
            expected.map(|(wrong, object, reason)| (wrong, object.to_owned(), reason.to_owned()))
        );
    }

    #[test]
    fn a_service_that_seems_to_ask_and_a_gateway_that_is_closed_are_told() {
        let service = |name: &str, labels: serde_json::Value| {
            let service = json!({"metadata": {"name": name, "namespace": "shop", "labels": labels},
                "spec": {"externalIPs": ["198.51.100.1", "203.0.113.10"]}});
            Arc::new(serde_json::from_value(service).unwrap())
        };
        let network = json!({"metadata": {"name": "public"}, "spec": {"interface": "eth1",
            "gatewayIP": "203.0.113.254", "networkCIDR": "203.0.113.0/24"}});
        let gateway = json!({"metadata": {"name": "office"},
            "spec": {"destinationCIDR": "172.30.0.0/16", "routeTable": 200, "routingPriority": 100,
                "podSelector": {"matchLabels": {"app": "vpn"}}},
            "status": {"conditions": [{"type": "Ready", "status": "False", "reason": "NoPod", "message": "m",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        let objects = Objects {
            services: vec![
                service("bare", json!({})),
                service("typo", json!({names::LABEL_INGRESS: "true"})),
                service("web", json!({names::LABEL_INGRESS: "enabled", names::LABEL_EGRESS: "require"})),
            ],
            networks: vec![Arc::new(serde_json::from_value(network).unwrap())],
            gateways: vec![Arc::new(serde_json::from_value(gateway).unwrap())],
            ..Objects::default()
        };
        let told = found(objects, &[]);
        for (wrong, object, reason) in [
            (true, "VipGateway office", "NoPod"),
            (false, "Service shop/bare", "NotAsked"),
            (false, "Service shop/typo", "UnknownLabelValue"),
            (false, "Service shop/typo", "NotAsked"),
            (false, "Service shop/web", "UnknownLabelValue"),
        ] {
            assert!(told.contains(&(wrong, object.to_owned(), reason.to_owned())), "{reason}: {told:?}");
        }
    }

    #[test]
    fn a_vip_that_was_taken_for_a_node_and_a_load_balancer_of_nobody_are_told() {
        let node = json!({"metadata": {"name": "a", "annotations": {
                "projectcalico.org/IPv4Address": "203.0.113.10/24", "example.com/note": "203.0.113.1"}},
            "status": {"addresses": [{"type": "InternalIP", "address": "203.0.113.10"},
                {"type": "Hostname", "address": "a"}]}});
        let address = json!({"metadata": {"name": "web-1", "namespace": "shop",
                "labels": {names::LABEL_MANAGED_BY: names::DEFAULT_MANAGER}},
            "spec": {"service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "public", "node": "b",
                "interface": "eth1", "virtualCIDR": "203.0.113.10/24", "gatewayIP": "203.0.113.254",
                "firewallMark": 1, "routeTable": 1, "routingPriority": 1}});
        let service =
            json!({"metadata": {"name": "lb", "namespace": "shop"}, "spec": {"type": "LoadBalancer"}});
        let told = found(
            Objects {
                nodes: vec![Arc::new(serde_json::from_value(node).unwrap())],
                addresses: vec![Arc::new(serde_json::from_value(address).unwrap())],
                services: vec![Arc::new(serde_json::from_value(service).unwrap())],
                ..Objects::default()
            },
            &[],
        );
        let taken = (true, "Node a".to_owned(), "VipTakenForNode".to_owned());
        assert_eq!(told.iter().filter(|found| **found == taken).count(), 2, "{told:?}");
        assert!(told.contains(&(false, "Service shop/lb".to_owned(), "NotAsked".to_owned())), "{told:?}");
    }

    #[test]
    fn a_definition_that_is_missing_or_of_another_release_is_told() {
        let mut snapshot = Snapshot::new(Objects::default(), &[], "2026-01-01T00:00:20Z".parse().unwrap());
        let all = litek8s_crds::definitions();
        snapshot.definitions = all.iter().map(|one| (one.name_any(), Some(one.clone()))).collect();
        let told = |snapshot: &Snapshot| -> Vec<String> {
            let found = doctor(snapshot).findings.into_iter().filter(|found| found.reason != "NoConfig");
            found.map(|found| format!("{} {}", found.reason, found.object)).collect()
        };
        assert_eq!(told(&snapshot), Vec::<String>::new());
        snapshot.definitions.insert("vipguards.netwrangler.dev".into(), None);
        let outdated =
            snapshot.definitions.get_mut("vipaddresses.netwrangler.dev").unwrap().as_mut().unwrap();
        outdated.spec.versions[0].additional_printer_columns = None;
        assert_eq!(
            told(&snapshot),
            [
                "DefinitionOutdated CustomResourceDefinition vipaddresses.netwrangler.dev",
                "DefinitionMissing CustomResourceDefinition vipguards.netwrangler.dev",
            ]
        );
        snapshot.definitions.clear();
        assert_eq!(told(&snapshot), Vec::<String>::new(), "who may not look is told nothing");
    }
}
