//! Reads the parts of Nodes that concern the mesh. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeSpec, NodeStatus, NodeSystemInfo};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use litek8s_crds::{
    Candidate, CandidateKind, Candidates, Endpoint, ExternalPeers, NatClass, PathReport, PeerReports, Routes,
    names, relays, trusts_lan,
};
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::{DEFAULT_PORT, External, Member, MeshNode, PathFacts};

use crate::change::Change;

/// The common prefix of the mesh's annotations.
const ANNOTATIONS: &str = "litek8s.dev/wireguard-";

/// A change of the Nodes, reduced to what the mesh reads.
pub(crate) type Heard = Change<Seen>;

/// What the mesh reads from a Node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Seen {
    /// The Node, reduced to the fields that the values below are read from. It is saved for the next start.
    pub(crate) said: Node,
    pub(crate) name: String,
    /// The UID of the Node, which changes if the Node is deleted and created again. It is not saved.
    pub(crate) uid: Option<String>,
    /// When it was created, in seconds since 1970.
    pub(crate) created: i64,
    pub(crate) pod_cidrs: Vec<IpNet>,
    /// Addresses at which other networks reach the node, as its administrator declared.
    pub(crate) external: Vec<IpAddr>,
    /// Whether it may relay packets for other nodes.
    pub(crate) relay: bool,
    /// Whether an API server runs on it.
    pub(crate) server: bool,
    /// Whether it accepts unencrypted pod traffic from its neighbours.
    pub(crate) trusts_lan: bool,
    /// Whether it accepts nothing else without encryption, because its agent is of 0.4.0 or unknown.
    pub(crate) admits_only_pods: bool,
    /// The kinds of its paths; `None` until its agent has reported them.
    pub(crate) paths: Option<PathReport>,
    /// Whether its condition `Ready` is true. It is not saved.
    pub(crate) ready: bool,
    /// The controller's route to each of its peers.
    pub(crate) routes: Routes,
    /// The relays that replace those of the routes when they fail.
    pub(crate) standbys: Routes,
    /// The state of its direct path to each peer.
    pub(crate) reports: PeerReports,
    /// The node as its peers see it. `None` if it has no key: then it is not in the mesh.
    pub(crate) member: Option<Member>,
    /// The MeshPeers whose relay it is.
    pub(crate) external_peers: Vec<External>,
}

impl Seen {
    /// Reads a Node. An annotation that cannot be parsed counts as missing.
    pub(crate) fn of(node: &Node) -> Self {
        let said = only_ours(node);
        let annotation = |name: &str| said.annotations().get(name).map(String::as_str).unwrap_or_default();
        let name = node.name_any();
        let created = node.metadata.creation_timestamp.as_ref();
        let created = created.map(|time| time.0.as_second()).unwrap_or_default();
        let cidrs = node.spec.as_ref().and_then(|spec| spec.pod_cidrs.as_ref()).into_iter().flatten();
        let pod_cidrs: Vec<IpNet> = cidrs.filter_map(|cidr| cidr.parse().ok()).collect();
        let reports: PeerReports = annotation(names::ANNOTATION_WIREGUARD_PEERS).parse().unwrap_or_default();
        let key = annotation(names::ANNOTATION_WIREGUARD_PUBLIC_KEY).parse::<PeerKey>().ok();
        let member = key.map(|key| Member {
            node: MeshNode {
                name: name.clone(),
                key,
                pod_cidrs: pod_cidrs.clone(),
                candidates: annotation(names::ANNOTATION_WIREGUARD_ENDPOINT).parse().unwrap_or_default(),
                created,
            },
            reports: reports.clone(),
            punches: annotation(names::ANNOTATION_WIREGUARD_PUNCH).parse().unwrap_or_default(),
            nat: nat(node),
        });
        let routes = annotation(names::ANNOTATION_WIREGUARD_ROUTES).parse().unwrap_or_default();
        let standbys = annotation(names::ANNOTATION_WIREGUARD_STANDBY).parse().unwrap_or_default();
        let server = node.labels().contains_key(names::LABEL_CONTROL_PLANE);
        let relay = relays(node.labels());
        let addresses = node.status.as_ref().and_then(|status| status.addresses.as_ref());
        let external = addresses.into_iter().flatten().filter(|address| address.type_ == "ExternalIP");
        let external = external.filter_map(|address| address.address.parse().ok()).collect();
        let uid = node.metadata.uid.clone();
        let listed: ExternalPeers =
            annotation(names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS).parse().unwrap_or_default();
        let external_peers = listed.by_name.into_iter().filter(|_| relay).filter_map(|(name, peer)| {
            Some(External::new(name, peer.key.parse().ok()?, peer.addresses, pod_cidrs.clone()))
        });
        let external_peers = external_peers.collect();
        Self {
            trusts_lan: trusts_lan(node.labels()),
            admits_only_pods: version(&said).is_none_or(|version| version.contains("+0.4.")),
            paths: PathReport::of(&said),
            said,
            name,
            uid,
            created,
            pod_cidrs,
            external,
            relay,
            server,
            ready: condition(node, "Ready").is_some_and(|found| found.status == "True"),
            routes,
            standbys,
            reports,
            member,
            external_peers,
        }
    }
}

/// Copies the fields of a Node that the mesh reads. A Node that is being deleted has left the mesh, whatever finalizer
/// holds it, so its key and its other annotations are not among them.
fn only_ours(node: &Node) -> Node {
    let ours = |prefix: &'static str, all: &BTreeMap<String, String>| {
        let kept = all.iter().filter(|(name, _)| name.starts_with(prefix));
        Some(kept.map(|(name, text)| (name.clone(), text.clone())).collect())
    };
    let mut labels: Option<BTreeMap<String, String>> = ours(names::LABEL_RELAY, node.labels());
    let others = [names::LABEL_CONTROL_PLANE, names::LABEL_TRUSTED_LAN];
    let others = others.into_iter().filter_map(|name| node.labels().get_key_value(name));
    labels.get_or_insert_default().extend(others.map(|(name, text)| (name.clone(), text.clone())));
    let nat = condition(node, names::CONDITION_BEHIND_NAT).map(|found| NodeCondition {
        type_: found.type_.clone(),
        status: found.status.clone(),
        reason: found.reason.clone(),
        ..NodeCondition::default()
    });
    Node {
        metadata: ObjectMeta {
            name: node.metadata.name.clone(),
            creation_timestamp: node.metadata.creation_timestamp.clone(),
            annotations: ours(ANNOTATIONS, node.annotations())
                .filter(|_| node.metadata.deletion_timestamp.is_none()),
            labels,
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec {
            pod_cidrs: node.spec.as_ref().and_then(|spec| spec.pod_cidrs.clone()),
            ..NodeSpec::default()
        }),
        status: Some(NodeStatus {
            conditions: Some(nat.into_iter().collect()),
            node_info: version(node).filter(|_| trusts_lan(node.labels())).map(|version| NodeSystemInfo {
                kubelet_version: version.to_owned(),
                ..NodeSystemInfo::default()
            }),
            ..NodeStatus::default()
        }),
    }
}

fn version(node: &Node) -> Option<&str> {
    Some(node.status.as_ref()?.node_info.as_ref()?.kubelet_version.as_str()).filter(|text| !text.is_empty())
}

fn condition<'a>(node: &'a Node, type_: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|found| found.type_ == type_)
}

fn nat(node: &Node) -> NatClass {
    let found = condition(node, names::CONDITION_BEHIND_NAT);
    found.and_then(|found| found.reason.as_deref()).map(NatClass::of_reason).unwrap_or_default()
}

/// All known Nodes.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    all: BTreeMap<String, Seen>,
    /// Whether the API has listed the Nodes.
    listed: bool,
}

impl Nodes {
    /// Uses the Nodes that an earlier agent saved, until the API has listed the current ones.
    pub(crate) fn remember(&mut self, all: Vec<Seen>) {
        if !self.listed {
            self.all = all.into_iter().map(|node| (node.name.clone(), node)).collect();
        }
    }

    pub(crate) fn hear(&mut self, change: Heard) {
        match change {
            Change::Reset(all) => {
                self.all = all.into_iter().map(|node| (node.name.clone(), node)).collect();
                self.listed = true;
            }
            Change::Apply(node) => drop(self.all.insert(node.name.clone(), node)),
            Change::Delete(node) => drop(self.all.remove(&node.name)),
        }
    }

    /// Whether the API has listed the Nodes. Before that, Nodes may be missing or outdated.
    pub(crate) fn listed(&self) -> bool {
        self.listed
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Seen> {
        self.all.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Seen> {
        self.all.values()
    }

    pub(crate) fn names(&self, is_chosen: impl Fn(&Seen) -> bool) -> BTreeSet<String> {
        self.iter().filter(|node| is_chosen(node)).map(|node| node.name.clone()).collect()
    }

    /// What matters for the choice of paths. Beside a kubelet, an agent neither routes plainly nor relays over TLS.
    pub(crate) fn path_facts(&self, is_standalone: bool) -> PathFacts {
        PathFacts {
            reports: self.iter().filter_map(|node| Some((node.name.clone(), node.paths.clone()?))).collect(),
            servers: self.names(|node| is_standalone && node.server),
            trusted: self.names(|node| is_standalone && node.trusts_lan),
            pods_only: self.names(|node| node.admits_only_pods),
        }
    }

    /// The pod networks of the nodes that are in the mesh.
    pub(crate) fn mesh_networks(&self) -> Vec<IpNet> {
        self.iter()
            .filter(|node| node.member.is_some())
            .flat_map(|node| &node.pod_cidrs)
            .map(IpNet::trunc)
            .collect()
    }

    /// All members except `but`. Nodes with an API server also get the addresses in `dialled` as candidates: this agent
    /// reaches some API server there.
    pub(crate) fn members(&self, but: &str, dialled: &BTreeSet<IpAddr>) -> BTreeMap<String, Member> {
        let others = self.all.iter().filter(|(name, _)| *name != but);
        let member = |(name, node): (&String, &Seen)| {
            let mut member = node.member.clone()?;
            if node.server {
                let port = member.node.candidates.port().unwrap_or(DEFAULT_PORT);
                let dialled = dialled.iter().map(|address| Candidate {
                    kind: CandidateKind::Dialled,
                    endpoint: Endpoint::Address((*address, port).into()),
                });
                member.node.candidates =
                    Candidates::new(member.node.candidates.iter().cloned().chain(dialled));
            }
            Some((name.clone(), member))
        };
        others.filter_map(member).collect()
    }

    /// The endpoints at which other nodes reach a node, according to their reports.
    pub(crate) fn seen_at(&self, name: &str) -> BTreeSet<SocketAddr> {
        self.all.values().filter_map(|node| node.reports.of(name)?.endpoint).collect()
    }

    /// Like [`seen_at`](Self::seen_at), but only from the reports of the members with these keys.
    pub(crate) fn seen_by(&self, name: &str, keys: &BTreeSet<PeerKey>) -> BTreeSet<SocketAddr> {
        let members = self.all.values().filter_map(|node| node.member.as_ref());
        let chosen = members.filter(|member| keys.contains(&member.node.key));
        chosen.filter_map(|member| member.reports.of(name)?.endpoint).collect()
    }

    /// The pod networks of all nodes.
    pub(crate) fn pod_cidrs(&self) -> impl Iterator<Item = IpNet> {
        self.all.values().flat_map(|node| node.pod_cidrs.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(name: &str, annotations: serde_json::Value) -> Seen {
        let object = json!({
            "metadata": {"name": name, "annotations": annotations},
            "spec": {"podCIDRs": ["10.42.1.0/24"]},
            "status": {"conditions": [
                {"type": names::CONDITION_BEHIND_NAT, "status": "True", "reason": "EndpointIndependent"}]},
        });
        Seen::of(&serde_json::from_value(object).unwrap())
    }

    #[test]
    fn a_node_is_a_member_once_it_has_a_key() {
        let key = PeerKey([7; 32]);
        let said = json!({
            names::ANNOTATION_WIREGUARD_PUBLIC_KEY: key.to_string(),
            names::ANNOTATION_WIREGUARD_ENDPOINT: "203.0.113.7:51820",
            names::ANNOTATION_WIREGUARD_PEERS: "nonsense",
        });
        let mut nodes = Nodes::default();
        nodes.remember(vec![node("long-gone", said.clone())]);
        assert!(!nodes.listed() && nodes.get("long-gone").is_some());
        nodes.hear(Change::Reset(vec![node("own", said.clone()), node("a", said), node("b", json!({}))]));
        nodes.remember(vec![node("long-gone", json!({}))]);
        assert!(nodes.listed() && nodes.get("long-gone").is_none());
        let members = nodes.members("own", &BTreeSet::new());
        assert_eq!(members.keys().collect::<Vec<_>>(), ["a"]);
        assert_eq!((members["a"].node.key, members["a"].nat), (key, NatClass::Easy));
        assert_eq!(members["a"].node.candidates.iter().count(), 1);
        nodes.hear(Change::Delete(node("a", json!({}))));
        assert!(nodes.members("own", &BTreeSet::new()).is_empty());
    }

    #[test]
    fn a_node_that_is_being_deleted_is_no_member_also_after_a_restart() {
        let mut object = node("a", json!({names::ANNOTATION_WIREGUARD_PUBLIC_KEY: PeerKey([7; 32])})).said;
        assert!(Seen::of(&object).member.is_some());
        object.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        let deleted = Seen::of(&object);
        assert_eq!((Seen::of(&deleted.said).member, deleted.member), (None, None));
    }

    #[test]
    fn a_node_with_a_server_may_be_where_the_server_is_reached() {
        let key = json!({
            names::ANNOTATION_WIREGUARD_PUBLIC_KEY: PeerKey([7; 32]).to_string(),
            names::ANNOTATION_WIREGUARD_ENDPOINT: "10.0.0.4:51999",
        });
        let mut server = node("cloud", key.clone());
        server.server = true;
        let mut nodes = Nodes::default();
        nodes.hear(Change::Reset(vec![server, node("other", key)]));
        let members = nodes.members("own", &["203.0.113.7".parse().unwrap()].into());
        let found = |name: &str| -> Vec<String> {
            members[name].node.candidates.iter().map(|candidate| candidate.endpoint.to_string()).collect()
        };
        assert_eq!(found("cloud"), ["10.0.0.4:51999", "203.0.113.7:51999"]);
        assert_eq!(found("other"), ["10.0.0.4:51999"]);
    }
}
