//! The mesh controller's decision for a thousand nodes: how long it takes, how large the Nodes' annotations are, and
//! how much agents have to read when a relay fails. No node runs; the decision function is called directly.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Instant;

use anyhow::ensure;
use litek8s_controllers::mesh::{Decision, NodeFact, PathReports, decide};
use litek8s_crds::{PathState, PeerReport, PeerReports, Routes};

use crate::latency::Latencies;
use crate::report::Report;

const NODES: usize = 1000;
/// The number of relays, which have public addresses.
const RELAYS: usize = 20;
/// The number of nodes behind routers with endpoint-dependent mapping (RFC 4787). No two of them can connect directly.
const HARD: usize = 300;
/// How often the decision is repeated.
const RUNS: usize = 50;
const KIB: f64 = 1024.0;

/// Runs the measurement.
///
/// # Errors
/// If the decision is not the expected one for this mesh.
pub(crate) fn mesh_scale(report: &mut Report) -> anyhow::Result<()> {
    let mut nodes: Vec<NodeFact> = (0..NODES).map(|place| node(place, NODES)).collect();
    let decision = decide(&nodes, &PathReports::new());
    ensure!(decision.pairs.relayed == HARD * (HARD - 1) / 2, "{:?}", decision.pairs);
    write(&mut nodes, &decision);
    let mut took = Latencies::default();
    for _ in 0..RUNS {
        let begin = Instant::now();
        black_box(decide(black_box(&nodes), &PathReports::new()));
        took.record(begin.elapsed());
    }
    let said = |each: &dyn Fn(&NodeFact) -> usize| nodes.iter().map(each).collect::<Vec<usize>>();
    let texts = [
        ("what a node says of its peers", said(&|node| node.reports.to_string().len())),
        ("what it is told of its routes", said(&|node| node.routes.to_string().len())),
    ];
    report.add("every pair is routed", took.percentile(50), "ms", Some(took.percentile(100)));
    for (what, sizes) in &texts {
        let most = sizes.iter().max().copied().unwrap_or_default();
        report.add(format!("{what}: the most"), size(most), "KiB", None);
    }

    // All other nodes report the failure at the same time: their paths to the relay, and those through it, are broken.
    let gone = &nodes[0].name.clone();
    for node in &mut nodes[1..] {
        let mut said: BTreeMap<String, PeerReport> =
            node.reports.iter().map(|(peer, report)| (peer.to_owned(), report.clone())).collect();
        said.insert(gone.clone(), broken());
        node.reports = PeerReports::new(said);
    }
    let after = decide(&nodes, &PathReports::new());
    // A watch sends the whole Node for each write: one by its agent, and one by the controller.
    let (mut writes, mut bytes) = (0.0, 0);
    for node in &nodes {
        let length =
            |of: &BTreeMap<String, Routes>| of.get(&node.name).map_or(0, |routes| routes.to_string().len());
        let rerouted = after.routes.get(&node.name) != Some(&node.routes);
        for (written, decision) in [(node.name != *gone, &decision), (rerouted, &after)] {
            if written {
                writes += 1.0;
                bytes +=
                    node.reports.to_string().len() + length(&decision.routes) + length(&decision.standbys);
            }
        }
    }
    report.add("a relay ends: writes to Nodes", writes, "writes", None);
    report.add("a relay ends: annotations that change", size(bytes), "KiB", None);
    Ok(())
}

fn size(bytes: usize) -> f64 {
    bytes as f64 / KIB
}

fn broken() -> PeerReport {
    PeerReport { state: PathState::Unreachable, ..PeerReport::default() }
}

/// A node with its reports; the last [`HARD`] nodes are behind hard NATs.
fn node(place: usize, of: usize) -> NodeFact {
    let name = |place: usize| format!("node-{place:04}");
    let hard = |place: usize| place >= of - HARD;
    let peers = (0..of).filter(|peer| *peer != place).map(|peer| {
        let direct = PeerReport { state: PathState::Direct, ..PeerReport::default() };
        (name(peer), if hard(place) && hard(peer) { broken() } else { direct })
    });
    NodeFact {
        name: name(place),
        key: Some(name(place)),
        relay: place < RELAYS,
        reports: PeerReports::new(peers.collect()),
        ..NodeFact::default()
    }
}

/// Writes the routes into the facts, where the next decision finds them.
fn write(nodes: &mut [NodeFact], decision: &Decision) {
    for node in nodes {
        node.routes = decision.routes.get(&node.name).cloned().unwrap_or_default();
    }
}
