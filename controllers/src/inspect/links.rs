//! The state of each pair of nodes in the mesh, for the web UI, in the words of `litek8s tree`. Pure.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use litek8s_crds::PathState;
use serde::Serialize;

use super::node_state::NodeStates;
use super::paths::{Member, Mesh};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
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
    let mesh = Mesh::new(nodes, states);
    let members: Vec<&Member<'_>> = mesh.members().filter(|member| member.fact.key.is_some()).collect();
    let mut links = Vec::new();
    for (index, a) in members.iter().enumerate() {
        links.extend(members.iter().skip(index + 1).filter_map(|b| link(&mesh, a, b)));
    }
    links
}

fn link<'a>(mesh: &Mesh<'a>, a: &Member<'a>, b: &Member<'a>) -> Option<MeshLink> {
    let paths: Vec<_> = [mesh.path(a, b), mesh.path(b, a)].into_iter().flatten().collect();
    let mut via: Vec<String> = Vec::new();
    let (state, why) = if let Some(broken) = paths.iter().find(|path| path.broken) {
        (State::Broken, broken.why())
    } else if let Some(relayed) = paths.first() {
        via.extend(paths.iter().filter_map(|path| path.relay).map(str::to_owned));
        via.dedup();
        (State::Relayed, relayed.why())
    } else if let Some(end) = [a, b].into_iter().find(|end| !end.is_ready()) {
        (State::Unknown, end.to_string())
    } else if [a.sees(b), b.sees(a)] == [PathState::Direct; 2] {
        return None;
    } else {
        (State::Unknown, "the direct path is not proven yet".to_owned())
    };
    Some(MeshLink { a: a.name().to_owned(), b: b.name().to_owned(), state, via, why })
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
        assert_eq!(between((true, "direct", "unreachable"), GOOD).unwrap().state, State::Broken);
    }
}
