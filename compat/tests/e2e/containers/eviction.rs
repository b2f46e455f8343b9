//! A node that runs out of disk space evicts a pod, and takes no new ones.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Role, Runtime};
use serde_json::{Value, json};

use super::{NODE, on_node};

/// The size of the node's disk in MiB. The default threshold is 5 % of it.
const DISK: u32 = 64;
const THRESHOLD_BYTES: u32 = (DISK << 20) / 20;

#[tokio::test]
async fn disk_pressure_evicts_the_pod_that_exceeds_its_request() -> Result<()> {
    let cluster = Cluster::with_pods("eviction", 1, Runtime::Auto, &["busybox"]).await?;
    let state = cluster.lab.state_dir(&NODE).display().to_string();
    cluster.lab.kill(Role::Agent, &NODE)?;
    // The processes that outlive an agent would listen at sockets that the new file system hides.
    on_node(&cluster, &format!("{} agent --cleanup --state-dir {state}", cluster.lab.program().display()))?;
    on_node(
        &cluster,
        &format!(
            "mkdir /run/disk && mount -t tmpfs -o size={DISK}m,mode=700 disk /run/disk \
             && cp -a {state}/. /run/disk && mount --bind /run/disk {state}"
        ),
    )?;
    cluster.lab.revive().await?;

    // The victim uses the least.
    let (mut modest, mut critical) = (pod("modest", 12), pod("critical", 12));
    modest["spec"]["containers"][0]["resources"] = json!({"requests": {"ephemeral-storage": "16Mi"}});
    critical["spec"]["priorityClassName"] = json!("system-node-critical");
    let items = [modest, critical, pod("victim", 8)];
    cluster.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
    for name in ["modest", "critical", "victim"] {
        cluster.pod(name).await_output("cat /data/done", "written\n")?;
    }
    await_pressure(&cluster, "False ")?;

    // 2 MiB are below the threshold, and enough for the agent's own files.
    on_node(
        &cluster,
        &format!("fallocate -l $(({} - (2 << 20))) {state}/ballast", available(&cluster, &state)?),
    )?;
    the_victim_says_why(&cluster).context("the eviction")?;
    await_pressure(&cluster, "True NoSchedule")?;
    eventually("the victim's space to be free", || {
        let bytes = available(&cluster, &state)?;
        ensure!(bytes > 8 << 20, "{bytes} bytes are available");
        Ok(())
    })?;
    new_pods_stay_away(&cluster).context("new pods")?;
    for name in ["modest", "critical"] {
        let spared = cluster.pod(name);
        spared.await_value("{.status.phase} {..restartCount}", "Running 0")?;
        spared.await_output("stat -c %s /data/file", &format!("{}\n", 12 << 20))?;
    }
    cluster.passed()
}

/// A pod that writes so many MiB to an emptyDir.
fn pod(name: &str, mebibytes: u32) -> Value {
    let script = format!(
        "dd if=/dev/zero of=/data/file bs=1M count={mebibytes} && echo written >/data/done; sleep infinity"
    );
    let container = json!({"name": "main", "image": "localhost/busybox:debian", "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [container], "volumes": [{"name": "data", "emptyDir": {}}]}})
}

/// The free bytes of the file system at a path of the node.
fn available(cluster: &Cluster, path: &str) -> Result<u64> {
    Ok(on_node(cluster, &format!("echo $(($(stat -f -c '%a * %S' {path})))"))?.trim().parse()?)
}

/// Waits for the status of the Node's `DiskPressure`, followed by the effect of its taint.
fn await_pressure(cluster: &Cluster, wanted: &str) -> Result<()> {
    let template = concat!(
        r#"jsonpath={.status.conditions[?(@.type=="DiskPressure")].status} "#,
        r#"{.spec.taints[?(@.key=="node.kubernetes.io/disk-pressure")].effect}"#
    );
    eventually("the Node's condition and taint", || {
        let found = cluster.kubectl.ok(&["get", "node/node-1", "-o", template])?;
        ensure!(found == wanted, "they are {found:?}");
        Ok(())
    })
}

fn the_victim_says_why(cluster: &Cluster) -> Result<()> {
    let victim = cluster.pod("victim");
    let status =
        r#"{.status.phase} {.status.reason} {.status.conditions[?(@.type=="DisruptionTarget")].reason}"#;
    victim.await_value(status, "Failed Evicted TerminationByKubelet")?;
    let cause =
        format!("The node was low on resource: ephemeral-storage. Threshold quantity: {THRESHOLD_BYTES},");
    let message = victim.get("{.status.message}")?;
    ensure!(message.starts_with(&cause), "{message}");
    victim.await_event("Evicted", &cause)
}

/// The condition lasts for five minutes after the space has come back.
fn new_pods_stay_away(cluster: &Cluster) -> Result<()> {
    let mut bound = pod("bound", 0);
    bound["spec"]["nodeName"] = json!("node-1");
    for pod in [pod("unbound", 0), bound] {
        cluster.kubectl.apply(&pod.to_string())?;
    }
    cluster.pod("unbound").await_event("FailedScheduling", "untolerated taint")?;
    let bound = cluster.pod("bound");
    bound.await_value("{.status.phase} {.status.reason}", "Failed Evicted")?;
    bound.await_event("Evicted", "The node had condition: [DiskPressure]")
}
