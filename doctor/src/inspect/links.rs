//! The one verdict on each pair of nodes in the mesh, which `doctor` counts and the web UI draws. Pure.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use litek8s_crds::PathState;
use serde::Serialize;

use super::node_state::NodeStates;
use super::paths::{Member, Mesh, NOT_PROVEN, Path};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum State {
    Direct,
    Relayed,
    Broken,
    /// Nothing is known to fail, but not both nodes confirm the direct path.
    Unknown,
}

/// A pair of nodes that is not known to be direct.
#[derive(Debug, PartialEq, Serialize)]
pub struct MeshLink {
    /// Sorts before `b`.
    a: String,
    b: String,
    state: State,
    /// The relays, from `a` to `b`.
    via: Vec<String>,
    why: String,
}

/// All such pairs.
pub fn mesh_links(nodes: &[Arc<Node>], states: &NodeStates) -> Vec<MeshLink> {
    pairs(&Mesh::new(nodes, states)).filter_map(link).collect()
}

fn link(Pair { ends, state, paths }: Pair<'_>) -> Option<MeshLink> {
    if state == State::Direct {
        return None;
    }
    let relays = paths.iter().filter(|_| state == State::Relayed).filter_map(|path| path.relay);
    let mut via = Vec::from_iter(relays.map(str::to_owned));
    via.dedup();
    let unready = || ends.iter().find(|end| !end.is_ready()).map(ToString::to_string);
    let why = paths.first().map(Path::why).or_else(unready).unwrap_or_else(|| NOT_PROVEN.to_owned());
    let [a, b] = ends.map(|end| end.name().to_owned());
    Some(MeshLink { a, b, state, via, why })
}

pub(super) struct Pair<'a> {
    pub(super) ends: [&'a Member<'a>; 2],
    pub(super) state: State,
    /// The directions that are not direct, a broken one first.
    pub(super) paths: Vec<Path<'a>>,
}

/// All pairs of nodes that have a key.
pub(super) fn pairs<'a>(mesh: &'a Mesh<'a>) -> impl Iterator<Item = Pair<'a>> {
    let members = || mesh.members().filter(|member| member.fact.key.is_some());
    let all = members().enumerate().flat_map(move |(at, a)| members().skip(at + 1).map(move |b| (a, b)));
    all.map(|(a, b)| {
        let mut paths = Vec::from_iter(mesh.path(a, b).into_iter().chain(mesh.path(b, a)));
        paths.sort_by_key(|path| !path.broken);
        let is_proven = a.is_ready() && b.is_ready() && [a.sees(b), b.sees(a)] == [PathState::Direct; 2];
        let state = match paths.first() {
            Some(path) if path.broken => State::Broken,
            Some(_) => State::Relayed,
            None if is_proven => State::Direct,
            None => State::Unknown,
        };
        Pair { ends: [a, b], state, paths }
    })
}

#[cfg(test)]
mod tests {
    use litek8s_crds::names;
    use serde_json::json;

    use super::*;

    /// Whether a node is ready, its route to the other one, and its report of the direct path.
    type End = (bool, &'static str, &'static str);
    const GOOD: End = (true, "direct", "direct");

    fn between(a: End, b: End) -> Option<MeshLink> {
        let node = |name: &str, (ready, route, path): End| {
            let annotations = json!({
                names::ANNOTATION_WIREGUARD_PUBLIC_KEY: "key",
                names::ANNOTATION_WIREGUARD_ROUTES: json!({"*": route}).to_string(),
                names::ANNOTATION_WIREGUARD_PEERS: json!({"*": {"state": path}}).to_string(),
            });
            let status = if ready { "True" } else { "Unknown" };
            json!({"metadata": {"name": name, "annotations": annotations},
                "status": {"conditions": [{"type": "Ready", "status": status}]}})
        };
        let nodes = json!([node("a", a), node("b", b), {"metadata": {"name": "no-mesh"}}]);
        let nodes: Vec<Arc<Node>> = serde_json::from_value(nodes).unwrap();
        let mut found = mesh_links(&nodes, &NodeStates::without_leases(&nodes));
        assert!(found.len() <= 1, "{found:?}");
        let counted = crate::inspect::MeshDiagnosis::of(&nodes, &NodeStates::without_leases(&nodes));
        let drawn = [Some(State::Relayed), Some(State::Broken), None]
            .map(|state| usize::from(found.first().map(|link| link.state) == state));
        assert_eq!([counted.relayed, counted.broken, counted.direct], drawn, "doctor agrees");
        found.pop()
    }

    #[test]
    fn a_pair_is_direct_only_if_two_ready_nodes_say_so() {
        assert_eq!(between(GOOD, GOOD), None);
        for other in [(true, "direct", "unknown"), (false, "direct", "direct"), (true, "direct", "<b>")] {
            assert_eq!(between(GOOD, other).unwrap().state, State::Unknown, "{other:?}");
        }
    }

    #[test]
    fn a_relayed_pair_names_its_relays_in_order_and_the_direction_that_fails() {
        let one = between((true, "via r", "direct"), (true, "via r", "unreachable")).unwrap();
        assert_eq!((one.state, one.why.as_str()), (State::Relayed, "b does not reach a"));
        assert_eq!(one.via, ["r"]);
        let two = between((true, "via s", "unreachable"), (true, "via r", "unreachable")).unwrap();
        assert_eq!(two.via, ["s", "r"]);
    }

    #[test]
    fn a_pair_is_broken_without_a_route_or_on_a_failing_direct_one() {
        let dead = between((true, "unreachable", "unreachable"), (false, "via r", "direct")).unwrap();
        assert_eq!((dead.state, dead.via.len(), dead.why.as_str()), (State::Broken, 0, "b is silent"));
        assert_eq!(between(GOOD, (true, "unreachable", "direct")).unwrap().state, State::Broken);
        assert_eq!(between((true, "direct", "unreachable"), GOOD).unwrap().state, State::Broken);
    }
}
