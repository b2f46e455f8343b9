//! `litek8s vip doctor`: finds problems in the objects, the controller's decision on them and the agents' reports.
//! Pure.
//!
//! # Reasons: doctor: mesh and VIPs
//!
//! - `DefinitionMissing`, `DefinitionOutdated`: A CustomResourceDefinition is missing, or is from another release.
//! - `NoController`: No controller is working.
//! - `VipOnFailedNode`: The VIP's node has failed.
//! - `StartupTaint`: The node still has the taint `netwrangler.dev/agent-not-ready`.
//! - `VipTakenForNode`: The kubelet reports a VIP as the node's own address.
//! - `NotAsked`: No controller serves the LoadBalancer, because it does not ask for a VIP.
//! - `UnknownLabelValue`: One of our labels has a value without a meaning.

mod cures;
mod mesh;
mod reported;
mod specs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use kube::ResourceExt;
use litek8s_controllers::vip::{AddressState, Verdict};
use litek8s_controllers::{cidr, definitions, lease};
use litek8s_crds::load_balancer::requests_address;
use litek8s_crds::names;
use serde::Serialize;

use super::finding::{Area, Finding, Severity};
use super::node_state::{NodeState, renewed};
use super::objects::title;
use super::request::Failure;
use super::snapshot::Snapshot;
use super::snapshot::vips::VipSnapshot;
use cures::cure;
pub use mesh::MeshDiagnosis;
pub use reported::Reported;

/// How to mend a missing or outdated definition.
const APPLY: &str = "apply crds/manifests, or upgrade the chart with crds.enabled=true";
/// Many times the interval of the leader's renewals, because two machines' clocks are compared.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_secs(60);

/// The state of VIPs, gateways and the agents.
#[derive(Debug, Default)]
pub struct VipDiagnosis {
    /// Whether any object of the suite exists, or a Service asks for a VIP.
    pub in_use: bool,
    /// The VIPs that Services ask for.
    pub requested: usize,
    /// Those of them that a ready node reports as ready.
    pub ready: usize,
    /// The findings of the area VIPs, and those of the area nodes about silent agents and lost nodes.
    pub findings: Vec<Finding>,
}

/// What `vip doctor` prints.
#[derive(Debug, Serialize)]
pub(super) struct Diagnosis {
    nodes: usize,
    services: usize,
    addresses: usize,
    findings: Vec<Found>,
}

#[derive(Debug, Serialize)]
struct Found {
    /// Whether something does not work; otherwise it is a hint.
    wrong: bool,
    #[serde(flatten)]
    finding: Finding,
}

/// The mesh is judged too, because it carries a VIP's traffic to pods on other nodes.
pub(super) fn doctor(snapshot: &VipSnapshot) -> Diagnosis {
    let findings =
        VipDiagnosis::of(snapshot).findings.into_iter().chain(snapshot.cluster.mesh.findings.clone());
    Diagnosis {
        nodes: snapshot.inputs.nodes.len(),
        services: snapshot.inputs.services.len(),
        addresses: snapshot.inputs.addresses.len(),
        findings: Finding::group(findings.collect())
            .into_iter()
            .map(|finding| Found { wrong: finding.severity == Severity::Error, finding })
            .collect(),
    }
}

impl Diagnosis {
    pub(super) fn errors(&self) -> usize {
        self.findings.iter().filter(|found| found.wrong).count()
    }
}

impl VipDiagnosis {
    /// Judges a snapshot, unless it lacks a kind.
    pub fn new(snapshot: &Snapshot) -> Result<Self, Failure> {
        Ok(Self::of(&VipSnapshot::of(snapshot)?))
    }

    fn of(snapshot: &VipSnapshot) -> Self {
        let objects = &snapshot.objects;
        let counts = [
            objects.configs.len(),
            objects.networks.len(),
            objects.gateways.len(),
            snapshot.cluster.bgp_peers.len(),
            snapshot.inputs.services.len(),
        ];
        let mut diagnosis = Self { in_use: counts != [0; 5], ..Self::default() };
        diagnosis.definitions(snapshot);
        diagnosis.objects(snapshot);
        diagnosis.findings.extend(specs::findings(snapshot));
        diagnosis.agents(snapshot);
        diagnosis.statuses(snapshot.cluster);
        diagnosis.controller(snapshot.cluster);
        diagnosis.mistaken(snapshot);
        diagnosis.overlooked(snapshot);
        diagnosis.closed_ports(snapshot);
        diagnosis
    }

    /// Adds a finding with the usual cure for its reason.
    fn find(&mut self, wrong: bool, object: impl Into<String>, reason: &str, message: &str) {
        let severity = if wrong { Severity::Error } else { Severity::Warning };
        self.findings
            .push(Finding::new(severity, Area::Vips, object, reason, message).with_cure(cure(reason)));
    }

    /// Adds an error that sums up several causes, with the cures of those.
    fn find_sum<'a>(&mut self, object: &str, verdict: &'a Verdict, causes: impl Iterator<Item = &'a str>) {
        let cures: BTreeSet<&str> =
            causes.chain([verdict.reason.as_str()]).map(cure).filter(|cure| !cure.is_empty()).collect();
        let finding = Finding::new(Severity::Error, Area::Vips, object, &verdict.reason, &verdict.message);
        self.findings.push(finding.with_cure(Vec::from_iter(cures).join("; ")));
    }

    /// Compares the CustomResourceDefinitions with those of this release.
    fn definitions(&mut self, snapshot: &VipSnapshot) {
        // Building the definitions takes a while.
        if snapshot.cluster.definitions.is_empty() {
            return;
        }
        for wanted in litek8s_crds::definitions() {
            let name = wanted.name_any();
            let object = format!("CustomResourceDefinition {name}");
            match snapshot.cluster.definitions.get(&name) {
                None => {}
                Some(None) => {
                    self.find(!definitions::is_optional(&wanted), object, "DefinitionMissing", APPLY)
                }
                Some(Some(served)) => {
                    if let Some(lack) = definitions::lack(served, &wanted) {
                        let message = format!(
                            "the installed definition is from another release and differs in {lack}; \
                             {APPLY}"
                        );
                        self.find(true, object, "DefinitionOutdated", &message);
                    }
                }
            }
        }
    }

    /// Runs the VIP controller's `decide` on the objects and reports what it objects to.
    fn objects(&mut self, snapshot: &VipSnapshot) {
        let decision = snapshot.decide().decision;
        let config = "VipConfig default";
        let only_gateways = !snapshot.objects.gateways.is_empty()
            && snapshot.objects.networks.is_empty()
            && snapshot.inputs.services.is_empty();
        match &decision.config {
            None if only_gateways || !self.in_use => {}
            None => self.find(
                true,
                config,
                "NoConfig",
                "this object does not exist, so no VIP is assigned to a node; create it",
            ),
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
            // The findings behind that reason are reported with their nodes.
            if network.degraded.good && network.degraded.reason != "VipsImpaired" {
                let unserved = snapshot.unserved(&network.name);
                self.find_sum(&object, &network.degraded, unserved.iter().map(|why| why.reason.as_str()));
            }
            for warning in &network.warnings {
                self.find(false, object.as_str(), "SourceIgnored", warning);
            }
        }
        for service in &decision.services {
            let object = format!("Service {}/{}", service.key.namespace, service.key.name);
            let mut states = Vec::new();
            for address in &service.addresses {
                let Some(node) = snapshot.failed_node(&service.key, address) else {
                    states.push(address.state);
                    continue;
                };
                let (severity, message) = match address.node {
                    Some(_) => (node.severity_for_vip(), node.effect_on_vip()),
                    None => (Severity::Error, format!("the VIP is not on any node, because {node}")),
                };
                let message = format!("{}: {message}", address.text);
                let finding = Finding::new(severity, Area::Vips, &object, "VipOnFailedNode", message);
                self.findings.push(finding.caused_by(&node.name));
            }
            let ready = states.iter().filter(|state| **state == AddressState::Ready).count();
            self.requested += service.addresses.len();
            self.ready += ready;
            if service.verdict.good && service.verdict.reason == "AnnotationIgnored" {
                self.find(false, &object, &service.verdict.reason, &service.verdict.message);
            }
            let is_explained = ready == states.len() && ready < service.addresses.len();
            if !service.verdict.good && !is_explained {
                let refusals = states.into_iter().filter_map(|state| match state {
                    AddressState::Unplaced(reason) => Some(reason),
                    AddressState::Ready | AddressState::Pending => None,
                });
                self.find_sum(&object, &service.verdict, refusals.map(|reason| -> &str { reason }));
            }
        }
    }

    /// Reports the agents' own findings, and nodes whose agent is silent or missing.
    fn agents(&mut self, snapshot: &VipSnapshot) {
        let (states, agents) = (&snapshot.cluster.states, &snapshot.objects.leases);
        // A Node that is only not ready may have nothing to do with VIPs.
        let is_about_agent = |finding: &Finding| {
            finding.reason != "NotReady"
                || agents
                    .iter()
                    .any(|agent| finding.explains(&agent.node) && states.of(&agent.node).is_lost())
        };
        self.findings.extend(states.findings().into_iter().filter(is_about_agent));
        let mut heard = BTreeSet::new();
        for agent in agents {
            heard.insert(agent.node.as_str());
            let object = format!("Node {}", agent.node);
            if states.failed(&agent.node).is_some_and(|node| node.state != NodeState::NotReady) {
                // What it found last may no longer hold.
                continue;
            }
            for finding in agent.findings.iter().filter(|one| !snapshot.inputs.explains(&agent.node, one)) {
                let wrong = cures::severity(&finding.reason) == Severity::Error;
                self.find(wrong, object.as_str(), &finding.reason, &finding.message);
            }
        }
        for node in snapshot.inputs.nodes.iter().filter(|node| node.freed.is_some()) {
            let message = format!(
                "the node's agent is ready, but the taint {} is still set; remove it by hand, or allow \
                 the controllers to patch Nodes (the chart's value vip.startupTaint)",
                names::TAINT_AGENT_NOT_READY
            );
            self.find(false, format!("Node {}", node.name), "StartupTaint", &message);
        }
        for node in snapshot.inputs.nodes.iter().filter(|node| !heard.contains(node.name.as_str())) {
            let holds = snapshot.inputs.addresses.iter().any(|address| address.spec.node == node.name);
            let message = "no agent has run on this node, so its VIPs are not set up";
            self.find(holds, format!("Node {}", node.name), "NoAgent", message);
        }
    }

    /// Checks the objects' written statuses, and whether a controller keeps them up to date.
    fn statuses(&mut self, cluster: &Snapshot) {
        if let Some(config) = cluster.configs.named("", names::CONFIG_NAME) {
            let seen = config.status.as_ref().and_then(|status| status.observed_generation);
            if seen != config.metadata.generation {
                let message =
                    "no controller has processed the current spec; check that the controllers are running";
                self.find(true, "VipConfig default", "NoController", message);
            }
        }
        // What a failed node does to an address is reported with its Service.
        let reported = cluster.addresses.iter().filter(|one| cluster.states.failed(&one.spec.node).is_none());
        self.findings.extend(reported.flat_map(Reported::findings));
        self.findings.extend(cluster.gateways.iter().flat_map(Reported::findings));
        self.findings.extend(cluster.bgp_peers.iter().flat_map(|peer| cluster.bgp_findings(peer)));
    }

    /// Statuses stay as they are when the last controller ends, so they cannot show that.
    fn controller(&mut self, cluster: &Snapshot) {
        let leases = cluster.leases.iter().filter(|one| one.name_any() == lease::NAME);
        // The controllers in a litek8s server do not renew their Lease.
        if !self.in_use || leases.clone().any(lease::is_shared) {
            return;
        }
        let renewed = leases.filter_map(renewed).max();
        if let Some(renewed) = renewed.filter(|renewed| cluster.now.duration_since(*renewed) > MAX_LEASE_AGE)
        {
            let message = format!(
                "the controllers last renewed their Lease at {renewed:.0}, so no VIP is assigned or moved"
            );
            let object = format!("Lease {}", lease::NAME);
            let finding = Finding::new(Severity::Error, Area::Vips, object, "NoController", message);
            self.findings
                .push(finding.with_cure("check the pods and the log of the controllers' Deployment"));
        } else if let (None, Err(failure)) = (renewed, cluster.leases.complete()) {
            self.findings.push(failure.unchecked(Area::Vips, "the controllers"));
        }
    }

    /// Finds VIPs that a kubelet or a network plugin registered as its node's own address: peers would then reach the
    /// wrong node once the VIP has moved. Network plugins record the address they detected in annotations of their own.
    fn mistaken(&mut self, snapshot: &VipSnapshot) {
        let vips: BTreeSet<IpAddr> =
            snapshot.inputs.addresses.iter().filter_map(|address| address.ip()).collect();
        for node in &snapshot.objects.nodes {
            let object = format!("Node {}", node.name_any());
            let status = node.status.iter().filter_map(|status| status.addresses.as_ref()).flatten();
            for found in status.filter(|found| is_one_of(&found.address, &vips)) {
                let message = format!(
                    "the kubelet reports the VIP {} as the node's {}; start the kubelet or agent with \
                     --node-ip",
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

    /// Finds Services that `defaultLoadBalancer` has taken off the nodes' ports. That may be meant, so the finding
    /// expires with the server's Event.
    fn closed_ports(&mut self, snapshot: &VipSnapshot) {
        let (objects, reason) = (&snapshot.objects, names::REASON_PORTS_CLOSED);
        let events = snapshot.cluster.warnings.iter().filter(|event| event.reason.as_deref() == Some(reason));
        let messages: BTreeMap<_, _> = events
            .filter_map(|event| event.involved_object.uid.as_ref().zip(event.message.as_ref()))
            .collect();
        for service in objects.services.iter().filter(|one| objects.balances(one) && !requests_address(one)) {
            if let Some(message) = service.metadata.uid.as_ref().and_then(|uid| messages.get(uid)) {
                self.find(false, title(&**service), reason, message);
            }
        }
    }

    /// Finds Services that look as if they should have VIPs but do not ask for them.
    fn overlooked(&mut self, snapshot: &VipSnapshot) {
        let networks = &snapshot.inputs.networks;
        let networks: Vec<_> =
            networks.iter().filter_map(|network| cidr::network(&network.spec.network_cidr)).collect();
        for service in &snapshot.objects.services {
            let object = || title(&**service);
            for (label, values) in [
                (names::LABEL_INGRESS, &[names::ENABLED][..]),
                (names::LABEL_EGRESS, &[names::ENABLED, names::REQUIRED]),
            ] {
                if let Some(value) =
                    service.labels().get(label).filter(|value| !values.contains(&value.as_str()))
                {
                    let message = format!(
                        "the label {label} has the unknown value {value:?}; set it to {}",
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
                    "no controller serves this LoadBalancer Service; set its loadBalancerClass to {}, or \
                     set defaultLoadBalancer: true in the VipConfig",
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
                    "the Service lists {address}, which is in a VipNetwork, but does not request a VIP; \
                     label it {}={}",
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
            "checked Nodes: {}, Services that request VIPs: {}, VipAddresses: {}",
            self.nodes, self.services, self.addresses
        )?;
        if self.findings.is_empty() {
            return writeln!(
                formatter,
                "the objects and the agents report no problem; `litek8s doctor` also connects to the VIPs"
            );
        }
        self.findings.iter().try_for_each(|found| write!(formatter, "\n{}", found.finding))
    }
}

#[cfg(test)]
mod tests;
