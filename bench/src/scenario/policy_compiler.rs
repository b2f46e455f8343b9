//! The NetworkPolicy compiler is called directly, with 10,000 pods on 100 nodes and 1,000 policies of ten pods each. No
//! server runs.
//!
//! Each policy accepts two other applications and a monitor on a named port, and may reach two applications and DNS.
//! The compiler's writes for a pod's change are stored and acknowledged outside the measured time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::ensure;
use litek8s_crds::policy::{NodePolicy, NodePolicyStatus};
use litek8s_policy_compiler::random::{self, Random, Shape};
use litek8s_policy_compiler::{Cluster, Compiler, Write};
use serde_json::{Value, from_value, json};

use crate::latency::Latencies;
use crate::report::Report;

const NODES: usize = 100;
const PODS: usize = 10_000;
/// Each application has ten pods and one policy.
const APPS: usize = 1_000;
const APPS_PER_NAMESPACE: usize = 20;
/// The application that every policy accepts, as with a monitoring system.
const MONITOR: usize = 0;
/// How many changes of each kind are measured.
const RUNS: usize = 100;

/// Runs the measurement.
///
/// # Errors
/// If a change is written to a node that it does not concern, or to more than one object of a node.
pub(crate) fn policy_compiler(report: &mut Report) -> anyhow::Result<()> {
    let mut random = Random(1);
    let nodes: Vec<usize> = (0..PODS).map(|_| random.below(NODES)).collect();
    let namespace = |number| json!({"metadata": {"name": format!("team-{number}")}});
    let cluster = Cluster {
        namespaces: from_value((0..APPS / APPS_PER_NAMESPACE).map(namespace).collect())?,
        pods: from_value((0..PODS).map(|number| pod(number, nodes[number], 0)).collect())?,
        policies: from_value((0..APPS).map(policy).collect())?,
        ..random::cluster(0, &Shape { nodes: NODES, pods: 0, policies: 0, cluster_policies: 0 })
    };

    let begin = Instant::now();
    let mut api = Api { compiler: cluster.compiler(), stored: BTreeMap::new(), revision: 0 };
    let (first, _) = api.change(|_| ());
    report.add("everything compiled and stored", begin.elapsed().as_secs_f64(), "s", None);
    report.add("of that, planning the writes", first.as_secs_f64(), "s", None);
    let largest = api.stored.values().map(|object| json!(object).to_string().len()).max().unwrap_or(0);
    report.add("objects", api.stored.len() as f64, "", None);
    report.add("largest object", largest as f64 / 1024.0, "KiB", None);

    for (what, is_monitor) in [("a pod gets a new address", false), ("so does a peer of every node", true)] {
        let (mut took, mut written, mut own_bytes) = (Latencies::default(), 0, 0);
        for run in 1..=RUNS {
            let app = if is_monitor { MONITOR } else { 1 + random.below(APPS - 1) };
            let number = app + APPS * random.below(PODS / APPS);
            let changed = from_value(pod(number, nodes[number], run))?;
            let (time, puts) = api.change(|compiler| compiler.set_pod(&changed));
            let concerned: BTreeSet<String> = (0..PODS)
                .filter(|&other| is_monitor || other == number || talks(other % APPS).contains(&app))
                .map(|other| format!("node-{}", nodes[other]))
                .collect();
            let targets: Vec<&String> = puts.iter().map(|(node, _)| node).collect();
            ensure!(
                targets.iter().copied().eq(&concerned),
                "written to {targets:?}, and it concerns {concerned:?}"
            );
            took.record(time);
            written += puts.len();
            let own = format!("node-{}", nodes[number]);
            own_bytes += puts.iter().find(|(node, _)| *node == own).map_or(0, |(_, bytes)| *bytes);
        }
        report.add(what, took.percentile(50), "ms", Some(took.percentile(99)));
        report.add("… nodes written to", written as f64 / RUNS as f64, "", None);
        let own = own_bytes as f64 / RUNS as f64 / 1024.0;
        report.add("… written to its own node", own, "KiB", None);
    }
    Ok(())
}

/// A compiler, and the objects that it wrote.
struct Api {
    compiler: Compiler,
    stored: BTreeMap<String, NodePolicy>,
    revision: u64,
}

impl Api {
    /// Returns the time from a change to having all its writes, and the node and size of each object that was put.
    fn change(&mut self, change: impl FnOnce(&mut Compiler)) -> (Duration, Vec<(String, usize)>) {
        let begin = Instant::now();
        change(&mut self.compiler);
        let dirty = self.compiler.take_dirty();
        let writes: Vec<Write> = dirty.iter().flat_map(|node| self.compiler.plan(node)).collect();
        let took = begin.elapsed();

        let mut nodes = Vec::new();
        for write in writes {
            let Write::Put(mut object) = write else { continue };
            self.revision += 1;
            object.metadata.resource_version = Some(self.revision.to_string());
            object.status = Some(NodePolicyStatus { applied: Some(object.spec.serial), error: None });
            self.compiler.set_stored(&object);
            nodes.push((object.spec.node.clone(), json!(object).to_string().len()));
            self.stored.insert(object.metadata.name.clone().unwrap_or_default(), *object);
        }
        self.compiler.take_dirty();
        (took, nodes)
    }
}

/// The two applications that one accepts, and the two that it reaches.
fn talks(app: usize) -> [usize; 4] {
    [APPS - 1, APPS - 37, 1, 37].map(|distance| (app + distance) % APPS)
}

fn namespace_of(app: usize) -> String {
    format!("team-{}", app / APPS_PER_NAMESPACE)
}

/// A pod whose addresses differ with each `generation`.
fn pod(number: usize, node: usize, generation: usize) -> Value {
    let app = number % APPS;
    let labels = json!({"app": format!("app-{app}"), "version": "v1", "pod-template-hash": "5d8f7c9b64"});
    let addresses = [
        json!({"ip": format!("10.{}.{}.{}", 100 + generation, number / 256, number % 256)}),
        json!({"ip": format!("fd42:{generation:x}::{number:x}")}),
    ];
    json!({
        "metadata": {
            "name": format!("app-{app}-{number}"),
            "namespace": namespace_of(app),
            "uid": format!("00000000-0000-4000-8000-{number:012}"),
            "labels": labels,
        },
        "spec": {
            "nodeName": format!("node-{node}"),
            "containers": [{"name": "main", "ports": [{"name": "metrics", "containerPort": 9090}]}],
        },
        "status": {"phase": "Running", "podIPs": addresses},
    })
}

fn policy(app: usize) -> Value {
    let in_namespace = |name: &str| json!({"matchLabels": {"kubernetes.io/metadata.name": name}});
    let pods = |app: usize| json!({"matchLabels": {"app": format!("app-{app}")}});
    let peer =
        |app: usize| json!({"namespaceSelector": in_namespace(&namespace_of(app)), "podSelector": pods(app)});
    let [a, b, c, d] = talks(app).map(peer);
    json!({
        "metadata": {"name": format!("app-{app}"), "namespace": namespace_of(app)},
        "spec": {
            "podSelector": pods(app),
            "ingress": [
                {"from": [a, b], "ports": [{"port": 8080}]},
                {"from": [peer(MONITOR)], "ports": [{"port": "metrics"}]},
            ],
            "egress": [
                {"to": [c, d], "ports": [{"port": 8080}]},
                {"to": [{"namespaceSelector": in_namespace("kube-system")}], "ports": [{"port": 53, "protocol": "UDP"}]},
            ],
        },
    })
}
