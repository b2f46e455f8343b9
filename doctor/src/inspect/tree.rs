//! `litek8s tree`: the nodes with their paths in the mesh, the servers, the network, and the
//! workloads with their pods. Pure.

mod workloads;

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::Pod;
use litek8s_client::Object;
use litek8s_command::output::printable;
use litek8s_controllers::few;
use litek8s_crds::NatClass;
use serde::Serialize;

use super::network::{Item, Network};
use super::node_state::NodeState;
use super::objects::key;
use super::path_kinds::{Kind, kind};
use super::paths::{Member, Mesh};
use super::request::Failure;
use super::snapshot::{Listed, Snapshot};
use workloads::by_namespace;

/// The most indirect routes that are drawn for one node.
const MAX_WAYS: usize = 8;

/// What `tree` prints.
#[derive(Debug, Serialize)]
pub(super) struct Tree {
    nodes: Vec<Branch>,
    #[serde(flatten)]
    network: Network,
    /// The workloads of each namespace.
    namespaces: BTreeMap<String, Vec<Item>>,
    /// The kinds that the user may not list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    forbidden: Vec<String>,
}

impl Tree {
    /// Leaves out the workloads and pods of other namespaces.
    pub(super) fn narrow(&mut self, namespace: &str) {
        self.namespaces.retain(|name, _| name == namespace);
        for node in &mut self.nodes {
            node.pods.retain(|pod| pod.name.split('/').next() == Some(namespace));
        }
    }
}

/// One node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Branch {
    name: String,
    ready: bool,
    state: NodeState,
    /// What was observed of a node that is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    evidence: Option<String>,
    relay: bool,
    pod_networks: Vec<String>,
    /// The kind of NAT in front of the node, in the words of the node's condition.
    nat: &'static str,
    /// Why the node does not forward, if its firewall keeps it from that.
    #[serde(skip_serializing_if = "Option::is_none")]
    firewall: Option<String>,
    /// Why the node is not in the mesh, although it should be.
    #[serde(skip_serializing_if = "Option::is_none")]
    excluded: Option<String>,
    /// Which of its paths are too narrow for IPv6.
    #[serde(skip_serializing_if = "Option::is_none")]
    low_path_mtu: Option<String>,
    /// The routes to other nodes that are not direct.
    ways: Vec<Way>,
    /// The direct paths whose kind is known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    paths: Vec<DirectWay>,
    pods: Vec<Leaf>,
}

/// The direct path to another node.
#[derive(Debug, Serialize)]
struct DirectWay {
    to: String,
    #[serde(flatten)]
    kind: Kind,
}

/// The mesh route to another node.
#[derive(Debug, Serialize)]
struct Way {
    to: String,
    /// `via <relay>` or `unreachable`
    route: String,
    /// Whether packets do not arrive, which a route through a relay does not show.
    broken: bool,
    why: String,
}

/// One pod of a node.
#[derive(Debug, Serialize)]
struct Leaf {
    /// `namespace/name`
    name: String,
    phase: String,
    ip: Option<String>,
}

pub(super) fn tree(snapshot: &Snapshot, network: Network) -> Result<Tree, Failure> {
    let mesh = Mesh::new(&snapshot.nodes, &snapshot.states);
    snapshot.pods.complete()?;
    let forbidden = [
        forbidden(&snapshot.nodes)?,
        forbidden(&snapshot.leases)?,
        forbidden(&snapshot.deployments)?,
        forbidden(&snapshot.stateful_sets)?,
        forbidden(&snapshot.daemon_sets)?,
        forbidden(&snapshot.cron_jobs)?,
        forbidden(&snapshot.replica_sets)?,
        forbidden(&snapshot.jobs)?,
    ];
    let nodes = mesh.members().map(|member| branch(&mesh, member, snapshot)).collect();
    Ok(Tree {
        nodes,
        network,
        namespaces: by_namespace(snapshot),
        forbidden: forbidden.into_iter().flatten().collect(),
    })
}

/// The name of a kind, if the user may not list it.
fn forbidden<K: Object>(listed: &Listed<K>) -> Result<Option<String>, Failure> {
    listed.forbidden().map_or_else(|| listed.complete().map(|_| None), |kind| Ok(Some(kind)))
}

fn branch<'a>(mesh: &Mesh<'a>, member: &Member<'a>, Snapshot { states, pods, .. }: &Snapshot) -> Branch {
    let way = |other: &Member<'a>| {
        let path = mesh.path(member, other)?;
        let route = path.relay.map_or_else(|| "unreachable".to_owned(), |relay| format!("via {relay}"));
        Some(Way { to: other.name().to_owned(), route, broken: path.broken, why: path.why() })
    };
    let direct = |other: &Member<'a>| {
        let kind = kind(member, other).filter(|_| mesh.path(member, other).is_none())?;
        Some(DirectWay { to: other.name().to_owned(), kind })
    };
    let is_here =
        |pod: &&Pod| pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(member.name());
    let excluded = member.excluded().map(|(reason, message)| format!("not in the mesh, {reason}: {message}"));
    Branch {
        name: member.name().to_owned(),
        ready: member.is_ready(),
        state: member.state,
        evidence: states.failed(member.name()).map(|node| node.evidence.clone()),
        relay: member.fact.relay,
        pod_networks: member.fact.pod_cidrs.iter().map(ToString::to_string).collect(),
        nat: member.nat().reason(),
        firewall: member.firewall_drops().map(str::to_owned),
        ways: if excluded.is_some() || member.state.is_unreachable() {
            Vec::new()
        } else {
            mesh.members().filter_map(way).collect()
        },
        paths: mesh.members().filter_map(direct).collect(),
        excluded,
        low_path_mtu: member.low_path_mtu().map(str::to_owned),
        pods: pods.iter().filter(is_here).map(leaf).collect(),
    }
}

fn leaf(pod: &Pod) -> Leaf {
    let status = pod.status.as_ref();
    Leaf {
        name: key(pod),
        phase: status.and_then(|status| status.phase.clone()).unwrap_or_else(|| "Pending".to_owned()),
        ip: status.and_then(|status| status.pod_ip.clone()),
    }
}

/// A line of the drawing, with those below it.
struct Line(String, Vec<Line>);

impl Line {
    fn leaf(text: String) -> Self {
        Self(text, Vec::new())
    }

    fn of_node(node: &Branch) -> Self {
        let count = node.pods.len();
        let mut parts = vec![
            format!(
                "Node {} {}",
                node.name,
                if node.ready { "Ready".to_owned() } else { node.state.to_string() }
            ),
            format!("{count} {}", if count == 1 { "pod" } else { "pods" }),
        ];
        parts
            .extend((!node.pod_networks.is_empty()).then(|| format!("pods {}", node.pod_networks.join(" "))));
        parts.extend(node.relay.then(|| "relay".to_owned()));
        // The NAT is unknown until the node has asked others for its mapped address.
        parts.extend((node.nat != NatClass::Unknown.reason()).then(|| format!("NAT {}", node.nat)));
        let mut ways: Vec<&Way> = node.ways.iter().collect();
        let omitted = ways.len().saturating_sub(MAX_WAYS);
        if omitted > 0 {
            ways.sort_by_key(|way| !way.broken);
            ways.truncate(MAX_WAYS);
        }
        for (place, way) in ways.iter().enumerate() {
            let failing = if way.broken && way.route.starts_with("via ") { " (failing)" } else { "" };
            parts.push(format!(
                "{}{} {}{failing}",
                if place == 0 { "overlay: " } else { "" },
                way.to,
                way.route
            ));
        }
        parts.extend((omitted > 0).then(|| format!("and {omitted} more (see -o json)")));
        let ways = ways.iter().map(|way| format!("to {} {}: {}", way.to, way.route, way.why));
        let mut by_kind = BTreeMap::<_, Vec<String>>::new();
        for DirectWay { to, kind } in &node.paths {
            by_kind.entry((kind.kind, kind.label, &kind.why)).or_default().push(to.clone());
        }
        let direct =
            by_kind.iter().map(|((_, label, why), peers)| format!("to {}, {label}: {why}", few(peers)));
        let below = node
            .evidence
            .iter()
            .chain(&node.excluded)
            .chain(&node.firewall)
            .chain(&node.low_path_mtu)
            .cloned()
            .chain(ways)
            .chain(direct);
        Self(parts.join(", "), below.map(Self::leaf).collect())
    }

    fn of_item(item: &Item) -> Self {
        Self(item.line(), item.owns.iter().map(Self::of_item).collect())
    }
}

fn draw(f: &mut fmt::Formatter<'_>, lines: &[Line], indent: &str) -> fmt::Result {
    for (place, Line(text, below)) in lines.iter().enumerate() {
        let (branch, trunk) = if place + 1 == lines.len() { ("└─", "  ") } else { ("├─", "│ ") };
        writeln!(f, "{indent}{branch} {}", printable(text))?;
        draw(f, below, &format!("{indent}{trunk}"))?;
    }
    Ok(())
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut namespaces: Vec<Line> = Vec::new();
        for (name, workloads) in &self.namespaces {
            namespaces.push(Line(format!("Namespace {name}"), workloads.iter().map(Line::of_item).collect()));
        }
        if !self.forbidden.is_empty() {
            namespaces.push(Line::leaf(format!("you are not allowed to list {}", self.forbidden.join(", "))));
        }
        let workloads = if namespaces.is_empty() { "workloads: none" } else { "workloads" };
        let nodes = Line("nodes".to_owned(), self.nodes.iter().map(Line::of_node).collect());
        let Network { servers, network, unread } = &self.network;
        let network = network.iter().map(Line::of_item).chain(unread.iter().cloned().map(Line::leaf));
        let mut parts = Vec::from_iter(self.forbidden.iter().all(|kind| kind != "nodes").then_some(nodes));
        parts.extend(
            (servers.len() > 1)
                .then(|| Line("servers".to_owned(), servers.iter().map(Line::of_item).collect())),
        );
        parts.extend(Some(Line("network".to_owned(), network.collect())).filter(|line| !line.1.is_empty()));
        parts.push(Line(workloads.to_owned(), namespaces));
        draw(f, &parts, "")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Node;
    use litek8s_crds::names;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::inspect::NodeStates;
    use crate::inspect::paths::tests::{condition, homes, node};

    fn tree(nodes: &[Arc<Node>], rest: Snapshot) -> Tree {
        let states = NodeStates::without_leases(nodes);
        let nodes = Vec::from_iter(nodes.iter().map(|node| Node::clone(node))).into();
        let snapshot = Snapshot { nodes, states, ..rest };
        super::tree(&snapshot, Network::of(&snapshot)).unwrap()
    }

    /// An object whose UID is its name.
    fn object<K: DeserializeOwned>(name: &str, owner: Option<&str>, spec: &Value, status: &Value) -> K {
        let owner = owner.map(|uid| {
            [json!({"apiVersion": "v1", "kind": "K", "name": uid, "uid": uid, "controller": true})]
        });
        let metadata = json!({"namespace": "shop", "name": name, "uid": name, "ownerReferences": owner});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn nodes_have_their_routes_and_workloads_their_pods() {
        let replicas = |count: u8| json!({"replicas": count, "selector": {}, "template": {}});
        let (ready, on_a) =
            (json!({"replicas": 1, "readyReplicas": 1}), json!({"nodeName": "a", "containers": []}));
        let waiting = json!({"containerStatuses": [{"name": "c", "image": "i", "imageID": "", "ready": false,
            "restartCount": 0, "state": {"waiting": {"reason": "ImagePullBackOff"}}}]});
        let workloads = Snapshot {
            deployments: vec![object("web", None, &replicas(1), &ready)].into(),
            replica_sets: vec![
                object("web-0", Some("web"), &replicas(0), &json!({"replicas": 0})),
                object("web-1", Some("web"), &replicas(1), &ready),
            ]
            .into(),
            pods: vec![
                object("lone", Some("gone"), &on_a, &waiting),
                object("web-1-x", Some("web-1"), &on_a, &json!({"phase": "Running", "podIP": "10.42.1.2"})),
            ]
            .into(),
            ..Snapshot::default()
        };
        let expected = "\
├─ nodes
│ ├─ Node a Ready, 2 pods, pods 10.42.1.0/24, NAT EndpointDependent, overlay: b via cloud
│ │ └─ to b via cloud: probes fail in both directions; both routers are symmetric NATs: forward the WireGuard UDP port on one of the routers
│ ├─ Node b Ready, 0 pods, pods 10.42.1.0/24, NAT EndpointDependent, overlay: a via cloud
│ │ └─ to a via cloud: probes fail in both directions; both routers are symmetric NATs: forward the WireGuard UDP port on one of the routers
│ └─ Node cloud Ready, 0 pods, pods 10.42.1.0/24, relay
└─ workloads
  └─ Namespace shop
    ├─ Deployment web 1/1 ready
    │ └─ ReplicaSet web-1 1/1 ready
    │   └─ Pod web-1-x Running, on a, 10.42.1.2
    └─ Pod lone ImagePullBackOff, on a
";
        assert_eq!(tree(&homes("via cloud", &[]), workloads).to_string(), expected);
    }

    #[test]
    fn of_many_indirect_routes_the_broken_ones_are_drawn_and_the_rest_counted() {
        let mut nodes = homes("via cloud", &[]);
        nodes.push(node(
            "far",
            &json!({}),
            &json!({"*": "via cloud", "cloud": "direct", "n9": "unreachable"}),
            &[],
        ));
        nodes.extend((0..10).map(|n| node(&format!("n{n}"), &json!({}), &json!({}), &[])));
        let text = tree(&nodes, Snapshot::default()).to_string();
        let line = text.lines().find(|line| line.contains("Node far")).unwrap();
        assert!(
            line.contains("overlay: n9 unreachable, a via") && line.ends_with("and 4 more (see -o json)"),
            "{line}"
        );
    }

    #[test]
    fn a_failed_relay_a_conflict_and_missing_rights_are_shown() {
        let mut nodes = homes("via cloud", &["cloud"]);
        let conflict = condition(names::CONDITION_MESH_CONFLICT, "SameWireGuardKey");
        nodes.push(node("clone", &json!({}), &json!({}), &[conflict]));
        let text = tree(
            &nodes,
            Snapshot { jobs: Listed::failed(Failure::new(Some(403), "")), ..Snapshot::default() },
        )
        .to_string();
        for part in [
            "overlay: b via cloud (failing), clone unreachable",
            "to b via cloud: the relay cloud does not forward",
            "└─ not in the mesh, MeshConflict: m",
            "you are not allowed to list jobs",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
