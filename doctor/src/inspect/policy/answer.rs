//! The answer of `litek8s policy explain`: the model's verdicts in words, and the path. Pure.

use std::fmt;
use std::net::IpAddr;

use kube::ResourceExt;
use litek8s_command::output::printable;
use litek8s_crds::PathKind;
use litek8s_crds::policy::{PolicyRef, Tier};
use litek8s_policy_compiler::model::{Model, Reason, RuleRef, Side};
use serde::Serialize;

use super::attachments;
use super::flow::{Flow, Party};
use crate::inspect::path_kinds::kind;
use crate::inspect::paths::Mesh;
use crate::inspect::snapshot::{Snapshot, describe_gaps};

#[derive(Debug, Serialize)]
pub(super) struct Answer {
    /// Whether all connections get through.
    allowed: bool,
    connections: Vec<Explained>,
    /// What keeps the nodes from doing as the policies say.
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Explained {
    allowed: bool,
    from: End,
    to: End,
    /// `80/TCP` or `ICMP`
    port: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<Source>,
    egress: Decision,
    ingress: Decision,
    path: String,
}

/// The address that the server sees in place of the client's.
#[derive(Debug, Serialize)]
struct Source {
    address: IpAddr,
    why: String,
}

#[derive(Debug, Serialize)]
struct End {
    address: IpAddr,
    /// `pod NAMESPACE/NAME`, `node NAME`, `MeshPeer NAME`, `the cluster's DNS`, `outside`, or a domain name
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Decision {
    allowed: bool,
    /// The policies that decide.
    policies: Vec<String>,
    /// The position of the rule that decides, from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<usize>,
    why: String,
    /// Why it would be dropped if no policy were in audit mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    would_drop: Option<String>,
}

pub(super) fn answer(snapshot: &Snapshot, model: &Model<'_>, flows: &[Flow]) -> Answer {
    let mut connections: Vec<Explained> = Vec::new();
    for flow in flows {
        let explained = explain(snapshot, model, flow);
        // The second family of a pod or node is shown only where it makes a difference.
        let repeats = |shown: &Explained| {
            shown.to.address.is_ipv4() != explained.to.address.is_ipv4()
                && (&shown.to.name, &shown.egress, &shown.ingress, &shown.path)
                    == (&explained.to.name, &explained.egress, &explained.ingress, &explained.path)
        };
        if !connections.iter().any(repeats) {
            connections.push(explained);
        }
    }
    let mut notes = notes(snapshot, &connections);
    let ends: Vec<IpAddr> = connections.iter().flat_map(|one| [one.from.address, one.to.address]).collect();
    notes.extend(ends.iter().find_map(|address| {
        let name = model.name_of(*address)?;
        Some(format!("{address} stands for an address that the pod has looked up for {name}; rules with networks may also match the real one"))
    }));
    notes.extend(snapshot.pods.iter().filter_map(|pod| attachments::note(pod, &ends)));
    let unread = describe_gaps([
        snapshot.cluster_policies.gap(),
        snapshot.namespaces.gap(),
        snapshot.nodes.gap(),
        snapshot.addresses.gap(),
        snapshot.gateways.gap(),
        snapshot.mesh_peers.gap(),
    ]);
    notes.extend(unread.iter().map(|why| format!("{why}, which may change this answer")));
    if snapshot.pods.is_narrowed() && connections.iter().any(|explained| explained.to.name == "outside") {
        notes.push(
            "the address is assumed to be outside the cluster; this answer does not apply if a pod in \
             another namespace has it"
                .to_owned(),
        );
    }
    Answer { allowed: connections.iter().all(|explained| explained.allowed), connections, notes }
}

fn explain(snapshot: &Snapshot, model: &Model<'_>, flow: &Flow) -> Explained {
    let Flow { sent, received, .. } = flow;
    let (egress, ingress) = (model.judge(sent).egress, model.judge(received).ingress);
    let [client, server] =
        [sent.source, received.destination].map(|address| Party::at(snapshot, model, address));
    let end = |address, party: Party<'_>| {
        let name = model.name_of(address).map_or_else(|| party.name(), str::to_owned);
        End { address, name, node: party.node() }
    };
    let (from, to) = (end(sent.source, client), end(received.destination, server));
    let entry = flow.entry.as_ref().or(from.node.as_ref().filter(|_| matches!(client, Party::Peer(_))));
    let to_api =
        flow.redirected_by.as_ref().map(|node| format!("from {node} to the API server that its agent uses"));
    let path = match (&flow.dropped, flow.gateway.as_ref().or(to_api.as_ref()), entry) {
        (Some(why), ..) => format!("none, {why}"),
        (None, Some(detour), _) => detour.clone(),
        _ if matches!(server, Party::Dns) => "same node, which answers DNS itself".to_owned(),
        (None, None, Some(node)) => format!("enters at {node}, then {}", path(snapshot, entry, &to)),
        (None, None, None) => path(snapshot, from.node.as_ref(), &to),
    };
    Explained {
        allowed: egress.allowed && ingress.allowed && flow.dropped.is_none(),
        port: received.port.map_or_else(|| "ICMP".to_owned(), |port| port.to_string()),
        service: flow.service.clone(),
        source: flow.translation.clone().map(|why| Source { address: received.source, why }),
        egress: decision(&egress, "egress"),
        ingress: decision(&ingress, "ingress"),
        path,
        from,
        to,
    }
}

/// The decision of one end in one sentence, with what audit mode holds back.
pub(crate) fn reason(side: &Side, direction: &str) -> String {
    match decision(side, direction) {
        Decision { why, would_drop: Some(audit), .. } => {
            format!("{why}; without audit mode it would be {audit}")
        }
        Decision { why, would_drop: None, .. } => why,
    }
}

fn decision(side: &Side, direction: &str) -> Decision {
    let (policies, rule) = match &side.reason {
        Reason::Accepted(rule) | Reason::Denied(rule) | Reason::FailedClosed(rule, _) => {
            (vec![rule.policy.to_string()], Some(rule.index))
        }
        Reason::Isolated(policies) => (policies.iter().map(|(policy, _)| policy.to_string()).collect(), None),
        Reason::NotAPod | Reason::Itself | Reason::OwnNode | Reason::NotIsolated => (Vec::new(), None),
    };
    let passed = side.passed.iter().map(|rule| format!("passed on by {}, then ", rule_name(rule, direction)));
    let why = passed.chain([words(&side.reason, direction)]).collect();
    let would_drop = side.would_deny.as_ref().map(|reason| words(reason, direction));
    Decision { allowed: side.allowed, policies, rule, why, would_drop }
}

fn words(reason: &Reason, direction: &str) -> String {
    match reason {
        Reason::NotAPod => "policies apply only to pods that do not use the host network".to_owned(),
        Reason::Itself => "a pod always reaches itself".to_owned(),
        Reason::OwnNode => "a node always reaches its own pods".to_owned(),
        Reason::NotIsolated => format!("no policy isolates the pod for {direction}"),
        Reason::Accepted(rule) => format!("accepted by {}", rule_name(rule, direction)),
        Reason::Denied(rule) => format!("dropped by {}", rule_name(rule, direction)),
        Reason::FailedClosed(rule, problem) => {
            format!(
                "dropped by {}, which is not understood ({})",
                rule_name(rule, direction),
                problem.message
            )
        }
        Reason::Isolated(policies) => {
            let names = policies.iter().map(|(policy, problem)| match problem {
                Some(problem) => format!("{policy} ({})", problem.message),
                None => policy.to_string(),
            });
            format!("isolated by NetworkPolicy {}, and no rule matches", names.collect::<Vec<_>>().join(", "))
        }
    }
}

fn rule_name(rule: &RuleRef, direction: &str) -> String {
    let RuleRef { policy, tier, index, name } = rule;
    let name = name.as_ref().map(|name| format!(" {name:?}")).unwrap_or_default();
    match tier {
        Tier::NetworkPolicy => format!("NetworkPolicy {policy}, rule {direction}[{index}]"),
        Tier::Admin | Tier::Baseline => {
            format!("ClusterNetworkPolicy {policy} ({tier:?}), rule {direction}[{index}]{name}")
        }
    }
}

fn path(snapshot: &Snapshot, from: Option<&String>, to: &End) -> String {
    let (source, destination) = match (from, &to.node) {
        (Some(source), Some(destination)) if source == destination => return format!("same node ({source})"),
        (Some(source), Some(destination)) => (source, destination),
        (Some(source), None) => return format!("from {source} out of the cluster"),
        (None, Some(destination)) => return format!("from outside to {destination}"),
        (None, None) => return "outside the cluster".to_owned(),
    };
    if snapshot.nodes.complete().is_err() {
        return format!("from {source} to {destination}, not checked");
    }
    let mesh = Mesh::new(&snapshot.nodes, &snapshot.states);
    // The mesh carries what is addressed to pods.
    let ends = mesh.get(source).zip(mesh.get(destination)).filter(|_| to.name.starts_with("pod "));
    let Some(path) = ends.and_then(|(from, to)| mesh.path(from, to)) else {
        let meshed = ends.is_some_and(|(from, _)| from.fact.routes.to(destination).is_some());
        let is_routed =
            ends.and_then(|(from, to)| kind(from, to)).is_some_and(|found| found.kind == PathKind::Routed);
        let over = if is_routed {
            "over their trusted LAN"
        } else if meshed {
            "through the mesh"
        } else {
            "over the nodes' network"
        };
        return format!("direct, from {source} to {destination} {over}");
    };
    match path.relay.filter(|_| !path.broken) {
        Some(relay) => format!("relay, from {source} via {relay} to {destination}: {}", path.why()),
        None => format!("none, {destination} is unreachable from {source}: {}", path.why()),
    }
}

fn notes(snapshot: &Snapshot, connections: &[Explained]) -> Vec<String> {
    if !snapshot.policy_statuses.is_served() {
        return vec![
            "litek8s does not enforce policies in this cluster; this answer shows what the policies \
             specify"
                .to_owned(),
        ];
    }
    let decides = |policy: &String| {
        let mut decisions = connections.iter().flat_map(|explained| [&explained.egress, &explained.ingress]);
        decisions.any(|decision| decision.policies.contains(policy))
    };
    let note = |status: &litek8s_crds::policy::NetworkPolicyStatus| {
        let policy = PolicyRef { namespace: status.namespace(), name: status.name_any() }.to_string();
        let (loaded, all) = status.status.as_ref()?.nodes.split_once('/')?;
        (loaded != all && decides(&policy))
            .then(|| format!("NetworkPolicy {policy} is enforced on only {loaded} of {all} nodes"))
    };
    snapshot.policy_statuses.iter().filter_map(note).collect()
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Explained { allowed, from, to, port, service, source, egress, ingress, path } in &self.connections
        {
            let verdict = if *allowed { "allowed" } else { "denied" };
            let service = service.as_ref().map(|name| format!(", by Service {name}")).unwrap_or_default();
            writeln!(
                f,
                "{verdict}: {} ({}) to {} ({}), {port}{service}",
                from.name, from.address, to.name, to.address
            )?;
            for (direction, decision) in [("egress: ", egress), ("ingress:", ingress)] {
                writeln!(f, "  {direction} {}", printable(&decision.why))?;
                if let Some(why) = &decision.would_drop {
                    writeln!(f, "  audit:   would be {}", printable(why))?;
                }
            }
            if let Some(Source { address, why }) = source {
                writeln!(f, "  source:  {address}, because {}", printable(why))?;
            }
            writeln!(f, "  path:    {}", printable(path))?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "note: {}", printable(note)))
    }
}
