//! Random clusters: the model's verdict on each connection is the kernel's. `POLICY_SEED=N` begins with another seed.
//!
//! One node goes from cluster to cluster, so all tables but the first come about by changes.

use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::policy::{NodeRules, Port, Protocol};
use litek8s_policy_compiler::Cluster;
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::random::{self, DNS, OUTSIDE, PORTS, Random, Shape};

use super::network::{NODE, Network};
use super::probe::Prober;
use crate::Attachment;
use crate::fixtures::{PODS, attachment, ip};
use crate::view::{Flow, View};

const SEEDS: u64 = 16;
const FLOWS: usize = 400;

#[test]
fn the_kernel_agrees_with_the_model() {
    let first: u64 = std::env::var("POLICY_SEED").map_or(0, |seed| seed.parse().unwrap());
    let (mut network, mut prober) = (Network::new(false), Prober::default());
    let mut tally = Tally::default();
    for seed in first..first + SEEDS {
        let random = &mut Random(seed);
        let shape =
            Shape { policies: 2 + random.below(14), cluster_policies: random.below(5), ..Shape::default() };
        let mut cluster = random::cluster(seed, &shape);
        compare(&mut network, &mut prober, &cluster, random, &mut tally, &format!("seed {seed}"));

        cluster.policies.remove(random.below(shape.policies));
        let (one, other) = (random.below(shape.pods), random.below(shape.pods));
        cluster.pods[one].metadata.labels = cluster.pods[other].metadata.labels.clone();
        cluster.pods.pop();
        compare(&mut network, &mut prober, &cluster, random, &mut tally, &format!("seed {seed}, changed"));
    }
    let Tally { allowed, denied, audited } = tally;
    assert!(allowed > 1000 && denied > 1000 && audited > 50, "the clusters show too little: {tally:?}");
}

#[derive(Debug, Default, Clone, Copy)]
struct Tally {
    allowed: u64,
    denied: u64,
    audited: u64,
}

fn compare(
    network: &mut Network,
    prober: &mut Prober,
    cluster: &Cluster,
    random: &mut Random,
    tally: &mut Tally,
    context: &str,
) {
    let model = Model::new(cluster);
    let attachments = PODS.map(|pod| {
        let pod = attachment(pod);
        Attachment { uid: model.pod_at(pod.addresses[0]).unwrap().metadata.uid.clone(), ..pod }
    });
    let parts = cluster.compile().remove("node-0").unwrap_or_default();
    let view = Arc::new(View::new(Arc::new(NodeRules::assemble(&parts).unwrap()), &attachments));
    network.load(&view);

    let local: Vec<IpAddr> = attachments.iter().flat_map(|pod| pod.addresses.clone()).collect();
    let (mut flows, mut audited) = (Vec::new(), 0);
    for flow in random_flows(&local, random) {
        let verdict =
            model.judge(&Connection { source: flow.client, destination: flow.server, port: flow.port });
        // The side of a remote pod is its own node's business.
        let sides = [(flow.client, &verdict.egress), (flow.server, &verdict.ingress)];
        let sides = sides.into_iter().filter(|(end, _)| local.contains(end)).map(|(_, side)| side);
        let passes = sides.clone().all(|side| side.allowed);
        assert!(
            flow.client == ip(NODE[0]) || view.allows(flow) == passes,
            "{context}: {flow:?}: {verdict:?}"
        );
        audited += sides.filter(|side| passes && side.would_deny.is_some()).count() as u64;
        *if passes { &mut tally.allowed } else { &mut tally.denied } += 1;
        flows.push((flow, passes));
    }
    let before = audit_count(network);
    prober.expect(network, &flows, context);
    assert_eq!(audit_count(network) - before, audited, "{context}: packets that audit mode has counted");
    tally.audited += audited;
}

fn audit_count(network: &mut Network) -> u64 {
    let counters = network.dataplane.counters().unwrap();
    counters
        .iter()
        .filter(|(chain, _)| chain.starts_with("audit-"))
        .map(|(_, counters)| counters.packets)
        .sum()
}

/// Connections with a pod of the node at one end at least, to ports at and beside the edges of the policies' ranges.
fn random_flows(local: &[IpAddr], random: &mut Random) -> Vec<Flow> {
    let remote = PODS.into_iter().flat_map(|pod| [format!("10.42.1.{pod}"), format!("fd42:0:0:1::{pod}")]);
    let mut peers: Vec<IpAddr> = remote.map(|address| ip(&address)).collect();
    peers.extend(local.iter().chain(&OUTSIDE).chain(&[DNS, ip(NODE[0]), ip("192.168.0.2")]));
    let ports: Vec<u16> =
        PORTS.into_iter().flat_map(|port| [port, port, port, port + 1, port + 27, port + 28]).collect();
    let flows = (0..10 * FLOWS).filter_map(|_| {
        let (pod, peer) = (local[random.below(local.len())], peers[random.below(peers.len())]);
        let (client, server) = if random.below(2) == 0 { (pod, peer) } else { (peer, pod) };
        let protocol =
            [Some(Protocol::Tcp), Some(Protocol::Udp), Some(Protocol::Sctp), Some(Protocol::Tcp), None]
                [random.below(5)];
        let port = protocol.map(|protocol| Port { protocol, number: ports[random.below(ports.len())] });
        (pod != peer && pod.is_ipv4() == peer.is_ipv4()).then_some(Flow { client, server, port })
    });
    flows.take(FLOWS).collect()
}
