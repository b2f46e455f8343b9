//! Findings about the mesh and its relays, from the probes that agents report in their Nodes. Pure.
//!
//! # Reasons: doctor: mesh and VIPs
//!
//! - `Unreachable`: Some nodes have no path between them.
//! - `RelayFailed`, `RelayLost`: A relay does not forward traffic, or some nodes have no path without it.
//! - `PathOverTLS`: Some traffic is relayed over TLS instead of UDP.
//! - `NotRouted`: Some nodes use WireGuard although they are on a trusted LAN.
//! - `FirewallDrops`, `PodsOnBridge`, `LowPathMTU`, `AddressRefused`: The Node has the condition of that name.
//!
//! # Reasons: doctor: not checked
//!
//! - `NotProven`: Probes between some nodes have not been answered in both directions yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use litek8s_controllers::few;
use litek8s_crds::PathKind;

use crate::inspect::finding::{Area, Finding, Severity};
use crate::inspect::links::{self, Pair, State};
use crate::inspect::node_state::NodeStates;
use crate::inspect::path_kinds::{Kind, UNANSWERED, kind};
use crate::inspect::paths::{Member, Mesh, Path};

/// The state of the mesh. Pairs count only nodes that are in the mesh.
#[derive(Debug, Default)]
pub struct MeshDiagnosis {
    /// The nodes in the mesh.
    pub members: usize,
    /// Those of them that may relay.
    pub relays: usize,
    /// The pairs with a direct path that probes have proven.
    pub direct: usize,
    /// The pairs that a relay connects.
    pub relayed: usize,
    /// The pairs whose packets do not arrive.
    pub broken: usize,
    /// The pairs that are not known to fail, but lack the report of a node that is not ready.
    pub unknown: usize,
    /// For each ready node, the ready nodes to which it has no path.
    pub unreachable: BTreeMap<String, BTreeSet<String>>,
    /// The findings of the areas mesh and relays.
    pub findings: Vec<Finding>,
    /// By the position of a finding whose cause may be a route or an MTU: the first pair that it is about.
    pub(crate) suspects: BTreeMap<usize, [String; 2]>,
}

impl MeshDiagnosis {
    /// Judges every pair of nodes. A node that is not ready is not a finding here: its reports are outdated.
    pub fn of(nodes: &[Arc<Node>], states: &NodeStates) -> Self {
        let mesh = Mesh::new(nodes, states);
        let members: Vec<&Member<'_>> = mesh.members().filter(|member| member.is_in_mesh()).collect();
        let mut diagnosis = Self {
            members: members.len(),
            relays: members.iter().filter(|member| member.fact.relay && !member.state.is_lost()).count(),
            findings: mesh.members().filter(|member| !member.state.is_lost()).flat_map(conditions).collect(),
            ..Self::default()
        };
        let mut pairs = Pairs::default();
        let meshed = links::pairs(&mesh).filter(|pair| pair.ends.iter().all(|end| end.is_in_mesh()));
        for Pair { ends: [from, to], state, paths } in meshed {
            let are_ready = from.is_ready() && to.is_ready();
            match state {
                State::Direct => diagnosis.direct += 1,
                State::Relayed => diagnosis.relayed += 1,
                State::Broken => diagnosis.broken += 1,
                State::Unknown if are_ready => {
                    pairs.unproven.push(format!("{} and {}", from.name(), to.name()));
                }
                State::Unknown => diagnosis.unknown += 1,
            }
            if let Some(Kind { kind, why, .. }) =
                kind(from, to).filter(|kind| kind.is_fallback && state == State::Direct)
            {
                pairs
                    .fallbacks
                    .entry((kind, why))
                    .or_default()
                    .push([from, to].map(|end| end.name().to_owned()));
            }
            let Some(path) = paths.first().filter(|_| are_ready) else { continue };
            for (one, other) in [(from, to), (to, from)].into_iter().filter(|_| path.broken) {
                let peers = diagnosis.unreachable.entry(one.name().to_owned()).or_default();
                peers.insert(other.name().to_owned());
            }
            pairs.note(&mesh, from, to, path);
        }
        pairs.report(&mesh, &mut diagnosis);
        diagnosis
    }
}

fn conditions(member: &Member<'_>) -> Vec<Finding> {
    let error = |area, reason: &str, message: &str| {
        Finding::new(Severity::Error, area, format!("Node {}", member.name()), reason, message)
    };
    let excluded = member.excluded().map(|(reason, message)| error(Area::Mesh, reason, message));
    let area = if member.fact.relay { Area::Relays } else { Area::Mesh };
    let firewall = member.firewall_drops().map(|message| error(area, "FirewallDrops", message));
    let mtu = member.low_path_mtu().map(|message| error(Area::Mesh, "LowPathMTU", message));
    let bridge = member.pods_on_bridge().map(|message| error(Area::Mesh, "PodsOnBridge", message));
    let warnings =
        mtu.into_iter().chain(bridge).map(|finding| Finding { severity: Severity::Warning, ..finding });
    let address = member.refused_address().map(|message| error(Area::Mesh, "AddressRefused", message));
    excluded.into_iter().chain(address).chain(firewall).chain(warnings).collect()
}

/// The pairs with a problem, grouped so that one cause is one finding.
#[derive(Default)]
struct Pairs {
    /// For each node: the peers without a path, and cause and cure for each.
    cut: BTreeMap<String, BTreeMap<String, (String, String)>>,
    /// For each relay that does not forward: the pairs, and the ends of those that have no other path.
    failed: BTreeMap<String, (Vec<String>, BTreeSet<String>)>,
    /// For each relay that is lost: the pairs that have no path without it.
    lost: BTreeMap<String, Vec<String>>,
    /// The pairs that work, but on a slower kind of path than they could: by that kind and its reason.
    fallbacks: BTreeMap<(PathKind, String), Vec<[String; 2]>>,
    unproven: Vec<String>,
}

impl Pairs {
    fn note<'a>(&mut self, mesh: &Mesh<'a>, from: &Member<'a>, to: &Member<'a>, path: &Path<'_>) {
        let pair = format!("{} and {}", from.name(), to.name());
        if let Some(relay) = mesh.lost_relay(from, to) {
            return self.lost.entry(relay.name().to_owned()).or_default().push(pair);
        }
        let failed = mesh.failed_relays(from, to);
        for relay in &failed {
            let (pairs, broken) = self.failed.entry(relay.name().to_owned()).or_default();
            pairs.push(pair.clone());
            broken.extend([from, to].iter().filter(|_| path.broken).map(|end| end.name().to_owned()));
        }
        if path.broken && failed.is_empty() {
            for (one, other) in [(from, to), (to, from)] {
                let peers = self.cut.entry(one.name().to_owned()).or_default();
                peers.insert(other.name().to_owned(), (path.cause.clone(), path.cure.clone()));
            }
        }
    }

    fn report(mut self, mesh: &Mesh<'_>, diagnosis: &mut MeshDiagnosis) {
        let MeshDiagnosis { findings: found, suspects, .. } = diagnosis;
        // A pair is reported at the end that has more such pairs, which is more likely the cause.
        let mut names: Vec<String> = self.cut.keys().cloned().collect();
        names.sort_by_key(|name| std::cmp::Reverse(self.cut.get(name).map(BTreeMap::len)));
        for name in names {
            let mut peers = self.cut.remove(&name).unwrap_or_default();
            peers.retain(|peer, _| self.cut.contains_key(peer));
            let Some((first, (cause, cure))) = peers.first_key_value() else { continue };
            suspects.insert(found.len(), [name.clone(), first.clone()]);
            let peers: Vec<String> = peers.keys().cloned().collect();
            let message = format!("the node has no path to {}: {cause}", few(&peers));
            let finding =
                Finding::new(Severity::Error, Area::Mesh, format!("Node {name}"), "Unreachable", message);
            found.push(finding.with_cure(cure).explaining(peers.into_iter().chain([name])));
        }
        for (relay, (pairs, broken)) in self.failed {
            let (severity, effect) = match broken.is_empty() {
                false => (Severity::Error, "there is no other path"),
                true => (Severity::Warning, "another relay is used"),
            };
            let message = format!("this relay does not forward traffic between {}; {effect}", few(&pairs));
            let finding =
                Finding::new(severity, Area::Relays, format!("Node {relay}"), "RelayFailed", message);
            found.push(finding.with_cure(mesh.relay_cure(&relay)).explaining(broken));
        }
        for (relay, pairs) in self.lost {
            let message = format!("without the relay {relay} there is no path between {}", few(&pairs));
            found.push(
                Finding::new(Severity::Error, Area::Relays, "the mesh", "RelayLost", message)
                    .caused_by(&relay),
            );
        }
        for ((kind, why), pairs) in self.fallbacks {
            let (reason, way) = if kind == PathKind::Tls {
                ("PathOverTLS", "is relayed over TLS")
            } else {
                ("NotRouted", "uses WireGuard on a trusted LAN")
            };
            let (cause, cure) = why.split_once("; ").unwrap_or((&why, ""));
            let is_suspect = kind == PathKind::Tls || cause == UNANSWERED;
            suspects.extend(pairs.first().filter(|_| is_suspect).map(|pair| (found.len(), pair.clone())));
            let pairs = Vec::from_iter(pairs.iter().map(|pair| pair.join(" and ")));
            let message = format!("traffic between {} {way}: {cause}", few(&pairs));
            found.push(
                Finding::new(Severity::Warning, Area::Mesh, "the mesh", reason, message).with_cure(cure),
            );
        }
        if !self.unproven.is_empty() {
            let message = format!(
                "probes have not yet been answered in both directions between {}",
                few(&self.unproven)
            );
            let finding = Finding::new(Severity::Unchecked, Area::Mesh, "the mesh", "NotProven", message);
            found.push(finding.with_cure("run this again in a few seconds"));
        }
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::names;
    use serde_json::json;

    use super::*;
    use crate::inspect::paths::tests::{condition, homes, lose, node};

    fn diagnose(nodes: &[Arc<Node>]) -> MeshDiagnosis {
        MeshDiagnosis::of(nodes, &NodeStates::without_leases(nodes))
    }

    fn found(nodes: &[Arc<Node>]) -> Vec<String> {
        let line = |one: Finding| format!("{} {} {} {}", one.severity, one.area, one.object, one.reason);
        diagnose(nodes).findings.into_iter().map(line).collect()
    }

    #[test]
    fn a_working_relay_is_no_finding_and_a_failed_one_is() {
        let working = diagnose(&homes("via cloud", &[]));
        assert_eq!((working.direct, working.relayed, working.broken, working.findings.len()), (2, 1, 0, 0));
        assert_eq!(found(&homes("via cloud", &["cloud"])), ["error relays Node cloud RelayFailed"]);
        assert_eq!(found(&homes("via other", &["cloud"])), ["warning relays Node cloud RelayFailed"]);
        assert_eq!(found(&homes("unreachable", &[])), ["error mesh Node a Unreachable"]);
    }

    #[test]
    fn a_lost_node_is_the_cause_whatever_the_last_reports_say() {
        for route in ["via cloud", "unreachable"] {
            let mut nodes = homes(route, &["cloud"]);
            lose(&mut nodes[2], "Dead");
            assert_eq!(found(&nodes), ["error relays the mesh RelayLost"]);
        }
        let mut nodes = homes("via cloud", &[]);
        nodes[..2].iter_mut().for_each(|node| lose(node, "CutOff"));
        let cut = diagnose(&nodes);
        assert_eq!((cut.direct, cut.relayed, cut.broken, cut.unknown, cut.findings.len()), (0, 0, 2, 1, 0));
    }

    #[test]
    fn a_path_is_not_called_broken_just_after_a_node_has_returned() {
        let created: jiff::Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let after = |seconds| created + jiff::SignedDuration::from_secs(seconds);
        for (route, failed) in [("unreachable", &[][..]), ("via cloud", &["cloud"])] {
            for (index, ready, now, is_broken) in
                [(0, 600, 605, false), (2, 600, 605, false), (0, 600, 640, true), (0, 1, 5, true)]
            {
                let mut nodes = homes(route, failed);
                let node = Arc::make_mut(&mut nodes[index]);
                node.metadata.creation_timestamp =
                    serde_json::from_value(json!(created.to_string())).unwrap();
                let condition =
                    node.status.as_mut().unwrap().conditions.as_mut().unwrap().last_mut().unwrap();
                condition.last_transition_time =
                    serde_json::from_value(json!(after(ready).to_string())).unwrap();
                let leases: [k8s_openapi::api::coordination::v1::Lease; 0] = [];
                let mesh = MeshDiagnosis::of(&nodes, &NodeStates::new(&nodes, &leases, after(now)));
                let severities = Vec::from_iter(mesh.findings.iter().map(|one| one.severity));
                let expected = if is_broken { Severity::Error } else { Severity::Unchecked };
                assert_eq!(severities, [expected], "{route}, {index}, {ready}, {now}");
            }
        }
    }

    #[test]
    fn a_node_that_nobody_reaches_is_one_finding() {
        let good = |name| {
            let reports = json!({"*": {"state": "direct"}, "z": {"state": "unreachable"}});
            node(name, &reports, &json!({"*": "direct", "z": "unreachable"}), &[])
        };
        let cut = node("z", &json!({"*": {"state": "unreachable"}}), &json!({"*": "unreachable"}), &[]);
        assert_eq!(found(&[good("a"), good("b"), good("c"), cut]), ["error mesh Node z Unreachable"]);
    }

    #[test]
    fn conditions_and_paths_without_proof_are_reported() {
        let new = |name, more: &[_]| node(name, &json!({}), &json!({"*": "direct"}), more);
        let nodes = [
            new("a", &[condition(names::CONDITION_LOW_PATH_MTU, "R")]),
            new("clone", &[condition(names::CONDITION_MESH_CONFLICT, "SameWireGuardKey")]),
            new("cloud", &[condition(names::CONDITION_FIREWALL_DROPS, "ForwardingDropped")]),
        ];
        let expected = [
            "warning mesh Node a LowPathMTU",
            "error mesh Node clone MeshConflict",
            "error relays Node cloud FirewallDrops",
            "? mesh the mesh NotProven",
        ];
        assert_eq!(found(&nodes), expected);
    }
}
