//! `matchLabelKeys` on three nodes: the pods of an old revision do not decide where those of the next one run.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use serde_json::{Value, json};

fn pod(app: &str, revision: &str, number: usize, mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "main", "image": "localhost/nginx:debian"}]);
    let labels = json!({"app": app, "revision": revision});
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("{app}-{revision}-{number}"), "labels": labels}, "spec": spec})
}

/// Without the key, the two old pods on node-1 would keep every new one from that node.
pub(super) fn a_new_revision_gets_a_pod_on_each_node(cluster: &Cluster) -> Result<()> {
    let term = |app: &str| {
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}},
            "matchLabelKeys": ["revision"]})
    };
    let mut constraint = term("spread");
    (constraint["maxSkew"], constraint["whenUnsatisfiable"]) = (json!(1), json!("DoNotSchedule"));
    let anti_affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term("apart")]});
    let specs = [
        ("spread", json!({"topologySpreadConstraints": [constraint]})),
        ("apart", json!({"affinity": {"podAntiAffinity": anti_affinity}})),
    ];
    let mut pods = Vec::new();
    for (app, spec) in &specs {
        pods.extend((0..2).map(|number| pod(app, "old", number, json!({"nodeName": "node-1"}))));
        pods.extend((0..3).map(|number| pod(app, "new", number, spec.clone())));
    }
    cluster.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string())?;
    for (app, _) in &specs {
        let selector = format!("app={app},revision=new");
        let nodes = cluster.pod(&format!("{app}-new-2")).wait("all new pods to run", || {
            let running = ["--field-selector=status.phase=Running", "--sort-by=.spec.nodeName"];
            let get = ["get", "pods", "-l", &selector, "-o", "jsonpath={..nodeName}"];
            let nodes = cluster.kubectl.ok(&[&get[..], &running].concat())?;
            ensure!(nodes.split(' ').count() == 3, "{nodes}");
            Ok(nodes)
        })?;
        ensure!(nodes == "node-1 node-2 node-3", "{app}: {nodes}");
    }

    cluster.kubectl.apply(&pod("apart", "new", 3, specs[1].1.clone()).to_string())?;
    cluster
        .pod("apart-new-3")
        .await_event("FailedScheduling", "3 node(s) didn't match pod anti-affinity rules")
}
