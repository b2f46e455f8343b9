//! What runs in the cluster, and who requests what.
//!
//! | application | is | and |
//! | --- | --- | --- |
//! | `shop` | a DaemonSet | has a VIP and a LoadBalancer port; its pods are the clients inside |
//! | `wiki` | a Deployment | has a VIP and a LoadBalancer port |
//! | `archive` | a Deployment of one replica | starts slowly, has a VIP, and echoes on long connections |
//! | `vault` | a Deployment | admits only `shop`, by a NetworkPolicy |
//! | `guest` | a DaemonSet | keeps trying `vault` |
//! | `vpn` | a gateway in the cloud | leads to an office, which the default route would reach too |
//! | `ledger`, `journal` | a StatefulSet, a Deployment | write to a directory that all nodes share |

use std::path::Path;

use anyhow::Result;
use litek8s_compat::{Background, Cluster};
use litek8s_lab::Member;
use serde_json::{Value, json};

use super::features::FeatureClient;
use super::model::{Sites, home_of};
use crate::failures::{
    CLOUD, NODE_1, NODE_2, WEB_SERVER, gateway, home_vip_network, service, web_template, workload,
};

pub(super) const VIPS: [&str; 3] = ["10.99.0.50", "10.99.0.51", ARCHIVE_VIP];
pub(super) const ARCHIVE: &str = "archive";
const ARCHIVE_VIP: &str = "10.99.0.55";
/// `archive` sends a line with its pod's name there, and then echoes.
pub(super) const ECHO_PORT: u16 = 7;
pub(super) const WRITERS: [&str; 2] = ["ledger", "journal"];
pub(super) const GATEWAY: &str = "vpn";
/// The first cloud machine, which has the gateway's pod.
pub(super) const CLOUD_ADDRESS: &str = "192.0.2.250";
const OFFICE: &str = "172.30.0.1";

/// Keeps appending a line that names this run of the container to the file `$0`.
const WRITER: &str = r#"
    trap exit TERM; run="$(hostname) $(cat /proc/sys/kernel/random/uuid)"
    while echo "$run" >>"/data/$0"; do sleep 0.3; done"#;
const POLICY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: vault}
spec:
  podSelector: {matchLabels: {app: vault}}
  ingress: [{from: [{podSelector: {matchLabels: {app: shop}}}]}]
";

/// Who sends a request, and by which way.
#[derive(Debug)]
pub(super) enum Client {
    /// The pod of `shop` on a node, to a cluster IP or through the gateway.
    Pod(Member),
    /// The same pod to itself, which shows that it runs.
    Loopback(Member),
    /// The pod of `guest` on a node, which must get no connection.
    Guest(Member),
    /// A machine in the first home, to a VIP.
    Laptop(Member),
    /// A machine on the internet, to a LoadBalancer port of the first cloud machine.
    Internet,
    Feature(Box<dyn FeatureClient>),
}

/// A request that is repeated throughout the run.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) client: Client,
    pub(super) app: &'static str,
    pub(super) target: String,
}

/// Starts the web server behind the gateway.
pub(super) fn office(cluster: &Cluster) -> Result<Background> {
    cluster.run(&Member::Outside, &["ip", "address", "add", OFFICE, "dev", "lo"])?;
    cluster.responder(&Member::Outside, 80)
}

/// Starts the applications that do not run yet. The writers' files are in `shared`.
pub(super) fn deploy(cluster: &Cluster, sites: Sites, laptop: &Member, shared: &Path) -> Result<Vec<Probe>> {
    home_vip_network(cluster)?;
    cluster.kubectl.apply(POLICY)?;
    cluster.kubectl.apply(&archive().to_string())?;
    gateway(cluster, "172.30.0.0/16", 1, json!({"kubernetes.io/hostname": "server"}))?;
    for (kind, app) in
        [("DaemonSet", "shop"), ("DaemonSet", "guest"), ("Deployment", "wiki"), ("Deployment", "vault")]
    {
        workload(cluster, kind, app, 2, web_template(app))?;
    }
    for (app, (kind, node)) in WRITERS.into_iter().zip([("StatefulSet", NODE_1), ("Deployment", NODE_2)]) {
        workload(cluster, kind, app, 1, writer_template(app, &node, shared))?;
    }

    let mut probes = Vec::new();
    let mut probe = |client, app, target: &str| probes.push(Probe { client, app, target: target.to_owned() });
    for ((app, port), vip) in [("shop", 8080), ("wiki", 8081)].into_iter().zip(VIPS) {
        let ports = json!([{"port": port, "targetPort": 80}]);
        service(cluster, &format!("{app}-public"), app, json!({"type": "LoadBalancer", "ports": ports}))?;
        probe(Client::Internet, app, &format!("{CLOUD_ADDRESS}:{port}"));
        let address = service(cluster, app, app, json!({"externalIPs": [vip]}))?;
        probe(Client::Laptop(laptop.clone()), app, vip);
        sites.nodes().into_iter().for_each(|node| probe(Client::Pod(node), app, &address));
    }
    let ports = json!([{"name": "web", "port": 80}, {"name": "echo", "port": ECHO_PORT}]);
    let archive = service(cluster, ARCHIVE, ARCHIVE, json!({"externalIPs": [ARCHIVE_VIP], "ports": ports}))?;
    probe(Client::Laptop(laptop.clone()), ARCHIVE, ARCHIVE_VIP);
    probe(Client::Pod(NODE_2), ARCHIVE, &archive);
    probe(Client::Pod(CLOUD), ARCHIVE, &archive);
    let vault = service(cluster, "vault", "vault", json!({}))?;
    for node in sites.nodes() {
        probe(Client::Pod(node.clone()), "vault", &vault);
        probe(Client::Guest(node.clone()), "vault", &format!("{vault}:80"));
        probe(Client::Loopback(node.clone()), "shop", "127.0.0.1");
        if home_of(&node).is_some() {
            probe(Client::Pod(node), GATEWAY, &format!("{OFFICE}/client"));
        }
    }
    Ok(probes)
}

fn archive() -> Value {
    let mut template = preferring(&NODE_1, web_template(ARCHIVE));
    let script = format!("sleep 15; nc -ll -p {ECHO_PORT} -e /bin/sh -c 'hostname; exec cat' & {WEB_SERVER}");
    let container = &mut template["spec"]["containers"][0];
    container["args"] = json!(["sh", "-c", script]);
    container["readinessProbe"] = json!({"tcpSocket": {"port": 80}, "periodSeconds": 1});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": ARCHIVE},
        "spec": {"selector": {"matchLabels": {"app": ARCHIVE}}, "template": template},
    })
}

fn writer_template(app: &str, node: &Member, shared: &Path) -> Value {
    let mut template = web_template(app);
    let spec = &mut template["spec"];
    spec["volumes"] = json!([{"name": "data", "hostPath": {"path": shared}}]);
    spec["containers"][0]["args"] = json!(["sh", "-c", WRITER, app]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    preferring(node, template)
}

/// Single pods prefer a node with a neighbour, because only such a node is ever found dead.
pub(super) fn preferring(node: &Member, mut template: Value) -> Value {
    let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node.to_string()]});
    template["spec"]["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
        json!([{"weight": 100, "preference": {"matchExpressions": [on_node]}}]);
    template
}
