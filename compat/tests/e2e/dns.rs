//! Cluster DNS with a real pod. Only names that the node answers itself are asked for.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role, Runtime};

const NODE: Member = Member::Node(1);
const DNS: &str = "10.43.0.10";
const MANIFEST: &str = "
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}}
---
apiVersion: v1
kind: Pod
metadata: {name: db-0, labels: {app: db}}
spec:
  hostname: db-0
  subdomain: db
  containers: [{name: main, image: 'localhost/busybox:debian', command: [sleep, '3600']}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: litek8s-dns, namespace: kube-system}
data: {hosts: nas 192.0.2.7}
";

/// Asks once for the pod's address, and waits long for the answer.
fn dig(transport: &str) -> [&str; 8] {
    [
        "dig",
        "-r",
        "@10.43.0.10",
        "+short",
        "+tries=1",
        "+time=120",
        transport,
        "db-0.db.default.svc.cluster.local",
    ]
}

#[tokio::test]
async fn names_resolve_in_a_pod_and_through_a_killed_agent() -> Result<()> {
    let cluster = Cluster::with_pods("dns", 1, Runtime::Auto, &["busybox"]).await?;
    cluster.kubectl.apply(MANIFEST)?;
    let pod = cluster.pod("db-0");
    pod.await_ready()?;
    let address = pod.get("{.status.podIP}")?;
    let resolv_conf = pod.shell("cat /etc/resolv.conf")?;
    ensure!(resolv_conf.contains(&format!("nameserver {DNS}\n")), "{resolv_conf}");
    pod.wait("its name", || {
        pod.shell(&format!("nslookup -type=a db.default.svc.cluster.local | grep -w {address}"))
    })?;
    eventually("the mistake in the ConfigMap", || {
        let node = cluster.kubectl.ok(&["get", "node", "node-1", "-o", "jsonpath={.status.conditions}"])?;
        ensure!(node.contains("hosts, line 1"), "{node}");
        Ok(())
    })?;
    let resolves = |transport| {
        eventually("the pod's address", || {
            let answer = cluster.run(&NODE, &dig(transport))?;
            ensure!(answer.trim() == address, "{answer}");
            Ok(())
        })
    };
    resolves("+tcp")?;
    ensure!(!cluster.run(&NODE, &["ip", "address"])?.contains(DNS), "it is an address of the node");
    cluster.run(&NODE, &["ip", "rule", "flush", "protocol", "112"])?;
    eventually("the rules", || cluster.run(&NODE, &["sh", "-c", "ip rule | grep 'iif lo lookup 5353'"]))?;

    // A query that is sent while no agent runs is answered by the next one.
    cluster.lab.kill(Role::Agent, &NODE)?;
    let [program, arguments @ ..] = dig("+notcp");
    let waiting =
        cluster.lab.exec(&NODE, program).args(arguments).stdout(std::process::Stdio::piped()).spawn()?;
    let sent =
        eventually("the query", || cluster.run(&NODE, &["sh", "-c", &format!("ss -un | grep {DNS}:53")]));
    cluster.lab.revive().await?;
    let output = waiting.wait_with_output()?;
    sent?;
    ensure!(String::from_utf8_lossy(&output.stdout).trim() == address, "{output:?}");
    cluster.passed()
}
