//! Single behaviours, each with the verdict or the writes that a user expects.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use litek8s_crds::policy::{
    ANNOTATION_AUDIT, ANNOTATION_FENCE, ClusterNetworkPolicy, MAX_ENTRIES, PolicyRef, Port, Protocol,
    SET_API_ENDPOINTS, SET_API_SERVICE,
};
use litek8s_policy_compiler::Cluster;
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::random::{self, Shape};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::wire::Nodes;
use crate::world::World;

const WEB: &str = "10.42.0.2";
const CLIENT: &str = "10.42.1.2";
const OTHER: &str = "10.42.2.2";

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// A pod in `x` with the label `app`, whose port `http` is 8000 plus the number of its node.
fn pod(name: &str, app: &str, node: u16, phase: &str, address: Option<&str>) -> Pod {
    let container = json!({"name": "main", "ports": [{"name": "http", "containerPort": 8000 + node}]});
    typed(json!({"metadata": {"name": name, "uid": name, "namespace": "x", "labels": {"app": app}},
        "spec": {"nodeName": format!("node-{node}"), "containers": [container]},
        "status": {"phase": phase, "podIP": address}}))
}

fn app(name: &str) -> Value {
    json!({"podSelector": {"matchLabels": {"app": name}}})
}

fn policy(name: &str, subject: &str, mut spec: Value) -> NetworkPolicy {
    spec["podSelector"] = app(subject)["podSelector"].take();
    typed(json!({"metadata": {"name": name, "namespace": "x"}, "spec": spec}))
}

fn clients_only() -> NetworkPolicy {
    policy("web", "web", json!({"ingress": [{"from": [app("client")]}]}))
}

fn source(name: &str) -> PolicyRef {
    PolicyRef { namespace: Some("x".to_owned()), name: name.to_owned() }
}

/// `web`, `client` and `other`, each on a node of its own.
fn cluster(policies: Vec<NetworkPolicy>) -> Cluster {
    let pods = [("web", WEB), ("client", CLIENT), ("other", OTHER)].into_iter().zip(0..);
    let pods = pods.map(|((name, address), node)| pod(name, name, node, "Running", Some(address))).collect();
    Cluster {
        pods,
        policies,
        ..random::cluster(0, &Shape { nodes: 3, pods: 0, policies: 0, cluster_policies: 0 })
    }
}

/// The verdict on which the model and the nodes agree.
fn allowed(cluster: &Cluster, from: &str, to: &str, protocol: Protocol, number: u16) -> bool {
    let (source, destination) = (from.parse().unwrap(), to.parse().unwrap());
    let connection = Connection { source, destination, port: Some(Port { protocol, number }) };
    let nodes = Nodes::of(&cluster.compile());
    let passes =
        [true, false].into_iter().all(|egress| nodes.dropped_by(&connection, egress, false).is_none());
    assert_eq!(passes, Model::new(cluster).judge(&connection).allowed(), "{connection:?}");
    passes
}

fn tcp(cluster: &Cluster, from: &str, to: &str, number: u16) -> bool {
    allowed(cluster, from, to, Protocol::Tcp, number)
}

#[test]
fn a_named_port_is_that_of_each_destination_and_protocol() {
    let cluster = cluster(vec![policy("out", "client", json!({"egress": [{"ports": [{"port": "http"}]}]}))]);
    assert!(tcp(&cluster, CLIENT, WEB, 8000) && tcp(&cluster, CLIENT, OTHER, 8002));
    assert!(!tcp(&cluster, CLIENT, WEB, 8002) && !tcp(&cluster, CLIENT, "203.0.113.5", 8000));
    assert!(!allowed(&cluster, CLIENT, WEB, Protocol::Udp, 8000));
    assert!(!tcp(&cluster, WEB, CLIENT, 80), "without policyTypes a policy isolates for ingress too");
}

#[test]
fn an_exception_leaves_room_for_another_rule() {
    let block = |block| json!({"ingress": [{"from": [{"ipBlock": block}]}]});
    let cluster = cluster(vec![
        policy("a", "web", block(json!({"cidr": "10.0.0.0/8", "except": ["10.0.1.0/24"]}))),
        policy("b", "web", block(json!({"cidr": "10.0.1.5/32"}))),
    ]);
    assert!(tcp(&cluster, "10.0.1.5", WEB, 80) && tcp(&cluster, "10.0.2.0", WEB, 80));
    assert!(!tcp(&cluster, "10.0.1.6", WEB, 80));
}

#[test]
fn a_peer_that_would_select_coredns_allows_the_dns_of_the_cluster() {
    let resolves = |peer: Value| {
        let rule = json!({"to": [peer], "ports": [{"port": "dns", "protocol": "UDP"}]});
        let cluster = cluster(vec![policy("out", "client", json!({"egress": [rule]}))]);
        allowed(&cluster, CLIENT, &random::DNS.to_string(), Protocol::Udp, 53)
    };
    let system = json!({"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}});
    let coredns = json!({"matchLabels": {"k8s-app": "kube-dns"}});
    assert!(resolves(json!({"namespaceSelector": system, "podSelector": coredns})));
    assert!(resolves(json!({"namespaceSelector": {}})));
    assert!(!resolves(json!({"podSelector": coredns})));
}

#[test]
fn an_address_that_is_given_anew_inherits_nothing() {
    let mut cluster = cluster(vec![clients_only()]);
    assert!(tcp(&cluster, CLIENT, WEB, 80));
    cluster.pods[1].status.as_mut().unwrap().phase = Some("Succeeded".to_owned());
    assert!(!tcp(&cluster, CLIENT, WEB, 80));

    // The status of the old pod can lag behind that of the new one.
    cluster.pods[1] = pod("client", "client", 1, "Running", Some(CLIENT));
    cluster.pods.push(pod("a-later-one", "other", 1, "Running", Some(CLIENT)));
    cluster.pods[3].metadata.creation_timestamp = typed(json!("2030-01-01T00:00:00Z"));
    assert!(!tcp(&cluster, CLIENT, WEB, 80));
}

#[test]
fn an_address_that_a_thousand_pods_show_passes_from_one_to_the_next() {
    // Their times are equal, so the greatest UID has the address. Every second pod is a client, and is on node 1.
    let claimant = |number: u16| {
        let (app, node) = if number.is_multiple_of(2) { ("client", 1) } else { ("other", 2) };
        pod(&format!("p{number:04}"), app, node, "Running", Some(CLIENT))
    };
    let mut world = World::of(&cluster(vec![clients_only()]));
    let is_allowed = |world: &mut World| {
        world.settle();
        let (source, destination) = (CLIENT.parse().unwrap(), WEB.parse().unwrap());
        let port = Some(Port { protocol: Protocol::Tcp, number: 80 });
        Nodes::of(&world.compiled())
            .dropped_by(&Connection { source, destination, port }, false, false)
            .is_none()
    };
    (0..1000).for_each(|number| world.compiler.set_pod(&claimant(number)));
    assert!(!is_allowed(&mut world));
    world.compiler.remove_pod(&claimant(999));
    assert!(is_allowed(&mut world));

    let mut terminating = claimant(998);
    terminating.metadata.deletion_timestamp = typed(json!("2030-01-01T00:00:00Z"));
    world.compiler.set_pod(&terminating);
    assert!(!is_allowed(&mut world));
    (0..997).for_each(|number| world.compiler.remove_pod(&claimant(number)));
    assert!(!is_allowed(&mut world));
    world.compiler.remove_pod(&claimant(997));
    assert!(is_allowed(&mut world));
}

#[test]
fn tiers_are_asked_in_order_and_an_unknown_peer_fails_closed() {
    let with = |tier: &str, action: &str, peer: Value| {
        let rules = json!([{"action": action, "from": [peer]}]);
        let spec = json!({"tier": tier, "priority": 1, "subject": {"namespaces": {}}, "ingress": rules});
        let policy: ClusterNetworkPolicy = typed(json!({"metadata": {"name": "all"}, "spec": spec}));
        let cluster = Cluster { cluster_policies: vec![policy], ..cluster(vec![clients_only()]) };
        [(CLIENT, WEB), (OTHER, WEB), (CLIENT, OTHER)].map(|(from, to)| tcp(&cluster, from, to, 80))
    };
    let (all, unknown) = (json!({"namespaces": {}}), json!({"serviceAccounts": {}}));
    assert_eq!(with("Admin", "Accept", all.clone()), [true, true, true]);
    assert_eq!(with("Admin", "Deny", all.clone()), [false, false, false]);
    assert_eq!(with("Admin", "Pass", all.clone()), [true, false, true]);
    assert_eq!(with("Baseline", "Deny", all), [true, false, false]);
    assert_eq!(with("Admin", "Accept", unknown.clone()), [true, false, true]);
    assert_eq!(with("Admin", "Pass", unknown), [false, false, false]);
}

#[test]
fn an_audited_policy_changes_no_verdict() {
    let mut audited = clients_only();
    audited.metadata.annotations = Some([(ANNOTATION_AUDIT.to_owned(), "true".to_owned())].into());
    let mut cluster = cluster(vec![audited]);
    assert!(tcp(&cluster, OTHER, WEB, 80));
    cluster.policies.push(policy("closed", "web", json!({})));
    assert!(!tcp(&cluster, CLIENT, WEB, 80));
}

#[test]
fn a_policy_that_is_not_understood_isolates_its_pods_and_harms_no_other() {
    let rule = |rule: Value| json!({"ingress": [{}, rule]});
    let ports = |count: usize| (1..=count).map(|port| json!({"port": port})).collect::<Vec<_>>();
    let operator = json!({"podSelector": {"matchExpressions": [{"key": "a", "operator": "in"}]}});
    for (spec, reason, message) in [
        (json!({"policyTypes": ["egress"], "ingress": [{}]}), "Invalid", "spec.policyTypes[0]: \"egress\""),
        (rule(json!({"from": [{}]})), "Invalid", "spec.ingress[1].from[0]: needs either"),
        (rule(json!({"from": [operator]})), "Invalid", "from[0].podSelector.matchExpressions[0]"),
        (rule(json!({"from": [{"ipBlock": {"cidr": "10.0.0.0"}}]})), "Invalid", "ipBlock.cidr"),
        (rule(json!({"ports": [{"protocol": "ICMP"}]})), "Invalid", "ports[0].protocol"),
        (rule(json!({"ports": [{"port": 65_616}]})), "Invalid", "from 1 to 65535"),
        (rule(json!({"ports": [{"port": "http", "endPort": 90}]})), "Invalid", "endPort"),
        (rule(json!({"ports": ports(MAX_ENTRIES)})), "TooLarge", "exceed the limit of 10000"),
        (
            rule(json!({"from": vec![app("a"); 400], "ports": ports(400)})),
            "TooLarge",
            "exceed the limit of 100000",
        ),
    ] {
        let mut cluster = cluster(vec![policy("bad", "web", spec)]);
        let problems = cluster.compiler().status(&source("bad")).unwrap().problems;
        assert!(problems[0].reason == reason && problems[0].message.contains(message), "{problems:?}");
        assert!(!tcp(&cluster, CLIENT, WEB, 80) && tcp(&cluster, CLIENT, OTHER, 80), "{message}");
        cluster.policies.push(clients_only());
        assert!(tcp(&cluster, CLIENT, WEB, 80) && !tcp(&cluster, OTHER, WEB, 80), "{message}");
    }
}

#[test]
fn the_largest_policies_fit_into_objects() {
    let block = |n: usize| json!({"ipBlock": {"cidr": format!("ffff:ffff:ffff:ffff:ffff:ffff:{:x}:fff0/127", 0x1000 + n)}});
    let spec = json!({"ingress": [{"from": (1..MAX_ENTRIES).map(block).collect::<Vec<_>>()}]});
    let world = World::of(&cluster(vec![policy("a", "web", spec.clone()), policy("b", "web", spec)]));
    assert_eq!(world.compiler.status(&source("a")).unwrap().problems, []);
    assert_eq!(world.rules("node-0").unwrap().policies.len(), 2);
}

#[test]
fn a_change_among_a_thousand_policies_rewrites_only_a_few() {
    let numbered = |number: u16, port: u16| {
        policy(&format!("p{number}"), "web", json!({"ingress": [{"ports": [{"port": port}]}]}))
    };
    let mut world = World::of(&cluster((1..=1000).map(|number| numbered(number, number)).collect()));
    for number in [7, 1001] {
        let before = world.compiled().remove("node-0").unwrap();
        world.compiler.set_policy(&numbered(number, 8080));
        world.settle();
        let after = world.compiled().remove("node-0").unwrap();
        let written = after.iter().filter(|part| before.iter().all(|old| old.digest != part.digest));
        assert!((1..=17).contains(&written.map(|part| part.policies.len()).sum::<usize>()));
    }
    assert_eq!(world.rules("node-0").unwrap().policies.len(), 1001);
}

#[test]
fn a_pod_is_written_only_to_the_nodes_that_it_concerns() {
    assert!(World::of(&cluster(Vec::new())).stored.is_empty());
    let mut world = World::of(&cluster(vec![clients_only()]));
    world.compiler.set_pod(&pod("unrelated", "other", 1, "Running", Some("10.42.1.3")));
    assert_eq!(world.settle(), [""; 0]);
    world.compiler.set_pod(&pod("second", "client", 1, "Running", Some("10.42.1.4")));
    assert_eq!(world.settle(), ["node-0: peers on node-1", "node-1: pods"]);
    assert!(world.rules("node-2").unwrap().sets.is_empty());
}

#[test]
fn a_pod_is_admitted_when_the_nodes_of_its_peers_have_its_address() {
    let mut cluster = cluster(vec![clients_only()]);
    let mut world = World::of(&cluster);
    let is_admitted = |world: &mut World| {
        world.settle();
        world.rules("node-1").unwrap().pods["job"].admitted
    };
    world.compiler.set_pod(&pod("job", "client", 1, "Pending", None));
    assert!(!is_admitted(&mut world));
    world.silent.push("node-0");
    cluster.pods.push(pod("job", "client", 1, "Pending", Some("10.42.1.3")));
    world.compiler.set_pod(&cluster.pods[3]);
    assert!(!is_admitted(&mut world));
    world.acknowledge("node-0");
    assert!(is_admitted(&mut world));
    world.restart(&cluster);
    assert_eq!(world.settle(), [""; 0]);

    world.compiler.set_pod(&pod("server", "web", 1, "Pending", None));
    world.settle();
    assert!(world.rules("node-1").unwrap().pods["server"].admitted, "it is no other node's peer");
}

#[test]
fn a_pod_waits_at_its_fence_for_the_policy_from_before_it() {
    let mut world = World::of(&cluster(Vec::new()));
    let fenced = |name: &str, fence: &str| {
        let mut pod = pod(name, name, 0, "Pending", None);
        pod.metadata.annotations = Some([(ANNOTATION_FENCE.to_owned(), fence.to_owned())].into());
        pod
    };
    world.compiler.set_pod(&fenced("new", "7,0"));
    world.compiler.set_pod(&fenced("stuck", "8,0"));
    assert_eq!(world.settle(), [""; 0]);
    let mut policy = policy("closed", "new", json!({}));
    policy.metadata.resource_version = Some("7".to_owned());
    world.compiler.set_policy(&policy);
    world.settle();
    assert_eq!(world.rules("node-0").unwrap().policies_of("new").count(), 1);
    assert_eq!(world.compiler.held(), ["stuck"]);
    world.compiler.release("stuck");
    world.settle();
    assert!(
        world.rules("node-0").unwrap().pods["stuck"].admitted,
        "a pod that nothing selects is listed too"
    );
}

#[test]
fn a_policy_is_in_force_only_where_its_last_change_was_acknowledged() {
    let mut world = World::of(&cluster(vec![clients_only()]));
    let in_force = |world: &mut World| {
        world.settle();
        assert!(world.compiler.take_status_changes().contains(&source("web")));
        world.compiler.status(&source("web")).map(|status| (status.in_force, status.nodes, status.pods))
    };
    assert_eq!(in_force(&mut world), Some((1, 1, 1)));
    world.silent.push("node-0");
    for policy in [policy("web", "web", json!({})), clients_only()] {
        world.compiler.set_policy(&policy);
        assert_eq!(in_force(&mut world), Some((0, 1, 1)));
    }
    world.acknowledge("node-0");
    assert_eq!(in_force(&mut world), Some((1, 1, 1)));
}

#[test]
fn an_object_that_somebody_changed_or_deleted_is_restored() {
    let mut world = World::of(&cluster(vec![clients_only()]));
    let mut object = world.stored.values().find(|object| !object.spec.policies.is_empty()).unwrap().clone();
    object.spec.policies.clear();
    world.store(object.clone());
    assert_eq!(world.settle(), ["node-0: policies"]);
    world.compiler.remove_stored(&world.stored.remove(&object.metadata.name.unwrap()).unwrap());
    assert_eq!(world.settle(), ["node-0: policies"]);
}

#[test]
fn only_a_litek8s_node_with_egress_rules_follows_the_endpoints_of_the_api() {
    let closed = |name| policy(name, name, json!({"policyTypes": ["Egress"]}));
    let mut cluster = cluster(vec![clients_only(), closed("client"), closed("other")]);
    for node in &mut cluster.nodes[..2] {
        node.status.get_or_insert_default().node_info =
            Some(typed(json!({"kubeletVersion": "v1.37.0+0.3.0-litek8s"})));
    }
    let mut world = World::of(&cluster);
    let service = typed(json!({"spec": {"clusterIP": "10.43.0.1", "ports": [{"port": 443}]}}));
    world.compiler.set_api_service(Some(&service));
    for server in ["192.0.2.1", "192.0.2.2"] {
        let endpoints =
            json!([{"addresses": [server]}, {"addresses": ["192.0.2.9"], "conditions": {"ready": false}}]);
        let slice = typed(json!({"addressType": "IPv4", "ports": [{"port": 6443}], "endpoints": endpoints}));
        world.compiler.set_api_endpoints(Some(&slice));
        assert_eq!(world.settle(), ["node-1: policies"]);
        let sets = world.rules("node-1").unwrap().sets;
        let only = |address: &str, number| {
            [(address.parse().unwrap(), Some(Port { protocol: Protocol::Tcp, number }))].into()
        };
        assert_eq!(sets[&SET_API_SERVICE].addresses, only("10.43.0.1", 443));
        assert_eq!(sets[&SET_API_ENDPOINTS].addresses, only(server, 6443));
    }
}
