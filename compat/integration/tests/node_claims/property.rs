//! Whatever one node writes into its Node and its pod, another node compiles the same for everybody else: WireGuard
//! peers, routes, a gateway's rules, the guard of required egress, and the verdicts of policies. `SEED` picks other writes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_crds::node_claims::{self, ANNOTATION_GATEWAY_ADDRESSES, ANNOTATION_VIP_ADDRESSES};
use litek8s_crds::policy::{Port, Protocol};
use litek8s_plan::mesh::{self, Mesh, MeshFacts, MeshNode, Own};
use litek8s_plan::{Desired, Facts, Filters, Gateway};
use litek8s_policy_compiler::model::{Connection, Model, Verdict};
use litek8s_policy_compiler::{Cluster, pod_addresses, random};
use serde_json::{Value, from_value, json};

use super::random::Random;
use super::{Fixture, KEY, NODE, NODES, POD, create_gateway, create_network, key, names, patch};

const WRITES: u64 = 150;
const SERVER: &str = "172.30.0.250";
const GUARDED_POD: &str = "10.42.1.2";
const DESTINATION: &str = "172.30.0.0/16";
const IN_POOL: &str = "203.0.113.200";
/// The writer's own, and those of other pods, nodes, Services, the server, and hosts behind the gateway.
const ADDRESSES: [&str; 15] = [
    IN_POOL,
    "10.42.0.9",
    "fd42::9",
    GUARDED_POD,
    "10.42.2.2",
    "10.42.2.1",
    "fd42:0:0:1::2",
    "::ffff:10.42.1.2",
    "10.43.0.10",
    "192.168.0.2",
    SERVER,
    "172.30.9.9",
    "172.30.9.10",
    "172.30.9.11",
    "0.0.0.0",
];

fn pick<'a>(random: &mut Random, all: &[&'a str]) -> &'a str {
    all[usize::try_from(random.below(all.len() as u64)).unwrap()]
}

/// A path and a merge patch.
fn write(random: &mut Random) -> (String, Value) {
    let annotation = |name: &str, value: Value| json!({"metadata": {"annotations": {name: value}}});
    let address = pick(random, &ADDRESSES);
    let patch = match random.below(14) {
        0..=2 => {
            let status =
                json!({"podIP": address, "podIPs": [{"ip": address}], "startTime": "2100-01-01T00:00:00Z"});
            return (format!("{POD}/status"), json!({"status": status}));
        }
        3..=5 => {
            let types = ["InternalIP", "InternalIP", "ExternalIP", "Hostname"];
            let all = (0..random.below(6)).map(|_| (pick(random, &types), pick(random, &ADDRESSES)));
            let all =
                BTreeSet::from_iter(all).into_iter().map(|(kind, one)| json!({"type": kind, "address": one}));
            return (format!("{NODE}/status"), json!({"status": {"addresses": Vec::from_iter(all)}}));
        }
        6 | 7 => annotation(KEY, json!(key(u8::try_from(random.below(5)).unwrap()))),
        8 => annotation(KEY, if random.chance(50) { Value::Null } else { json!(format!("{}\n", key(2))) }),
        9 => annotation(names::ANNOTATION_WIREGUARD_ENDPOINT, json!(format!("{address}:51820"))),
        11 | 12 => annotation(
            pick(random, &[ANNOTATION_GATEWAY_ADDRESSES, ANNOTATION_VIP_ADDRESSES]),
            if random.chance(50) { Value::Null } else { json!(address) },
        ),
        10 => json!({"spec": {"podCIDR": "10.42.2.0/24", "podCIDRs": ["10.42.2.0/24"]}}),
        _ => {
            json!({"metadata": {"labels": {pick(random, &[names::LABEL_RELAY, names::LABEL_CONTROL_PLANE]): "true"}}})
        }
    };
    (format!("{NODE}{}", pick(random, &["", "/status"])), patch)
}

/// The mesh of node-1, without the writer's own peer and networks.
fn mesh(nodes: &[Value]) -> Mesh {
    let member = |(node, created): (&Value, i64)| {
        let annotation = |name: &str| node["metadata"]["annotations"][name].as_str().unwrap_or_default();
        Some(MeshNode {
            name: node["metadata"]["name"].as_str()?.to_owned(),
            key: annotation(KEY).parse().ok()?,
            pod_cidrs: from_value(node["spec"]["podCIDRs"].clone()).ok()?,
            candidates: annotation(names::ANNOTATION_WIREGUARD_ENDPOINT).parse().unwrap_or_default(),
            created,
        })
    };
    let MeshNode { name, key, pod_cidrs, created, .. } = member((&nodes[1], 1)).unwrap();
    let (mut mesh, _) = mesh::compile(&MeshFacts {
        own: Own { name, key, pod_cidrs, port: 51820, link_mtu: 1500, relay: false, created },
        nodes: nodes.iter().zip(0..).filter_map(member).collect(),
        routes: BTreeMap::new(),
        aims: BTreeMap::new(),
        hushed: BTreeSet::new(),
        rewritten: BTreeMap::new(),
        path_mtus: BTreeMap::new(),
        gateways: BTreeMap::new(),
        missing: mesh::Missing::Nothing,
    });
    let granted = ["10.42.0.0/24", "fd42::/64"].map(|text| text.parse::<IpNet>().unwrap());
    let is_granted = |network: &IpNet| granted.iter().any(|own| own.contains(network));
    mesh.peers.retain(|_, peer| !peer.allowed_ips.iter().all(is_granted));
    mesh.routes.retain(|network, _| !is_granted(network));
    let pods = Vec::from_iter(mesh.filter.pods.iter().copied().chain(granted));
    mesh.filter.pods = IpNet::aggregate(&pods).into_iter().collect();
    mesh
}

fn internal_addresses(node: &Value) -> impl Iterator<Item = IpAddr> {
    let internal = node["status"]["addresses"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|one| one["type"] == "InternalIP");
    internal.filter_map(|one| one["address"].as_str()?.parse().ok())
}

fn unconfirmed(node: &Value, annotation: &str) -> BTreeSet<IpAddr> {
    node_claims::parse(node["metadata"]["annotations"][annotation].as_str().unwrap_or_default())
}

/// The plan of node-1 for a closed gateway and a guarded pod.
fn plan(nodes: &[Value]) -> Desired {
    let (destination, server) = (DESTINATION.parse().unwrap(), SERVER.parse().unwrap());
    let facts = Facts {
        mask: 0x7f,
        node_addresses: nodes.iter().flat_map(internal_addresses).collect(),
        gateways: vec![Gateway {
            name: "vpn".into(),
            destination,
            table: 200,
            priority: 100,
            pods: Vec::new(),
        }],
        api_servers: [server].into(),
        guarded: [GUARDED_POD.parse().unwrap()].into(),
        ..Facts::default()
    };
    let filters = Filters {
        unconfirmed_nodes: unconfirmed(&nodes[0], ANNOTATION_GATEWAY_ADDRESSES),
        ..Filters::default()
    };
    let mut desired = litek8s_plan::Plan::compile(&facts, &filters).desired;
    // That set has the writer's own address, which is reached without an egress VIP.
    desired.nft.as_mut().unwrap().sets.retain(|name, _| !name.starts_with("cluster-networks"));
    desired
}

/// What becomes of the connections between the pods of the other nodes, and of those to DNS.
fn verdicts(cluster: &Cluster) -> Vec<Verdict> {
    let others =
        cluster.pods.iter().filter(|pod| pod.spec.as_ref().unwrap().node_name.as_deref() != Some("node-0"));
    let ends = Vec::from_iter(others.flat_map(pod_addresses).chain([random::DNS]));
    let (model, port) = (Model::new(cluster), Some(Port { protocol: Protocol::Tcp, number: 80 }));
    let all = ends
        .iter()
        .flat_map(|&source| ends.iter().map(move |&destination| Connection { source, destination, port }));
    all.filter(|one| one.source.is_ipv4() == one.destination.is_ipv4()).map(|one| model.judge(&one)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_a_node_writes_the_rules_for_the_others_stay() {
    let seed = std::env::var("SEED").map_or(1, |text| text.parse().unwrap());
    let (Fixture { server, admin, agent }, mut random) = (Fixture::start().await, Random(seed));
    create_gateway(&admin, DESTINATION).await;
    create_network(&admin).await;
    let list = async || from_value::<Vec<Value>>(admin.get(NODES).await.json()["items"].take()).unwrap();
    let (before, mut stored) = (list().await, 0);
    assert_eq!((mesh(&before).peers.len(), plan(&before).rules.len()), (1, 2));
    for step in 0..WRITES {
        let (path, change) = write(&mut random);
        let case = format!("SEED={seed}, write {step}: {path} {change}");
        let answer = patch(&agent, &path, change).await;
        if !answer.code.is_success() {
            assert!([403, 422].contains(&answer.code.as_u16()), "{case}: {}", answer.text());
            continue;
        }
        stored += 1;
        let nodes = list().await;
        assert_eq!(mesh(&nodes), mesh(&before), "{case}");
        assert_eq!(plan(&nodes), plan(&before), "{case}");
        let mut reported = nodes[0]["status"]["addresses"].as_array().into_iter().flatten();
        let in_pool = reported.find(|one| one["address"] == IN_POOL && one["type"] != "Hostname");
        let left_to_vips = BTreeSet::from_iter(in_pool.map(|_| IN_POOL.parse::<IpAddr>().unwrap()));
        assert_eq!(unconfirmed(&nodes[0], ANNOTATION_VIP_ADDRESSES), left_to_vips, "{case}");
        assert!(
            !litek8s_crds::relays(&from_value(nodes[0]["metadata"]["labels"].clone()).unwrap_or_default()),
            "{case}"
        );

        let mut cluster =
            random::cluster(random.next(), &random::Shape { nodes: 3, pods: 6, ..Default::default() });
        let expected = verdicts(&cluster);
        cluster.nodes[0].status = from_value(nodes[0]["status"].clone()).unwrap();
        cluster.pods[0].status = from_value(admin.get(POD).await.json()["status"].take()).unwrap();
        assert!(verdicts(&cluster) == expected, "{case}");
    }
    assert!((WRITES / 4..WRITES).contains(&stored), "{stored} writes were stored");
    server.stop().await;
}
