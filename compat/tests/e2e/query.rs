//! `litek8s query` against three servers, an agent and a pod.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Layout, Member, Runtime};
use serde_json::{Value, json};

/// Several rounds of the collector.
const GUARD: Duration = Duration::from_secs(120);
const USAGE: &str = r#"pod_memory_working_set_bytes{namespace="default", pod="sleeper"}"#;

/// A user who asks one server, from its machine.
struct Client<'a> {
    cluster: &'a Cluster,
    server: Member,
    kubeconfig: PathBuf,
}

impl Client<'_> {
    fn query(&self, arguments: &[&str]) -> Result<String> {
        let (program, kubeconfig) =
            (self.cluster.program().to_string_lossy(), self.kubeconfig.to_string_lossy());
        self.cluster
            .run(&self.server, &[&[&*program, "query", "--kubeconfig", &*kubeconfig], arguments].concat())
    }

    /// The words of each line of the table.
    fn table(&self, query: &str) -> Result<Vec<String>> {
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        Ok(self.query(&[query])?.lines().map(words).collect())
    }

    fn refusal(&self, query: &str) -> Result<String> {
        Ok(format!("{:#}", self.query(&[query]).err().context("the query was answered")?))
    }
}

#[tokio::test]
async fn every_server_answers_for_all_servers_nodes_and_pods() -> Result<()> {
    let layout = Layout { servers: 3, ..Layout::lan(1) };
    let cluster = Cluster::with_layout_and_pods("query", layout, Runtime::Auto, &["busybox"]).await?;
    let kubectl = &cluster.kubectl;
    kubectl.ok(&[
        "run",
        "sleeper",
        "--image=localhost/busybox:debian",
        "--command",
        "--",
        "sleep",
        "infinity",
    ])?;
    kubectl.ok(&["create", "serviceaccount", "grafana"])?;

    let directory = tempfile::tempdir()?;
    let config: Value = serde_json::from_str(&kubectl.ok(&["config", "view", "--flatten", "-o", "json"])?)?;
    let client = |name: &str, user: &Value, server: Member| -> Result<Client<'_>> {
        let address = *cluster.lab.topology().reached_at(&server).first().context("no address")?;
        let (mut config, kubeconfig) = (config.clone(), directory.path().join(name));
        config["clusters"][0]["cluster"]["server"] =
            json!(format!("https://{}", SocketAddr::new(address, 6443)));
        config["users"][0]["user"] = user.clone();
        std::fs::write(&kubeconfig, config.to_string())?;
        Ok(Client { cluster: &cluster, server, kubeconfig })
    };

    let token = json!({"token": kubectl.ok(&["create", "token", "grafana"])?.trim()});
    let grafana = client("grafana", &token, Member::Server)?;
    within(GUARD, "the refusal of a user without the role", || {
        let refusal = grafana.refusal("up")?;
        ensure!(refusal.contains("cannot get path") && refusal.contains("system:litek8s:query"), "{refusal}");
        Ok(())
    })?;
    let binding = ["grafana", "--clusterrole=system:litek8s:query", "--serviceaccount=default:grafana"];
    kubectl.ok(&[&["create", "clusterrolebinding"], &binding[..]].concat())?;
    within(GUARD, "the answer to a user with the role", || grafana.query(&["1 + 1"]))?;
    // The role opens nothing else, and what servers tell each other is closed even to an administrator.
    for (user, path) in
        [("system:serviceaccount:default:grafana", "/metrics"), ("", "/v1-litek8s/relay/_scrapes")]
    {
        let refusal = kubectl.ok(&["get", "--raw", path, "--as", user]).err().context(path)?;
        ensure!(format!("{refusal:#}").contains("Forbidden"), "{refusal:#}");
    }

    // The agent is connected to one of them.
    for server in [Member::Server, Member::Peer(2), Member::Peer(3)] {
        let admin = client("admin", &config["users"][0]["user"], server)?;
        within(GUARD, "all targets and the pod", || {
            let up = admin.table("sum by (job) (max_over_time(up[5m]))")?;
            ensure!(up == ["JOB VALUE", "agent 1", "apiserver 3", "kubelet 1"], "{up:?}");
            let usage = admin.table(&format!("max by (node, pod) (max_over_time({USAGE}[5m])) > bool 0"))?;
            ensure!(usage == ["NODE POD VALUE", "node-1 sleeper 1"], "{usage:?}");
            Ok(())
        })?;
    }

    let dropped = grafana.table("sum(max_over_time(scrape_samples_dropped[5m]))")?;
    ensure!(dropped == ["VALUE", "0"], "lines of real targets were not understood: {dropped:?}");
    let agent = r#"max_over_time(litek8s_agent_api_connected{node="node-1"}[5m])"#;
    let answer: Value = serde_json::from_str(&grafana.query(&[agent, "-o", "json"])?)?;
    ensure!(
        answer["data"]["result"][0]["metric"]
            == json!({"instance": "node-1", "job": "agent", "node": "node-1"})
    );
    let plot = grafana.query(&[&format!("max_over_time({USAGE}[5m])"), "--range", "5m"])?;
    ensure!(plot.contains('┤') && plot.contains("UTC") && plot.contains("sleeper"), "{plot}");
    let refusal = grafana.refusal("sin(up)")?;
    ensure!(refusal.contains("the function sin is not supported"), "{refusal}");
    // Grafana sends a form.
    let posted = kubectl.run(&["create", "--raw", "/prometheus/api/v1/query", "-f", "-"], "query=6*7")?;
    ensure!(posted.success(&["create"])?.contains(r#","42"]"#));
    cluster.passed()
}
