//! What `doctor`, `tree` and `vip explain` say while a line, an agent or a node has failed.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_doctor::problems::{Problems, Watcher};
use litek8s_lab::Member;
use serde_json::{Value, json};

use super::{
    HOME, NODE_1, NODE_2, START_TIMEOUT, home_and_cloud, home_vip_network, service, web_template, workload,
};

/// What `litek8s` prints for the administrator, or on a machine of the lab that has no kubeconfig.
fn run(cluster: &Cluster, on: Option<&Member>, line: &str) -> Result<String> {
    let (mut command, kubeconfig) = match on {
        Some(member) => {
            (cluster.lab.command(member, &cluster.program().display().to_string())?, "/dev/null".into())
        }
        None => (std::process::Command::new(cluster.program()), cluster.lab.kubeconfig()),
    };
    command.args(line.split(' ')).env("KUBECONFIG", kubeconfig).env_remove("KUBERNETES_SERVICE_HOST");
    let output = command.output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Repeats a command until it prints all of `parts`.
fn reads(cluster: &Cluster, on: Option<&Member>, line: &str, parts: &[&str]) -> Result<String> {
    let text = within(START_TIMEOUT, line, || {
        let text = run(cluster, on, line)?;
        ensure!(parts.iter().all(|part| text.contains(part)), "{parts:?}:\n{text}");
        Ok(text)
    })?;
    println!("$ litek8s {line}\n{text}");
    Ok(text)
}

/// Evaluates the input of notifications until its problems have exactly these keys.
async fn has_problems(watcher: &mut Watcher, keys: &[&str]) -> Result<Problems> {
    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    loop {
        let problems = watcher.problems().await;
        match problems {
            Ok(all) if all.found.iter().map(|one| one.key.as_str()).eq(keys.iter().copied()) => {
                return Ok(all);
            }
            other => ensure!(tokio::time::Instant::now() < deadline, "expected {keys:?}: {other:#?}"),
        }
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

async fn watcher(cluster: &Cluster) -> Result<Watcher> {
    let file = kube::config::Kubeconfig::read_from(cluster.lab.kubeconfig())?;
    let mut config = kube::Config::from_custom_kubeconfig(file, &Default::default()).await?;
    config.proxy_url = None;
    Ok(Watcher::new(config.try_into()?))
}

/// A home and a cloud whose nodes have found each other.
async fn start(name: &str) -> Result<Cluster> {
    let cluster = home_and_cloud(name).await?;
    reads(&cluster, None, "doctor --no-probes", &["dns       ?        listening on 3 of 3", "3 direct"])?;
    Ok(cluster)
}

/// Starts a workload on `node-1` that could run on any node.
fn start_on_node_1(cluster: &Cluster, kind: &str, app: &str, template: Value) -> Result<()> {
    cluster.kubectl.ok(&["cordon", "server", "node-2"])?;
    workload(cluster, kind, app, 1, template)?;
    cluster.kubectl.ok(&["uncordon", "server", "node-2"]).map(drop)
}

#[tokio::test]
async fn a_cut_line_and_a_dead_node_are_each_one_finding_with_a_fix_that_works() -> Result<()> {
    let cluster = start("diagnosis").await?;
    let admin = |line: &str, parts: &[&str]| reads(&cluster, None, line, parts);
    home_vip_network(&cluster)?;
    start_on_node_1(&cluster, "Deployment", "web", web_template("web"))?;
    start_on_node_1(&cluster, "StatefulSet", "db", web_template("db"))?;
    service(&cluster, "db", "db", json!({"externalIPs": ["10.99.0.50"]}))?;
    admin("doctor --no-probes", &["vips      ?        1 of 1 ready"])?;
    reads(&cluster, Some(&Member::Outside), "doctor", &["no agent runs on this machine"])?;
    reads(&cluster, Some(&NODE_1), "doctor -o json", &[r#""node": "node-1""#, r#""findings": []"#])?;

    let mut watcher = watcher(&cluster).await?;
    ensure!(has_problems(&mut watcher, &[]).await?.has_ended("nodes/Node node-1"));

    cluster.lab.cut_line(&HOME).await?;
    let cut_off = [
        "error    Nodes node-1, node-2: SiteCutOff",
        "mesh      error    3 of 3 nodes; pairs: 0 direct, 0 relayed, 2 broken, 1 unknown",
        "10.99.0.50: node-1 is cut off: the VIP may still answer in that site",
        "its stand-in pod is web-",
        "found 1 problem",
    ];
    admin("doctor --no-probes", &cut_off)?;
    ensure!(!has_problems(&mut watcher, &["nodes/Node node-1"]).await?.has_ended("nodes/Node node-2"));
    admin("tree", &["Node node-1 cut off", "Pod db-0 Unknown, on node-1 (cut off)", "stand-in for web-"])?;
    admin("vip explain db", &["the VIP may still answer in that site"])?;
    let known = [
        "no server has been reachable for ",
        "peer        ok       node-2: on this LAN",
        "peer        error    server",
        "pod         ok       default/db-0",
        "services    ok",
        "vip         ok       10.99.0.50",
    ];
    reads(&cluster, Some(&NODE_1), "doctor", &known)?;
    cluster.lab.restore_line(&HOME).await?;
    admin(
        "doctor --no-probes",
        &["nodes     ok       3 of 3", "3 direct", "vips      ?        1 of 1 ready"],
    )?;
    // The connection for probes returns later than the Lease.
    cluster.await_agent(&NODE_1)?;

    cluster.lab.power_off(&NODE_1).await?;
    let at_once = admin("doctor", &[])?;
    ensure!(at_once.contains("error    Node node-1: Node"), "{at_once}");
    ensure!(!at_once.contains("WireGuard port") && !at_once.contains("no answer within 30 s"), "{at_once}");
    let fix = "taint node node-1 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";
    let dead = [
        "error    Node node-1: NodeDead",
        "effect: Service default/db: node-1 is dead",
        "vips      error    0 of 1 ready",
        "error    Pod default/db-0: NotReplaced",
        fix,
        "found 2 problems",
    ];
    admin("doctor --no-probes", &dead)?;
    let problems = has_problems(&mut watcher, &["nodes/Node node-1"]).await?;
    ensure!(problems.found[0].consequences.iter().any(|one| one.cure.contains(fix)), "{problems:#?}");
    cluster.kubectl.ok(&Vec::from_iter(fix.split(' ')))?;
    admin("doctor --no-probes", &["services  ?", "vips      ?        1 of 1 ready", "found 1 problem"])?;
    cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_host_port_a_stopped_agent_and_a_local_volume_are_named() -> Result<()> {
        let cluster = start("diagnosislong").await?;
        let admin = |line: &str, parts: &[&str]| reads(&cluster, None, line, parts);
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
        cluster.kubectl.apply(&claim.to_string())?;
        let mut template = web_template("db");
        template["spec"]["hostNetwork"] = json!(true);
        template["spec"]["volumes"] =
            json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        start_on_node_1(&cluster, "StatefulSet", "db", template)?;
        service(&cluster, "db", "db", json!({}))?;
        admin("doctor", &["services  ok       3 in total; 4 of 4 probes"])?;
        cluster.run(&NODE_1, &["iptables", "-A", "INPUT", "-i", "litek8s-wg", "-p", "tcp", "-j", "DROP"])?;
        admin(
            "doctor",
            &["warning  Service default/db: HostNetworkUnreachable", "Node server failed to connect"],
        )?;

        let frozen = cluster.lab.freeze(&NODE_1)?;
        reads(&cluster, Some(&NODE_1), "doctor", &["the agent did not answer"])?;
        drop(frozen);
        admin("doctor --no-probes", &["nodes     ok       3 of 3", "3 direct"])?;
        cluster.lab.kill(litek8s_lab::Role::Agent, &NODE_1)?;
        reads(&cluster, Some(&NODE_1), "doctor --local", &["error    this machine: NoAgent"])?;
        admin(
            "doctor",
            &["Node node-1: AgentSilent", "still reaches the machine", "0 broken", "found 1 problem"],
        )?;

        cluster.lab.power_off(&NODE_1).await?;
        let text = admin("doctor --no-probes", &["error    Pod default/db-0: VolumeOnLostNode"])?;
        ensure!(!text.contains("out-of-service"), "{text}");
        reads(&cluster, Some(&NODE_2), "doctor", &["node-1: absent from this LAN"])?;
        cluster.passed()
    }
}
