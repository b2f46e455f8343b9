//! Why two nodes are not connected directly, from what their agents probed and wrote into their Nodes. Pure.
//!
//! # Reasons: doctor: mesh and VIPs
//!
//! - `MeshConflict`: An older Node has the same WireGuard key or pod network.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_controllers::mesh::{self, NodeFact};
use litek8s_crds::{NatClass, PathReport, PathState, Route, names};

use super::node_state::{NodeState, NodeStates};
use super::objects::{nat, node_condition};

pub(super) const NOT_PROVEN: &str = "the direct path is not confirmed yet";

/// The fix for a path whose fault the Nodes do not show. `doctor` replaces it when it has asked the two agents.
pub(crate) const ASK_NODES: &str = "let `litek8s doctor` probe the route and the MTU between the nodes";

/// All nodes, by name.
pub(super) struct Mesh<'a>(BTreeMap<String, Member<'a>>);

/// One node, whether or not it is in the mesh.
pub(super) struct Member<'a> {
    pub(super) fact: NodeFact,
    pub(super) state: NodeState,
    pub(super) paths: Option<PathReport>,
    has_just_returned: bool,
    node: &'a Node,
}

impl fmt::Display for Member<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} is {}", self.name(), self.state)
    }
}

/// A path that is not direct.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Path<'a> {
    /// The relay of the route, if it has one.
    pub(super) relay: Option<&'a str>,
    /// Whether packets do not arrive.
    pub(super) broken: bool,
    pub(super) cause: String,
    /// Empty if there is nothing to do.
    pub(super) cure: String,
}

impl Path<'_> {
    /// Cause and cure in one line.
    pub(super) fn why(&self) -> String {
        if self.cure.is_empty() { self.cause.clone() } else { format!("{}: {}", self.cause, self.cure) }
    }
}

impl<'a> Member<'a> {
    pub(super) fn name(&self) -> &str {
        &self.fact.name
    }

    /// Reason and message of a condition that is true.
    fn holds(&self, kind: &str) -> Option<(&'a str, &'a str)> {
        let found = node_condition(self.node, kind).filter(|condition| condition.status == "True")?;
        Some((found.reason.as_deref().unwrap_or(&found.type_), found.message.as_deref().unwrap_or_default()))
    }

    pub(super) fn is_ready(&self) -> bool {
        self.state == NodeState::Ready
    }

    pub(super) fn nat(&self) -> NatClass {
        nat(self.node)
    }

    /// Cause and cure, if the node's agent sees its firewall drop forwarded packets.
    pub(super) fn firewall_drops(&self) -> Option<&'a str> {
        self.holds(names::CONDITION_FIREWALL_DROPS).map(|(_, message)| message)
    }

    /// Cause and cure, if the node's firewall keeps its pods on the bridge.
    pub(super) fn pods_on_bridge(&self) -> Option<&'a str> {
        self.holds(names::CONDITION_PODS_ON_BRIDGE).map(|(_, message)| message)
    }

    /// Cause and cure, if the server leaves out an address that the node reports.
    pub(super) fn refused_address(&self) -> Option<&'a str> {
        self.holds(names::CONDITION_ADDRESS_REFUSED).map(|(_, message)| message)
    }

    /// Cause and cure, if a path of the node is too narrow for IPv6.
    pub(super) fn low_path_mtu(&self) -> Option<&'a str> {
        self.holds(names::CONDITION_LOW_PATH_MTU).map(|(_, message)| message)
    }

    /// Reason and message, if the node is kept out of the mesh or has no pod network.
    pub(super) fn excluded(&self) -> Option<(&'a str, &'a str)> {
        let conflict =
            self.holds(names::CONDITION_MESH_CONFLICT).map(|(_, message)| ("MeshConflict", message));
        // A node without a path is a member, and its paths are diagnosed one by one.
        conflict.or_else(|| self.holds("NetworkUnavailable").filter(|(reason, _)| *reason != "NoMeshPath"))
    }

    pub(super) fn is_in_mesh(&self) -> bool {
        self.fact.key.is_some() && self.excluded().is_none()
    }

    /// What this node's probes say of its direct path to `other`. The last report of a lost node is outdated.
    pub(super) fn sees(&self, other: &Self) -> PathState {
        if self.state.is_lost() { PathState::Unknown } else { self.fact.reports.state(other.name()) }
    }

    /// Whether one of the two reports that the direct path does not work.
    pub(super) fn is_cut_from(&self, other: &Self) -> bool {
        [self.sees(other), other.sees(self)].contains(&PathState::Unreachable)
    }
}

impl<'a> Mesh<'a> {
    pub(super) fn new(nodes: &'a [Arc<Node>], states: &NodeStates) -> Self {
        let by_name: BTreeMap<String, &'a Node> =
            nodes.iter().map(|node| (node.name_any(), &**node)).collect();
        let member = |fact: NodeFact| {
            let node = *by_name.get(&fact.name)?;
            let (state, has_just_returned) = (states.of(&fact.name), states.has_just_returned(&fact.name));
            Some((
                fact.name.clone(),
                Member { node, paths: PathReport::of(node), state, has_just_returned, fact },
            ))
        };
        Self(mesh::facts(nodes).into_iter().filter_map(member).collect())
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member<'a>> {
        self.0.values()
    }

    pub(super) fn get(&self, name: &str) -> Option<&Member<'a>> {
        self.0.get(name)
    }

    /// The relays that both ends reach, but through which their probes are lost.
    pub(super) fn failed_relays(&self, from: &Member<'a>, to: &Member<'a>) -> Vec<&Member<'a>> {
        let reports = [from.fact.reports.of(to.name()), to.fact.reports.of(from.name())];
        let failed: BTreeSet<&String> =
            reports.into_iter().flatten().flat_map(|report| &report.failed).collect();
        let relays = failed.into_iter().filter_map(|name| self.get(name));
        relays
            .filter(|relay| [from, to, relay].iter().all(|one| !one.has_just_returned))
            .filter(|relay| !relay.state.is_lost() && !relay.is_cut_from(from) && !relay.is_cut_from(to))
            .collect()
    }

    /// The lost relay of a pair: that of its route, or any if no other is left.
    pub(super) fn lost_relay(&self, from: &Member<'a>, to: &Member<'a>) -> Option<&Member<'a>> {
        if let Some(relay) = from.fact.routes.to(to.name()).and_then(Route::relay) {
            return self.get(relay).filter(|relay| relay.state.is_unreachable());
        }
        let relays =
            || self.members().filter(|one| one.fact.relay && ![from.name(), to.name()].contains(&one.name()));
        relays().next().filter(|_| relays().all(|relay| relay.state.is_lost()))
    }

    /// The path from one node to another; `None` if it is direct, if both are lost, if the mesh does not connect them,
    /// or if its failure is known only from reports that a node's return has outdated.
    pub(super) fn path<'m>(&self, from: &'m Member<'a>, to: &Member<'a>) -> Option<Path<'m>> {
        if from.name() == to.name() || (from.state.is_lost() && to.state.is_lost()) {
            return None;
        }
        let broken = |cause: String, cure: String| Some(Path { relay: None, broken: true, cause, cure });
        if let Some((name, (reason, _))) =
            [from, to].iter().find_map(|end| Some((end.name(), end.excluded()?)))
        {
            let meshed = [from, to].iter().any(|end| end.fact.key.is_some());
            return broken(format!("{name} is not in the mesh ({reason})"), String::new()).filter(|_| meshed);
        }
        let route = from.fact.routes.to(to.name())?;
        if let Some(end) = [from, to].iter().find(|end| end.state.is_unreachable()) {
            return broken(end.to_string(), String::new());
        }
        if *route == Route::Direct && !from.is_cut_from(to) {
            return None;
        }
        if let Some(relay) = self.lost_relay(from, to) {
            return broken(format!("there is no direct path, and the relay {relay}"), String::new());
        }
        let relay = route.relay().and_then(|relay| self.get(relay));
        let is_outdated = [from, to].into_iter().chain(relay).any(|one| one.has_just_returned);
        match route {
            Route::Via(relay) => {
                Some(self.relayed(from, to, relay)).filter(|path| !(path.broken && is_outdated))
            }
            Route::Direct | Route::Unreachable => match [from, to].iter().find(|end| !end.is_ready()) {
                Some(end) => broken(end.to_string(), String::new()),
                None if is_outdated || self.members().any(|one| one.fact.relay && one.has_just_returned) => {
                    None
                }
                None => {
                    let (cause, cure) = indirect(from, to);
                    let cure = cure.unwrap_or(ASK_NODES);
                    let others = |one: &&Member<'a>| one.name() != from.name() && one.name() != to.name();
                    let relays = match self.members().filter(others).any(|one| one.fact.relay) {
                        true => "no relay reaches both",
                        false => "no other node is a relay",
                    };
                    let label = names::LABEL_RELAY;
                    broken(
                        format!("{cause}, and {relays}"),
                        format!("{cure}, or add the label {label}=true to a node that both can reach"),
                    )
                }
            },
        }
    }

    fn relayed<'m>(&self, from: &Member<'a>, to: &Member<'a>, relay: &'m str) -> Path<'m> {
        let (cause, cure) = indirect(from, to);
        let lost = |one: &Member<'a>, other: &Member<'a>| {
            let first = one.fact.routes.to(other.name())?.relay()?;
            one.fact.reports.of(other.name())?.failed.get(first).cloned()
        };
        let (broken, cause, cure) = match lost(from, to).or_else(|| lost(to, from)) {
            Some(failed) => (true, format!("the relay {failed} does not forward"), self.relay_cure(&failed)),
            None => (false, cause, cure.unwrap_or_default().to_owned()),
        };
        Path { relay: Some(relay), broken, cause, cure }
    }

    /// What to do about a relay that does not forward.
    pub(super) fn relay_cure(&self, relay: &str) -> String {
        match self.get(relay).and_then(Member::firewall_drops) {
            Some(_) => {
                format!(
                    "the relay's firewall drops the packets; see the condition FirewallDrops of Node \
                     {relay}"
                )
            }
            None => format!(
                "on {relay}, allow forwarding on litek8s-wg in the firewall (check with `iptables -S \
                 FORWARD` or `ufw status`); for IPv6, set net.ipv6.conf.all.forwarding=1"
            ),
        }
    }
}

/// Why the direct path is not used, and the cure if the NATs tell one.
fn indirect(from: &Member<'_>, to: &Member<'_>) -> (String, Option<&'static str>) {
    let cut = PathState::Unreachable;
    let seen = match (from.fact.reports.state(to.name()) == cut, to.fact.reports.state(from.name()) == cut) {
        (true, true) => "probes fail in both directions".to_owned(),
        (true, false) => format!("{} does not reach {}", from.name(), to.name()),
        (false, true) => format!("{} does not reach {}", to.name(), from.name()),
        (false, false) => NOT_PROVEN.to_owned(),
    };
    let ends = [(from.name(), from.nat()), (to.name(), to.nat())];
    if let Some((name, _)) = ends.iter().find(|(_, nat)| *nat == NatClass::UdpBlocked) {
        (
            format!("{seen}; the network of {name} blocks outgoing UDP"),
            Some("allow outgoing traffic to the WireGuard port"),
        )
    } else if ends.iter().all(|(_, nat)| *nat == NatClass::Hard) {
        (
            format!("{seen}; both routers are symmetric NATs"),
            Some("forward the WireGuard UDP port on one of the routers"),
        )
    } else {
        (seen, None)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A ready Node in the mesh with these reports, routes and further conditions.
    pub(crate) fn node(name: &str, reports: &Value, routes: &Value, more: &[Value]) -> Arc<Node> {
        let conditions = [more, &[json!({"type": "Ready", "status": "True"})][..]].concat();
        let node = json!({
            "metadata": {"name": name, "labels": {names::LABEL_RELAY: (name == "cloud").to_string()},
                "annotations": {names::ANNOTATION_WIREGUARD_PUBLIC_KEY: name,
                    names::ANNOTATION_WIREGUARD_PEERS: reports.to_string(),
                    names::ANNOTATION_WIREGUARD_ROUTES: routes.to_string()}},
            "spec": {"podCIDRs": ["10.42.1.0/24"]}, "status": {"conditions": conditions},
        });
        Arc::new(serde_json::from_value(node).unwrap())
    }

    pub(crate) fn condition(kind: &str, reason: &str) -> Value {
        json!({"type": kind, "status": "True", "reason": reason, "message": "m"})
    }

    /// Gives a node the server's verdict, and leaves all reports as they were.
    pub(crate) fn lose(node: &mut Arc<Node>, reason: &str) {
        let verdict = json!({"type": litek8s_protocol::failover::CONDITION_REACHABLE, "status": "False", "reason": reason});
        let conditions =
            Arc::make_mut(node).status.get_or_insert_default().conditions.get_or_insert_default();
        conditions.push(serde_json::from_value(verdict).unwrap());
    }

    /// The homes `a` and `b`, behind hard NATs and with this route to each other, and the relay `cloud`.
    pub(crate) fn homes(route: &str, failed: &[&str]) -> Vec<Arc<Node>> {
        let home = |name: &str, other: &str| {
            let reports =
                json!({other: {"state": "unreachable", "failed": failed}, "cloud": {"state": "direct"}});
            let nat = condition(names::CONDITION_BEHIND_NAT, "EndpointDependent");
            node(name, &reports, &json!({other: route, "cloud": "direct"}), &[nat])
        };
        let cloud = node("cloud", &json!({"*": {"state": "direct"}}), &json!({"*": "direct"}), &[]);
        vec![home("a", "b"), home("b", "a"), cloud]
    }

    fn why(nodes: &[Arc<Node>], to: &str) -> Option<(bool, String)> {
        let mesh = Mesh::new(nodes, &NodeStates::without_leases(nodes));
        mesh.path(mesh.get("a").unwrap(), mesh.get(to).unwrap()).map(|path| (path.broken, path.why()))
    }

    #[test]
    fn a_relay_that_loses_the_probes_is_the_cause_and_not_the_routers() {
        let (broken, text) = why(&homes("via cloud", &[]), "b").unwrap();
        assert!(!broken && text.ends_with("forward the WireGuard UDP port on one of the routers"), "{text}");
        let (broken, text) = why(&homes("via cloud", &["cloud"]), "b").unwrap();
        assert!(broken && text.starts_with("the relay cloud does not forward: on cloud"), "{text}");
        assert_eq!(why(&homes("via cloud", &["cloud"]), "cloud"), None);
    }

    #[test]
    fn a_pair_without_a_path_says_what_is_missing() {
        let mut nodes = homes("unreachable", &[]);
        assert!(why(&nodes, "b").unwrap().1.contains("and no relay reaches both: forward"));
        nodes.pop();
        assert!(why(&nodes, "b").unwrap().1.contains("and no other node is a relay"));
        assert!(why(&homes("direct", &[]), "b").unwrap().0, "probes count, not an outdated route");
        nodes[1] = node("b", &json!({}), &json!({}), &[json!({"type": "Ready", "status": "Unknown"})]);
        assert_eq!(why(&nodes, "b"), Some((true, "b is silent".to_owned())));
        nodes[1] =
            node("b", &json!({}), &json!({}), &[condition(names::CONDITION_MESH_CONFLICT, "SamePodNetwork")]);
        assert_eq!(why(&nodes, "b"), Some((true, "b is not in the mesh (MeshConflict)".to_owned())));
    }
}
