//! `litek8s vip explain`: on which node each address is and why, and whether the node serves it. Pure.

mod links;
pub(super) mod recorded;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use anyhow::{Context, bail};
use kube::ResourceExt;
use litek8s_command::output::printable;
use litek8s_controllers::vip::{AddressReport, Plan};
use litek8s_crds::{VipAddress, VipService};
use serde::Serialize;

use super::network::{Item, Session, api_vips, entry_nodes, sessions};
use super::objects::key;
use super::snapshot::Snapshot;
use super::snapshot::vips::VipSnapshot;

/// All Services that ask for VIPs.
#[derive(Debug, Serialize)]
pub(super) struct Explanation {
    pub(super) services: Vec<Service>,
    #[serde(rename = "apiVips", skip_serializing_if = "Vec::is_empty")]
    pub(super) api_vips: Vec<Item>,
    #[serde(rename = "detectedNetworks", skip_serializing_if = "Vec::is_empty")]
    pub(super) links: Vec<links::Link>,
    /// ` in the namespace NAME`, if no other was read.
    #[serde(skip)]
    scope: String,
}

/// One Service.
#[derive(Debug, Serialize)]
pub(super) struct Service {
    pub(super) namespace: String,
    pub(super) name: String,
    ready: bool,
    reason: String,
    message: String,
    addresses: Vec<Address>,
    /// What the answer lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<&'static str>,
}

/// One of its addresses.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Address {
    address: String,
    node: Option<String>,
    explanation: String,
    /// The name of the rule that keeps it on its node, or moves it.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<&'static str>,
    /// `namespace/name` of its VipAddress.
    vip_address: Option<String>,
    /// The sessions that are to carry its route.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bgp: Vec<String>,
    /// What the node reports about this address that is not as it should be.
    problems: Vec<String>,
}

pub(super) fn explain(snapshot: &VipSnapshot) -> Explanation {
    let (Plan { decision, rules, .. }, sessions) = (snapshot.decide(), sessions(snapshot.cluster));
    let links = links::all(&snapshot.inputs, &decision.networks);
    let services = decision.services.into_iter().map(|report| {
        let addresses = report
            .addresses
            .iter()
            .map(|one| address(snapshot, &sessions, &rules, &report.key, one))
            .collect();
        let failed = report.addresses.iter().find_map(|one| snapshot.failed_node(&report.key, one));
        let (ready, reason, message) = match failed.filter(|_| report.verdict.good) {
            Some(node) => (false, "VipOnFailedNode".to_owned(), node.effect_on_vip()),
            None => (report.verdict.good, report.verdict.reason, report.verdict.message),
        };
        Service {
            namespace: report.key.namespace,
            name: report.key.name,
            ready,
            reason,
            message,
            addresses,
            note: None,
        }
    });
    Explanation {
        services: services.collect(),
        api_vips: api_vips(snapshot.cluster),
        links,
        scope: String::new(),
    }
}

impl Explanation {
    /// The Service that a user means by `NAME`, `NAMESPACE/NAME` or an address. The error says what does not exist.
    pub(super) fn find(&self, snapshot: &Snapshot, namespace: &str, asked: &str) -> anyhow::Result<&Service> {
        if let Ok(ip) = asked.parse::<IpAddr>() {
            let is_it = |address: &Address| address.address.parse() == Ok(ip);
            let holds =
                |service: &&Service| service.addresses.iter().any(|one| is_it(one) && one.node.is_some());
            let lists = || self.services.iter().find(|service| service.addresses.iter().any(is_it));
            let found = self.services.iter().find(holds).or_else(lists);
            return found.with_context(|| {
                format!(
                    "no Service{} has {ip} as a VIP; run `litek8s vip explain` to list all VIPs",
                    self.scope
                )
            });
        }
        let is_namespace =
            asked.split_once('/').is_some_and(|(word, _)| snapshot.namespaces.named("", word).is_some());
        let asked = match litek8s_command::split_kind(asked) {
            Some(("Service", rest)) if !is_namespace => rest,
            Some((kind, _)) if !is_namespace => bail!("a {kind} has no VIP: give a Service, as svc/NAME"),
            Some(_) | None => asked,
        };
        let (namespace, name) = asked.split_once('/').unwrap_or((namespace, asked));
        if let Some(service) = self.services.iter().find(|one| one.namespace == namespace && one.name == name)
        {
            return Ok(service);
        }
        snapshot.services.require(namespace)?;
        let namesakes = snapshot.services.iter().filter(|service| service.name_any() == name);
        let homes: Vec<String> = namesakes.filter_map(|service| service.namespace()).collect();
        if homes.iter().any(|home| home == namespace) {
            bail!(
                "Service {namespace}/{name} does not request a VIP; give it type LoadBalancer and the \
                 loadBalancerClass netwrangler.dev/vip, or the label netwrangler.dev/ingress=enabled and \
                 externalIPs"
            );
        }
        let hint = homes.first().map(|home| format!("; did you mean {home}/{name}?"));
        let hint = hint.as_deref().unwrap_or(": see `kubectl get services -A`");
        if snapshot.lacks_namespace(namespace) {
            bail!("there is no Namespace {namespace}{hint}");
        }
        bail!("there is no Service {namespace}/{name}{hint}")
    }
}

fn address(
    snapshot: &VipSnapshot,
    sessions: &[Session],
    rules: &BTreeMap<String, &'static str>,
    service: &VipService,
    report: &AddressReport,
) -> Address {
    let ip = report.text.parse().ok();
    let own = snapshot.inputs.addresses.iter().filter(|one| one.managed && ip.is_some() && one.ip() == ip);
    let mut objects = own.filter_map(|own| {
        snapshot.objects.addresses.iter().find(|one| one.metadata.uid.as_deref() == Some(&own.uid))
    });
    let object = objects.find(|object| object.services().contains(service)).map(|object| &**object);
    let problems = object.into_iter().flat_map(|object| snapshot.cluster.states.vip_problems(object));
    let holder = snapshot.objects.leases.iter().filter(|agent| report.node.as_ref() == Some(&agent.node));
    let on_node = holder.flat_map(|agent| {
        agent
            .findings
            .iter()
            .filter(|found| !snapshot.inputs.explains(&agent.node, found))
            .map(move |found| format!("Node {}, {}: {}", agent.node, found.reason, found.message))
    });
    Address {
        address: report.text.clone(),
        node: report.node.clone(),
        explanation: report.explanation.clone(),
        rule: object.and_then(|object| rules.get(object.metadata.uid.as_ref()?).copied()),
        vip_address: object.map(key),
        bgp: object.map(|object| advertisements(snapshot, sessions, object)).unwrap_or_default(),
        problems: match snapshot.failed_node(service, report) {
            // Its last reports are outdated.
            Some(node) if report.node.is_some() => vec![node.effect_on_vip(), node.evidence.clone()],
            Some(node) => vec![format!("{node}: {}", node.evidence)],
            None => problems.map(|(_, problem)| problem).chain(on_node).collect(),
        },
    }
}

fn advertisements(snapshot: &VipSnapshot, sessions: &[Session], address: &VipAddress) -> Vec<String> {
    let network = snapshot.cluster.networks.named("", &address.spec.network);
    let Some(bgp) = network.and_then(|network| network.spec.bgp.as_ref()) else { return Vec::new() };
    let (nodes, is_ipv6) = (entry_nodes(address, network), address.spec.virtual_cidr.contains(':'));
    let sessions = sessions
        .iter()
        .filter(|one| one.is_ipv6 == is_ipv6 && bgp.selects(&one.peer) && nodes.contains(&one.node));
    sessions
        .map(|session| format!("BGP from {} to {}: {}", session.node, session.peer, session.state))
        .collect()
}

impl fmt::Display for Explanation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.api_vips.iter().try_for_each(|vip| write!(formatter, "{vip}"))?;
        self.links.iter().try_for_each(|link| write!(formatter, "{link}"))?;
        if self.services.is_empty() {
            return writeln!(formatter, "no Service{} requests a VIP", self.scope);
        }
        self.services.iter().try_for_each(|service| service.fmt(formatter))
    }
}

impl fmt::Display for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Each address says why it is not placed, so the Service's line only counts them.
        let state = if self.reason == "NotPlaced" && !self.addresses.is_empty() && self.note.is_none() {
            let placed = self.addresses.iter().filter(|address| address.node.is_some()).count();
            format!("{}, {placed}/{} placed", self.reason, self.addresses.len())
        } else {
            format!("{}, {}", self.reason, self.message)
        };
        writeln!(formatter, "Service {}/{}: {}", self.namespace, self.name, printable(&state))?;
        for address in &self.addresses {
            writeln!(formatter, "  {}  {}", printable(&address.address), printable(&address.explanation))?;
            if let Some(name) = &address.vip_address {
                writeln!(formatter, "    VipAddress {name}")?;
            }
            if let Some(rule) = address.rule {
                writeln!(formatter, "    Rule {rule}")?;
            }
            address
                .bgp
                .iter()
                .chain(&address.problems)
                .try_for_each(|problem| writeln!(formatter, "    {}", printable(problem)))?;
        }
        self.note.iter().try_for_each(|note| writeln!(formatter, "  note: {note}"))
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::names;
    use serde_json::json;

    use super::*;
    use crate::inspect::Snapshot;
    use crate::inspect::policy::tests::typed;

    #[test]
    fn the_line_of_a_service_depends_on_its_reason_and_not_on_the_punctuation_of_its_message() {
        let address = |node: Option<&str>| Address {
            address: "203.0.113.10".to_owned(),
            node: node.map(str::to_owned),
            explanation: String::new(),
            rule: None,
            vip_address: None,
            bgp: Vec::new(),
            problems: Vec::new(),
        };
        for (reason, expected) in [("NotPlaced", "1/2 placed"), ("NoLocalEndpoint", "a problem: its fix")] {
            let service = Service {
                namespace: "shop".to_owned(),
                name: "web".to_owned(),
                ready: false,
                reason: reason.to_owned(),
                message: "a problem: its fix".to_owned(),
                addresses: vec![address(Some("a")), address(None)],
                note: None,
            };
            let text = service.to_string();
            assert!(text.starts_with(&format!("Service shop/web: {reason}, {expected}\n")), "{text}");
        }
    }

    #[test]
    fn a_name_that_does_not_exist_is_not_given_advice() {
        let service = |name: &str, ingress: &str| {
            json!({"metadata": {"namespace": "shop", "name": name, "labels": {names::LABEL_INGRESS: ingress}},
                "spec": {"externalIPs": ["203.0.113.10"]}})
        };
        let cluster = Snapshot {
            services: typed(json!([service("web", "enabled"), service("plain", "no")])),
            namespaces: typed(json!([{"metadata": {"name": "default"}}, {"metadata": {"name": "shop"}}])),
            ..Snapshot::default()
        };
        let snapshot = VipSnapshot::of(&cluster).unwrap();
        let explanation = explain(&snapshot);
        for (asked, answer) in [
            ("shop/web", "web"),
            ("203.0.113.10", "web"),
            ("203.0.113.11", "no Service has 203.0.113.11 as a VIP"),
            ("nosuch", "there is no Service default/nosuch"),
            ("web", "there is no Service default/web; did you mean shop/web?"),
            ("shoq/web", "there is no Namespace shoq; did you mean shop/web?"),
            ("shop/plain", "Service shop/plain does not request a VIP"),
        ] {
            let found = explanation.find(snapshot.cluster, "default", asked);
            let text = found.map_or_else(|error| error.to_string(), |service| service.name.clone());
            assert!(text.starts_with(answer), "{asked}: {text}");
        }
    }
}
