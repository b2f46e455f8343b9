//! What the page shows, as pure functions of the snapshot. `web/types.d.ts` describes the same JSON for the page.

pub(crate) mod details;
mod events;
pub(crate) mod inventory;
mod nodes;
pub(crate) mod policy;
mod vips;
pub(crate) mod workloads;

use litek8s_doctor::inspect::{
    Access, DirectPath, MeshLink, Network, PublicPorts, Snapshot, direct_paths, mesh_links,
};
use serde::Serialize;

use crate::connect::Target;
use crate::hidden::Hidden;
use crate::pulse::Pulse;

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
    pulse: Pulse,
    nodes: Vec<nodes::NodeView>,
    /// The pairs of nodes in the mesh that are not known to be direct.
    links: Vec<MeshLink>,
    /// The direct pairs whose kind of path is known.
    paths: Vec<DirectPath>,
    vips: Vec<vips::Vip>,
    vip_events: events::Events,
    notices: Vec<Notice>,
}

pub(crate) fn cluster(objects: &Snapshot, target: &Target, pulse: Pulse, hidden: &Hidden) -> ClusterView {
    ClusterView {
        target: target.clone(),
        pulse,
        nodes: nodes::nodes(objects),
        links: mesh_links(&objects.nodes, &objects.states),
        paths: direct_paths(&objects.nodes, &objects.states),
        vips: vips::vips(objects),
        vip_events: events::newest(objects, hidden, |event| {
            event.reason.as_deref().is_some_and(|reason| reason.starts_with("Vip"))
        }),
        notices: notices([
            ("Node", objects.nodes.access()),
            ("Pod", objects.pods.access()),
            ("VipAddress", objects.addresses.access()),
            ("Service", objects.services.access()),
            ("Event", objects.events.access()),
        ]),
    }
}

/// How clients reach the cluster, and how its pods reach out.
#[derive(Debug, Serialize)]
pub(crate) struct NetworkView {
    #[serde(flatten)]
    network: Network,
    public: PublicPorts,
    notices: Vec<Notice>,
}

pub(crate) fn network(objects: &Snapshot) -> NetworkView {
    let notices = network_notices(objects);
    NetworkView { network: Network::of(objects), public: PublicPorts::of(objects), notices }
}

pub(crate) fn is_network_loading(objects: &Snapshot) -> bool {
    network_notices(objects).iter().any(|notice| notice.access == Access::Loading)
}

fn network_notices(objects: &Snapshot) -> Vec<Notice> {
    notices([
        ("VipNetwork", objects.networks.access()),
        ("VipAddress", objects.addresses.access()),
        ("BgpPeer", objects.bgp_peers.access()),
        ("VipGateway", objects.gateways.access()),
        ("MeshPeer", objects.mesh_peers.access()),
        ("Service", objects.services.access()),
        ("Pod", objects.pods.access()),
        ("Node", objects.nodes.access()),
    ])
}

/// A complete listing of a JSON array.
#[cfg(test)]
pub(crate) fn listing<K: litek8s_client::Object>(
    objects: serde_json::Value,
) -> litek8s_doctor::inspect::Listed<K> {
    serde_json::from_value::<Vec<K>>(objects).unwrap().into()
}

#[cfg(test)]
mod tests {
    use litek8s_doctor::inspect::{Update, request};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_forbidden_kind_is_said_and_does_not_look_empty() {
        let mut objects = Snapshot::default();
        objects.services.update(Update::Listed(Access::Loading, Vec::new()));
        objects.events.update(Update::Listed(Access::Loading, Vec::new()));
        objects.nodes.update(Update::Listed(
            Access::Forbidden(request::Failure::new(None, "nodes is forbidden")),
            Vec::new(),
        ));
        objects.addresses.update(Update::Listed(Access::Absent, Vec::new()));
        assert_eq!(
            json!(cluster(&objects, &Target::default(), Pulse::default(), &Hidden::default()))["notices"],
            json!([
                {"kind": "Node", "state": "forbidden", "detail": "nodes is forbidden"},
                {"kind": "VipAddress", "state": "absent"},
                {"kind": "Service", "state": "loading"},
                {"kind": "Event", "state": "loading"},
            ])
        );
    }
}
