//! Node names, withdrawn certificates and the rotation of the CA, as kubectl and openssl see them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, Kubectl, eventually};
use litek8s_lab::{Member, Role};

const ONE: Member = Member::Node(1);
const TWO: Member = Member::Node(2);

fn certificate(cluster: &Cluster, line: &str) -> Result<String> {
    let mut command = Command::new(cluster.program());
    let output = command
        .arg("certificate")
        .args(line.split(' '))
        .env("KUBECONFIG", cluster.lab.kubeconfig())
        .output()?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn is_signed_by(certificate: &Path, ca: &Path) -> Result<bool> {
    Ok(Command::new("openssl")
        .args(["verify", "-CAfile"])
        .arg(ca)
        .arg(certificate)
        .output()?
        .status
        .success())
}

/// Waits until the node's agent answers through its tunnel.
fn connected(cluster: &Cluster, node: &Member) -> Result<String> {
    eventually("the agent's tunnel", || {
        cluster.kubectl.ok(&["get", "--raw", &format!("/api/v1/nodes/{node}/proxy/healthz")])
    })
}

#[tokio::test]
async fn credentials_are_withdrawn_and_the_ca_is_replaced() -> Result<()> {
    let cluster = Cluster::up("identity", 2).await?;
    let (lab, copies) = (&cluster.lab, tempfile::tempdir()?);
    let copy_of_admin = |name: &str| {
        fs::copy(lab.kubeconfig(), copies.path().join(name))?;
        Kubectl::new(&copies.path().join(name))
    };
    let works = |kubectl: &Kubectl| kubectl.ok(&["get", "nodes"]).is_ok();
    let ca = lab.data_dir(&Member::Server).join("pki/ca.crt");
    connected(&cluster, &ONE)?;
    connected(&cluster, &TWO)?;

    let first = copy_of_admin("first")?;
    certificate(&cluster, "rotate")?;
    ensure!(works(&first) && fs::read(copies.path().join("first"))? != fs::read(lab.kubeconfig())?);
    certificate(&cluster, "revoke system:admin")?;
    ensure!(!works(&first) && works(&cluster.kubectl));

    let pods = cluster.kubectl.ok(&["get", "node", "node-2", "-o", "jsonpath={.spec.podCIDR}"])?;
    let reaches_two = || cluster.run(&ONE, &["ping", "-n", "-c1", "-W2", &pods.replace("0/24", "1")]);

    // A machine without the key of a node is a second machine.
    let (key, away) = (lab.state_dir(&TWO).join("node.key"), copies.path().join("node.key"));
    lab.kill(Role::Agent, &TWO)?;
    fs::copy(&key, &away)?;
    fs::remove_file(&key)?;
    let killed = lab.process(Role::Agent, &TWO)?;
    eventually("the agent to end", || (!killed.alive()).then_some(()).context("it runs"))?;
    let (log, token) = (copies.path().join("log"), lab.data_dir(&Member::Server).join("agent-token"));
    let line = format!(
        "exec {} agent --join https://192.0.2.250:6443 --token-file {} --node-name node-2 --node-ip 192.0.2.2 \
         --runtime none --state-dir {} >{} 2>&1",
        cluster.program().display(),
        token.display(),
        lab.state_dir(&TWO).display(),
        log.display()
    );
    let twin = cluster.start(&TWO, &["sh", "-c", &line])?;
    eventually("the refusal of the name", || {
        let log = fs::read_to_string(&log)?;
        ensure!(log.contains("kubectl delete node node-2"), "{log}");
        Ok(())
    })?;
    twin.terminate()?;
    ensure!(!key.exists());
    // Its WireGuard device outlives the agent, and keeps its peers.
    eventually("the mesh", reaches_two)?;
    cluster.kubectl.ok(&["delete", "node", "node-2"])?;
    eventually("the deleted node to leave the mesh", || {
        let routes = cluster.run(&ONE, &["ip", "route", "show", "table", "all"])?;
        ensure!(!routes.contains(pods.trim()) && reaches_two().is_err(), "{routes}");
        Ok(())
    })?;
    lab.revive().await?;
    connected(&cluster, &TWO)?;
    ensure!(fs::read(&key)? != fs::read(&away)?);

    // A running agent whose Node is deleted stays out until it is given another token.
    cluster.kubectl.ok(&["delete", "node", "node-2"])?;
    eventually("the way back in the agent's log", || {
        let log = fs::read_to_string(lab.log(Role::Agent, &TWO))?;
        ensure!(
            log.contains("no longer accepts this node. To join again, run `litek8s token create`"),
            "{log}"
        );
        Ok(())
    })?;
    ensure!(cluster.kubectl.ok(&["get", "node", "node-2"]).is_err());
    let mut rotation = Command::new(cluster.program());
    ensure!(
        rotation.args(["token", "rotate", "agent"]).env("KUBECONFIG", lab.kubeconfig()).status()?.success()
    );
    connected(&cluster, &TWO)?;

    // One node is away during the whole rotation.
    let (second, old_ca) = (copy_of_admin("second")?, copies.path().join("ca.crt"));
    fs::copy(&ca, &old_ca)?;
    lab.kill(Role::Agent, &TWO)?;
    eventually("only the absent node to be waited for", || {
        let progress =
            format!("{:#}", certificate(&cluster, "rotate-ca --timeout 0").err().context("it is done")?);
        ensure!(progress.contains("waiting for node node-2;"), "{progress}");
        Ok(())
    })?;
    ensure!(works(&second) && certificate(&cluster, "rotate-ca --finish").is_err());
    certificate(&cluster, "rotate-ca --finish --force")?;
    ensure!(!works(&second) && works(&cluster.kubectl) && fs::read(&ca)? != fs::read(&old_ca)?);
    lab.revive().await?;
    for node in [ONE, TWO] {
        connected(&cluster, &node)?;
        let own = lab.state_dir(&node).join("node.crt");
        eventually("a certificate of the new CA", || is_signed_by(&own, &ca)?.then_some(()).context("none"))?;
        ensure!(!is_signed_by(&own, &old_ca)?);
    }
    eventually("the new CA for pods", || {
        let published = cluster.kubectl.json(&["get", "configmap", "kube-root-ca.crt"])?;
        ensure!(published["data"]["ca.crt"] == fs::read_to_string(&ca)?, "{published}");
        Ok(())
    })?;
    ensure!(certificate(&cluster, "check")?.contains("litek8s-ca-"));
    cluster.passed()
}

mod long {
    use anyhow::Result;
    use litek8s_compat::{Cluster, eventually};
    use litek8s_lab::{Layout, Runtime};

    use super::certificate;
    use crate::by_hand::{FIRST, Machines, prints};
    use crate::ingress::api::{CALLS, CHART};

    #[tokio::test]
    async fn a_pod_calls_the_api_in_each_step_of_a_rotation() -> Result<()> {
        let layout = Layout { servers: 3, ..Layout::lan(1) };
        let cluster = Cluster::with_layout_and_pods("rotatepods", layout, Runtime::Auto, &["nginx"]).await?;
        cluster.kubectl.with_client("bin/helm")?.ok(&["install", "extension", CHART])?;
        let pod = cluster.pod("extension");
        pod.await_ready()?;
        pod.await_output(CALLS, "answered\n")?;
        // nginx keeps the CA that it read at its start.
        for (step, authorities) in [("rotate-ca", "2\n"), ("rotate-ca --finish", "1\n")] {
            certificate(&cluster, step)?;
            pod.await_output(
                "grep -c BEGIN /var/run/secrets/kubernetes.io/serviceaccount/ca.crt",
                authorities,
            )?;
            pod.await_output(CALLS, "answered\n")?;
        }
        pod.await_value("{.status.containerStatuses[0].restartCount}", "0")?;
        cluster.passed()
    }

    #[tokio::test]
    async fn load_balancers_and_tokens_of_the_old_ca_keep_working() -> Result<()> {
        let machines = Machines::new("rotatetokens", 3).await?;
        let _first = machines.server(1, "--cluster-init")?;
        machines.run(1, "cp DIR/s1/server-token DIR")?;
        let join = |server: &str| format!("--server {server} --token-file DIR/server-token");
        let second = machines.server(2, &join(FIRST))?;
        let voters = || machines.run(1, "litek8s server list --kubeconfig DIR/s1/admin.kubeconfig");
        prints(" voter ", 1, voters)?;
        let lb = format!("litek8s lb --listen 127.0.0.1:7443 --state-dir DIR/lb {}", join(FIRST));
        let balanced = || machines.kubectl(1, "--server https://127.0.0.1:7443 get --raw /api");
        let running = machines.start(1, &lb)?;
        eventually("the load balancer", balanced)?;
        for step in ["rotate-ca", "rotate-ca --finish"] {
            machines.run(1, &format!("litek8s certificate {step} {}", join(FIRST)))?;
            balanced()?;
        }

        // Only the old token names the CA here.
        let _third = machines.server(3, &join(FIRST))?;
        prints(" voter ", 2, voters)?;
        prints("192.0.2.3", 1, || Ok(std::fs::read_to_string(machines.path("lb/servers.json"))?))?;
        running.terminate()?;
        let _lb = machines.start(1, &lb)?;
        eventually("the restarted load balancer", balanced)?;
        second.terminate()?;
        let second = machines.server(2, &join("https://192.0.2.3:6443"))?;

        // It joins again beside the new CA's files.
        second.terminate()?;
        eventually("the removal", || machines.run(1, &format!("litek8s server remove s2 {}", join(FIRST))))?;
        std::fs::remove_dir_all(machines.path("s2/raft"))?;
        let _second = machines.server(2, &join(FIRST))?;
        prints(" voter ", 2, voters)?;
        machines.cluster.passed()
    }
}
