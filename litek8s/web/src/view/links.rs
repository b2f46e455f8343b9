//! The state of each pair of nodes in the mesh, from the routes of the controller and the reports of both agents.

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{PathState, PeerReports, Route, Routes, names};
use serde::Serialize;

use super::nodes::{is_in_mesh, is_ready};
use crate::objects::Objects;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
    Relayed,
    Broken,
    /// Nothing is known to fail, but not both nodes confirm the direct path.
    Unknown,
}

/// A pair that is not known to be direct. `a` sorts before `b`.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Link {
    a: String,
    b: String,
    state: State,
    /// The relays, from `a` to `b`.
    via: Vec<String>,
    why: String,
}

struct Peer {
    name: String,
    ready: bool,
    routes: Routes,
    reports: PeerReports,
}

impl Peer {
    /// An annotation that cannot be parsed counts as absent, as it does for the controller.
    fn read(node: &Node) -> Self {
        let annotation = |name: &str| node.annotations().get(name).map_or("", String::as_str);
        Self {
            name: node.name_any(),
            ready: is_ready(node),
            routes: annotation(names::ANNOTATION_WIREGUARD_ROUTES).parse().unwrap_or_default(),
            reports: annotation(names::ANNOTATION_WIREGUARD_PEERS).parse().unwrap_or_default(),
        }
    }

    /// The last report of a node that is not ready may be of any age.
    fn path_to(&self, other: &Self) -> PathState {
        if self.ready { self.reports.state(&other.name) } else { PathState::Unknown }
    }
}

pub(super) fn links(objects: &Objects) -> Vec<Link> {
    let peers: Vec<Peer> = objects.nodes.iter().filter(|node| is_in_mesh(node)).map(Peer::read).collect();
    let mut links = Vec::new();
    for (index, a) in peers.iter().enumerate() {
        links.extend(peers.iter().skip(index + 1).filter_map(|b| link(a, b)));
    }
    links
}

fn link(a: &Peer, b: &Peer) -> Option<Link> {
    let routes = [a.routes.to(&b.name), b.routes.to(&a.name)];
    let paths = [a.path_to(b), b.path_to(a)];
    let mut via: Vec<String> =
        routes.into_iter().flatten().filter_map(Route::relay).map(str::to_owned).collect();
    via.dedup();
    let state = if routes.contains(&Some(&Route::Unreachable)) {
        via.clear();
        State::Broken
    } else if !via.is_empty() {
        State::Relayed
    } else if paths.contains(&PathState::Unreachable) {
        State::Broken
    } else if paths == [PathState::Direct; 2] {
        return None;
    } else {
        State::Unknown
    };
    let why =
        match ([a, b].into_iter().find(|peer| !peer.ready), paths.map(|path| path == PathState::Unreachable))
        {
            (Some(peer), _) => format!("{} is not ready", peer.name),
            (None, [true, true]) => "direct probes get through in neither direction".to_owned(),
            (None, [true, false]) => format!("{} does not reach {} directly", a.name, b.name),
            (None, [false, true]) => format!("{} does not reach {} directly", b.name, a.name),
            (None, [false, false]) => "the direct path is not proven yet".to_owned(),
        };
    Some(Link { a: a.name.clone(), b: b.name.clone(), state, via, why })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::objects::listing;

    /// Whether a node is ready, its route to the other one, and its report of the direct path.
    type End = (bool, &'static str, &'static str);
    const GOOD: End = (true, "direct", "direct");

    fn between(a: End, b: End) -> Option<Link> {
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
        let nodes = listing(json!([node("a", a), node("b", b), {"metadata": {"name": "no-mesh"}}]));
        let mut found = links(&Objects { nodes, ..Objects::default() });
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
        assert_eq!((one.state, one.why.as_str()), (State::Relayed, "b does not reach a directly"));
        assert_eq!(one.via, ["r"]);
        let two = between((true, "via s", "unreachable"), (true, "via r", "unreachable")).unwrap();
        assert_eq!(two.via, ["s", "r"]);
    }

    #[test]
    fn a_pair_is_broken_without_a_route_or_on_a_failing_direct_one() {
        let dead = between((true, "unreachable", "unreachable"), (false, "via r", "direct")).unwrap();
        assert_eq!((dead.state, dead.via.len(), dead.why.as_str()), (State::Broken, 0, "b is not ready"));
        assert_eq!(between((true, "direct", "unreachable"), GOOD).unwrap().state, State::Broken);
    }
}
