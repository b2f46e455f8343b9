//! Laws that hold for random clusters. A failure names its seed.

use std::net::IpAddr;

use litek8s_crds::policy::{NodeRules, PolicyRef, Port, Protocol};
use litek8s_policy_compiler::model::{Connection, Model, Reason};
use litek8s_policy_compiler::random::{self, Random, Shape};
use litek8s_policy_compiler::{Cluster, node_addresses, pod_addresses};
use serde_json::json;

use crate::wire::Nodes;
use crate::world::World;

const SHAPE: Shape = Shape { nodes: 3, pods: 9, policies: 5, cluster_policies: 2 };
/// Each node has its pods in several objects.
const CROWDED: Shape = Shape { pods: 150, ..SHAPE };
const NODES: [&str; 3] = ["node-0", "node-1", "node-2"];

fn dropping(reason: &Reason) -> Option<&PolicyRef> {
    match reason {
        Reason::Denied(rule) | Reason::FailedClosed(rule, _) => Some(&rule.policy),
        Reason::Isolated(policies) => Some(&policies[0].0),
        Reason::NotAPod | Reason::Itself | Reason::OwnNode | Reason::NotIsolated | Reason::Accepted(_) => {
            None
        }
    }
}

/// Compares the model and the nodes on random connections. Returns how many were denied.
fn compare(cluster: &Cluster, nodes: &Nodes, connections: usize, seed: u64) -> usize {
    let model = Model::new(cluster);
    let addresses: Vec<IpAddr> = (cluster.pods.iter().flat_map(pod_addresses))
        .chain(cluster.nodes.iter().flat_map(node_addresses))
        .chain(random::OUTSIDE)
        .chain([random::DNS])
        .collect();
    let (mut random, mut denied) = (Random(seed), 0);
    for _ in 0..connections {
        let source = addresses[random.below(addresses.len())];
        let family: Vec<&IpAddr> =
            addresses.iter().filter(|other| other.is_ipv4() == source.is_ipv4()).collect();
        let number = random::PORTS[random.below(4)] + [0, 0, 0, 1, 27, 28][random.below(6)];
        let port = (random.below(10) > 0).then(|| Port { protocol: Protocol::ALL[random.below(3)], number });
        let connection = Connection { source, destination: *family[random.below(family.len())], port };
        let verdict = model.judge_by_policies(&connection);
        for (side, egress) in [(&verdict.egress, true), (&verdict.ingress, false)] {
            let enforced = nodes.dropped_by(&connection, egress, false);
            let audited = nodes.dropped_by(&connection, egress, true).filter(|_| enforced.is_none());
            let expected = (dropping(&side.reason), side.would_deny.as_ref().and_then(dropping));
            assert_eq!((enforced, audited), expected, "seed {seed}, egress {egress}: {connection:?}");
        }
        denied += usize::from(!verdict.allowed());
    }
    denied
}

#[test]
fn the_nodes_judge_as_the_model_does() {
    let (seeds, connections) = (40_u64, 200);
    let denied = (0..seeds).map(|seed| {
        let cluster = random::cluster(seed, if seed % 10 == 0 { &CROWDED } else { &SHAPE });
        compare(&cluster, &Nodes::of(&cluster.compile()), connections, seed)
    });
    let percent = denied.sum::<usize>() * 100 / (connections * usize::try_from(seeds).unwrap());
    assert!((15..85).contains(&percent), "{percent} % were denied, which shows little");
}

/// Changes one object of `cluster`, with `other` as the source of new values, and tells the compiler.
fn change(world: &mut World, cluster: &mut Cluster, other: &Cluster, random: &mut Random) {
    let compiler = &mut world.compiler;
    // Replaces, creates or deletes one object of a list.
    macro_rules! change {
        ($list:ident, $set:ident, $remove:ident, $vary:expr) => {{
            let mut object = other.$list[random.below(other.$list.len())].clone();
            cluster.$list.retain(|known| known.metadata.name != object.metadata.name);
            if random.below(4) == 0 {
                compiler.$remove(&object);
            } else {
                $vary(&mut object);
                compiler.$set(&object);
                cluster.$list.push(object);
            }
        }};
    }
    match random.below(12) {
        0 => change!(namespaces, set_namespace, remove_namespace, |_: &mut _| ()),
        1 => change!(nodes, set_node, remove_node, |_: &mut _| ()),
        2..=4 => change!(policies, set_policy, remove_policy, |_: &mut _| ()),
        5 => change!(cluster_policies, set_cluster_policy, remove_cluster_policy, |_: &mut _| ()),
        6 => {
            cluster.dns_service = other.dns_service.clone().filter(|_| cluster.dns_service.is_none());
            compiler.set_dns_service(cluster.dns_service.as_ref());
        }
        _ => change!(pods, set_pod, remove_pod, |pod| vary_pod(pod, other, random)),
    }
}

fn vary_pod(pod: &mut k8s_openapi::api::core::v1::Pod, other: &Cluster, random: &mut Random) {
    match random.below(9) {
        0 => pod.status = None,
        1 => pod.status.as_mut().unwrap().phase = Some("Succeeded".to_owned()),
        2 => pod.spec.as_mut().unwrap().host_network = Some(true),
        3 => pod.spec.as_mut().unwrap().node_name = Some(NODES[random.below(3)].to_owned()),
        4 | 5 => pod.status = other.pods[random.below(other.pods.len())].status.clone(),
        _ => {}
    }
}

/// A node's rules without what depends on the order of events.
fn timeless(rules: Option<NodeRules>) -> NodeRules {
    let mut rules = NodeRules { state: Default::default(), serial: 0, ..rules.expect("a complete state") };
    rules.pods.values_mut().for_each(|pod| pod.admitted = true);
    rules
}

#[test]
fn changes_lead_to_what_a_compilation_from_scratch_gives() {
    for seed in 0..4 {
        let mut random = Random(seed);
        let mut cluster = random::cluster(seed, &SHAPE);
        let mut world = World::of(&cluster);
        for step in 0..20 {
            let other = random::cluster(1000 * (seed + 1) + step, &SHAPE);
            for _ in 0..=random.below(3) {
                change(&mut world, &mut cluster, &other, &mut random);
            }
            world.settle();
            let fresh = World::of(&cluster);
            for node in NODES {
                assert_eq!(
                    timeless(world.rules(node)),
                    timeless(fresh.rules(node)),
                    "seed {seed}, step {step}"
                );
            }
            for policy in &cluster.policies {
                let meta = policy.metadata.clone();
                let source = PolicyRef { namespace: meta.namespace, name: meta.name.unwrap() };
                let status = world.compiler.status(&source).unwrap();
                assert_eq!(status.in_force, status.nodes, "seed {seed}, step {step}");
                assert_eq!(Some(status), fresh.compiler.status(&source), "seed {seed}, step {step}");
            }
            compare(&cluster, &Nodes::of(&world.compiled()), 20, seed);
        }
        world.restart(&cluster);
        assert_eq!(world.settle(), [""; 0], "seed {seed}: a restart wrote");

        cluster.policies.iter().for_each(|policy| world.compiler.remove_policy(policy));
        cluster.cluster_policies.iter().for_each(|policy| world.compiler.remove_cluster_policy(policy));
        world.settle();
        assert!(world.stored.is_empty(), "seed {seed}: {:?}", world.stored);
    }
}

#[test]
fn a_pod_rewrites_few_others_while_its_node_fills_and_empties() {
    let mut cluster = random::cluster(0, &Shape { nodes: 1, pods: 110, policies: 4, cluster_policies: 0 });
    let all = json!({"metadata": {"name": "all"}, "spec": {"tier": "Baseline", "priority": 0,
        "subject": {"namespaces": {}}, "ingress": [{"action": "Deny", "from": [{"namespaces": {}}]}]}});
    cluster.cluster_policies.push(serde_json::from_value(all).unwrap());
    let pods = std::mem::take(&mut cluster.pods);
    let (mut world, mut writes) = (World::of(&cluster), 0);
    for (step, pod) in pods.iter().chain(&pods).enumerate() {
        if step < pods.len() {
            world.compiler.set_pod(pod);
            cluster.pods.push(pod.clone());
        } else {
            world.compiler.remove_pod(&cluster.pods.remove(0));
        }
        let before = world.rules("node-0").unwrap().serial;
        writes += world.settle().iter().filter(|part| *part == "node-0: pods").count();
        let written = world.stored.values().filter(|object| object.spec.serial > before);
        assert!(written.map(|object| object.spec.pods.len()).sum::<usize>() <= 17, "step {step}");
        assert_eq!(world.rules("node-0").unwrap().pods.len(), cluster.pods.len(), "step {step}");
        if step % 20 == 10 {
            let fresh = World::of(&cluster);
            assert_eq!(timeless(world.rules("node-0")), timeless(fresh.rules("node-0")), "step {step}");
            world.restart(&cluster);
            assert_eq!(world.settle(), [""; 0], "step {step}: a restart wrote");
        }
    }
    assert!(writes < 2 * pods.len() * 9 / 8, "{writes} writes");
    assert!(world.stored.is_empty(), "{:?}", world.stored);
}

#[test]
fn a_node_sees_the_old_state_or_the_new_one_wherever_the_writes_stop() {
    for seed in 0..12 {
        let mut random = Random(seed);
        let shape = |remainder| if seed % 4 == remainder { &CROWDED } else { &SHAPE };
        let clusters = [random::cluster(seed, shape(0)), random::cluster(seed + 1000, shape(1))];
        let states = clusters.each_ref().map(|cluster| timeless(World::of(cluster).rules("node-0")));
        let mut world = World::of(&clusters[0]);
        world.restart(&clusters[1]);
        let mut writes = world.compiler.plan("node-0");
        for _ in 0..random.below(writes.len() + 1) {
            world.write("node-0", writes.swap_remove(random.below(writes.len())));
            let seen = world.rules("node-0");
            assert!(seen.is_none() || states.contains(&timeless(seen)), "seed {seed}");
        }
        // The next compiler finishes the change, or takes it back.
        let next = random.below(2);
        world.restart(&clusters[next]);
        world.settle();
        assert_eq!(timeless(world.rules("node-0")), states[next], "seed {seed}");
    }
}
