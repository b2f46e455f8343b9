//! What the page shows, as pure functions of the objects. `web/types.d.ts` describes the same JSON for the page.

pub(crate) mod details;
mod events;
pub(crate) mod inventory;
mod nodes;
pub(crate) mod policy;
mod vips;
pub(crate) mod workloads;

use litek8s_controllers::inspect::{MeshLink, mesh_links};
use serde::Serialize;

use crate::connect::Target;
use crate::objects::{Access, Objects};

/// A kind of which a view lacks objects, or may have old ones.
#[derive(Debug, PartialEq, Serialize)]
struct Notice {
    kind: &'static str,
    #[serde(flatten)]
    access: Access,
}

fn notices(kinds: impl IntoIterator<Item = (&'static str, Access)>) -> Vec<Notice> {
    let incomplete = kinds.into_iter().filter(|(_, access)| *access != Access::Complete);
    incomplete.map(|(kind, access)| Notice { kind, access }).collect()
}

/// Nodes, the mesh and VIPs.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterView {
    target: Target,
    nodes: Vec<nodes::NodeView>,
    /// The pairs of nodes in the mesh that are not known to be direct.
    links: Vec<MeshLink>,
    vips: Vec<vips::Vip>,
    vip_events: Vec<events::EventView>,
    notices: Vec<Notice>,
}

pub(crate) fn cluster(objects: &Objects, target: &Target) -> ClusterView {
    let states = objects.node_states();
    ClusterView {
        target: target.clone(),
        nodes: nodes::nodes(objects, &states),
        links: mesh_links(&Vec::from_iter(objects.nodes.iter().cloned()), &states),
        vips: vips::vips(objects, &states),
        vip_events: events::newest(objects, |event| {
            event.reason.as_deref().is_some_and(|reason| reason.starts_with("Vip"))
        }),
        notices: notices([
            ("Node", objects.nodes.access()),
            ("Pod", objects.pods.access()),
            ("VipAddress", objects.vips.access()),
            ("Service", objects.services.access()),
            ("Event", objects.events.access()),
        ]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::objects::{Store, Update, listing};

    #[test]
    fn a_forbidden_kind_is_said_and_does_not_look_empty() {
        let mut objects = Objects { pods: listing(json!([])), ..Objects::default() };
        objects.nodes.update(Update::Listed(Access::Forbidden("nodes is forbidden".into()), Vec::new()));
        objects.vips.update(Update::Listed(Access::Absent, Vec::new()));
        assert_eq!(
            json!(cluster(&objects, &Target::default()))["notices"],
            json!([
                {"kind": "Node", "state": "forbidden", "detail": "nodes is forbidden"},
                {"kind": "VipAddress", "state": "absent"},
                {"kind": "Service", "state": "loading"},
                {"kind": "Event", "state": "loading"},
            ])
        );
    }
}
