//! A node that runs out of disk space, inodes, memory or process IDs evicts pods, and takes no new ones.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::{Role, Runtime};
use serde_json::{Value, json};

use super::{NODE, on_node};

/// The size of the node's disk in MiB. The default threshold is 5 % of it.
const DISK: u32 = 64;
const THRESHOLD_BYTES: u32 = (DISK << 20) / 20;
/// The inodes of the node's disk. The default threshold is 5 % of them.
const INODES: u32 = 10_000;

/// A condition of the Node, and the name in its taint.
pub(super) type Pressure = (&'static str, &'static str);
pub(super) const DISK_PRESSURE: Pressure = ("DiskPressure", "disk-pressure");
pub(super) const MEMORY_PRESSURE: Pressure = ("MemoryPressure", "memory-pressure");
pub(super) const PID_PRESSURE: Pressure = ("PIDPressure", "pid-pressure");

#[tokio::test]
async fn disk_pressure_evicts_the_pod_that_exceeds_its_request() -> Result<()> {
    let cluster = Cluster::with_pods("eviction", 1, Runtime::Auto, &["busybox"]).await?;
    let state = mount_disk(&cluster, &format!("size={DISK}m")).await?;

    // The victim uses the least.
    let writer =
        |name, mebibytes| pod(name, &format!("dd if=/dev/zero of=/data/file bs=1M count={mebibytes}"));
    let (mut modest, mut critical) = (writer("modest", 12), writer("critical", 12));
    modest["spec"]["containers"][0]["resources"] = json!({"requests": {"ephemeral-storage": "16Mi"}});
    critical["spec"]["priorityClassName"] = json!("system-node-critical");
    critical["spec"]["containers"][0]["readinessProbe"] = json!({"exec": {"command": ["test", "-e", "/dev/shm/ready"]},
        "periodSeconds": 1, "timeoutSeconds": 30});
    start(&cluster, &[modest, critical, writer("victim", 8)])?;
    await_pressure(&cluster, DISK_PRESSURE, "False ")?;

    // 2 MiB are below the threshold, and enough for the agent's own files.
    on_node(
        &cluster,
        &format!("fallocate -l $(({} - (2 << 20))) {state}/ballast", available(&cluster, &state)?),
    )?;
    await_eviction(
        &cluster,
        "victim",
        &format!("ephemeral-storage. Threshold quantity: {THRESHOLD_BYTES},"),
    )?;
    await_pressure(&cluster, DISK_PRESSURE, "True NoSchedule")?;
    eventually("the victim's space to be free", || {
        let bytes = available(&cluster, &state)?;
        ensure!(bytes > 8 << 20, "{bytes} bytes are available");
        Ok(())
    })?;
    new_pods_stay_away(&cluster, DISK_PRESSURE).context("new pods")?;
    for name in ["modest", "critical"] {
        let spared = cluster.pod(name);
        spared.await_value("{.status.phase} {..restartCount}", "Running 0")?;
        spared.await_output("stat -c %s /data/file", &format!("{}\n", 12 << 20))?;
    }
    cluster.pod("node-1").await_event("EvictionThresholdMet", "Attempting to reclaim ephemeral-storage")?;
    commands_run_on_a_full_disk(&cluster, &state).context("a full disk")?;
    cluster.passed()
}

/// Only the pod `critical` is left, so that no eviction frees a block.
fn commands_run_on_a_full_disk(cluster: &Cluster, state: &str) -> Result<()> {
    cluster.kubectl.ok(&["delete", "pod/modest", "pod/victim", "pod/bound", "--timeout=90s"])?;
    eventually("the end of the other pods' files", || {
        let pods = on_node(cluster, &format!("ls {state}/pods"))?;
        ensure!(pods.lines().count() == 1, "{pods}");
        Ok(())
    })?;
    on_node(cluster, &format!("! cat /dev/zero >>{state}/ballast"))?;
    let pod = cluster.pod("critical");
    pod.shell("touch /dev/shm/ready")?;
    pod.await_ready()?;
    let bytes = available(cluster, state)?;
    ensure!(bytes == 0, "{bytes} bytes are available");
    pod.shell("rm /data/file")?;
    ensure!(available(cluster, state)? > 8 << 20, "the pod's file still takes its space");
    Ok(())
}

/// The inodes run out while the agent is away, so it has to measure pods that it has only just adopted.
#[tokio::test]
async fn a_lack_of_inodes_evicts_the_pod_with_the_most_files() -> Result<()> {
    let cluster = Cluster::with_pods("inodes", 1, Runtime::Auto, &["busybox"]).await?;
    let state = mount_disk(&cluster, &format!("size=256m,nr_inodes={INODES}")).await?;
    let bystander =
        pod("bystander", "dd if=/dev/zero of=/data/file bs=1M count=8; cd /tmp; touch $(seq 100)");
    start(&cluster, &[bystander, pod("victim", "cd /data; touch $(seq 2000)")])?;
    await_pressure(&cluster, DISK_PRESSURE, "False ")?;

    cluster.lab.kill(Role::Agent, &NODE)?;
    let left = INODES / 40;
    on_node(
        &cluster,
        &format!("cd {state}; mkdir ballast; cd ballast; touch $(seq $(($(stat -f -c %d .) - {left})))"),
    )?;
    cluster.lab.revive().await?;
    await_eviction(&cluster, "victim", &format!("inodes. Threshold quantity: {},", INODES / 20))?;
    await_pressure(&cluster, DISK_PRESSURE, "True NoSchedule")?;
    let free: u32 = on_node(&cluster, &format!("stat -f -c %d {state}"))?.trim().parse()?;
    ensure!(free > 2000, "{free} inodes are free");
    cluster.pod("bystander").await_value("{.status.phase} {..restartCount}", "Running 0")?;
    let evicted = evicted(&cluster.lab.log(Role::Agent, &NODE))?;
    ensure!(evicted == ["victim"], "{evicted:?}");
    cluster.passed()
}

#[tokio::test]
async fn memory_pressure_evicts_by_request_priority_and_usage() -> Result<()> {
    let cluster = Cluster::with_pods("memory", 1, Runtime::Auto, &["busybox"]).await?;
    let order = ["leaving", "large", "small", "important", "modest"];
    let _agent = all_are_evicted_in_order(&cluster, "memory.available", "memory", order)?;
    await_pressure(&cluster, MEMORY_PRESSURE, "True NoSchedule")?;
    new_pods_stay_away(&cluster, MEMORY_PRESSURE)?;

    // The first is not BestEffort, and the second has the toleration of a DaemonSet's pods.
    let (mut burstable, mut tolerant) = (pod("burstable", "true"), pod("tolerant", "true"));
    burstable["spec"]["nodeName"] = json!("node-1");
    burstable["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "10m"}});
    tolerant["spec"]["tolerations"] =
        json!([{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]);
    for (name, pod) in [("burstable", burstable), ("tolerant", tolerant)] {
        cluster.kubectl.apply(&pod.to_string())?;
        cluster.pod(name).wait("its admission", || {
            let status = cluster.pod(name).get("{.status.phase} {.status.message}")?;
            ensure!(status == "Running " || status.contains("low on resource"), "{status}");
            Ok(())
        })?;
    }
    cluster.passed()
}

#[tokio::test]
async fn pid_pressure_evicts_by_priority_and_number_of_processes() -> Result<()> {
    let cluster = Cluster::with_pods("pids", 1, Runtime::Auto, &["busybox"]).await?;
    let order = ["modest", "leaving", "large", "small", "important"];
    let _agent = all_are_evicted_in_order(&cluster, "pid.available", "pids", order)?;
    await_pressure(&cluster, PID_PRESSURE, "True NoSchedule")?;
    new_pods_stay_away(&cluster, PID_PRESSURE)?;
    cluster.passed()
}

/// Memory and process IDs are the machine's, so the threshold is one that no eviction can satisfy. `vm` has real pressure.
fn all_are_evicted_in_order(
    cluster: &Cluster,
    signal: &str,
    resource: &str,
    order: [&str; 5],
) -> Result<Background> {
    cluster.kubectl.ok(&["create", "priorityclass", "important", "--value=1000"])?;
    let user = |name, amount| {
        let memory = format!("dd if=/dev/zero of=/dev/shm/file bs=1M count={amount}");
        pod(name, &format!("{memory}; for _ in $(seq {amount}); do sleep infinity & done"))
    };
    let (mut critical, mut important, mut modest) =
        (user("critical", 40), user("important", 36), user("modest", 32));
    critical["spec"]["priorityClassName"] = json!("system-node-critical");
    important["spec"]["priorityClassName"] = json!("important");
    modest["spec"]["containers"][0]["resources"] = json!({"requests": {"memory": "128Mi"}});
    let mut leaving = user("leaving", 24);
    leaving["spec"]["containers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 600}}});
    leaving["spec"]["terminationGracePeriodSeconds"] = json!(600);
    start(cluster, &[critical, important, modest, leaving, user("large", 12), user("small", 1)])?;
    cluster.kubectl.ok(&["delete", "pod/leaving", "--wait=false"])?;
    cluster.pod("leaving").await_event("Killing", "Stopping container")?;

    let log = tempfile::NamedTempFile::new()?;
    // As in a kubelet, only the spelling `100%` switches a signal off.
    let agent = restart_agent(cluster, &format!("{signal}<100.0%"), log.path())?;
    await_eviction(cluster, order[4], &format!("{resource}. "))?;
    let evicted = evicted(log.path())?;
    ensure!(evicted == order, "{evicted:?}");
    cluster.kubectl.ok(&["wait", "pod/leaving", "--for=delete", "--timeout=90s"])?;
    cluster.pod("critical").await_value("{.status.phase} {..restartCount}", "Running 0")?;
    Ok(agent)
}

/// Moves the agent's state directory to a tmpfs with these options, and returns its path.
pub(super) async fn mount_disk(cluster: &Cluster, options: &str) -> Result<String> {
    mount_disk_with(cluster, &format!("mount -t tmpfs -o {options},mode=700 disk /run/disk")).await
}

/// The same for the file system that a command mounts at `/run/disk`.
pub(super) async fn mount_disk_with(cluster: &Cluster, mount: &str) -> Result<String> {
    let state = cluster.lab.state_dir(&NODE).display().to_string();
    cluster.lab.kill(Role::Agent, &NODE)?;
    // The processes that outlive an agent would listen at sockets that the new file system hides.
    on_node(cluster, &format!("{} agent --cleanup --state-dir {state}", cluster.lab.program().display()))?;
    on_node(
        cluster,
        &format!("mkdir /run/disk && {mount} && cp -a {state}/. /run/disk && mount --bind /run/disk {state}"),
    )?;
    cluster.lab.revive().await?;
    Ok(state)
}

/// Replaces the node's agent by one with this `--eviction-hard`.
pub(super) fn restart_agent(cluster: &Cluster, thresholds: &str, log: &Path) -> Result<Background> {
    restart_agent_with(cluster, &["--eviction-hard", thresholds], log)
}

pub(super) fn restart_agent_with(cluster: &Cluster, flags: &[&str], log: &Path) -> Result<Background> {
    let pid = cluster.lab.process(Role::Agent, &NODE)?.running.pid;
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    let (mut command, log) = (cluster.lab.exec(&NODE, "env"), File::create(log)?);
    command.args(line.split_terminator('\0')).args(flags);
    command.stdout(log.try_clone()?).stderr(log);
    Background::start(command)
}

/// The pods that an agent has evicted according to its log, in that order.
pub(super) fn evicted(log: &Path) -> Result<Vec<String>> {
    let log = std::fs::read_to_string(log)?;
    let name = |line: &str| Some(line.split_once("evicting pod pod=\"")?.1.split_once('"')?.0.to_owned());
    Ok(log.lines().filter_map(name).collect())
}

/// A pod with an emptyDir at `/data`, which runs a script and then waits for its stop signal.
pub(super) fn pod(name: &str, script: &str) -> Value {
    let script = format!("set -e; trap exit TERM; {script}; echo done; sleep infinity & wait");
    let container = json!({"name": "main", "image": "localhost/busybox:debian", "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [container], "volumes": [{"name": "data", "emptyDir": {}}]}})
}

/// Creates pods of [`pod`], and waits until their scripts have ended.
pub(super) fn start(cluster: &Cluster, pods: &[Value]) -> Result<()> {
    cluster.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string())?;
    for pod in pods {
        let pod = cluster.pod(pod["metadata"]["name"].as_str().context("no name")?);
        pod.wait("the end of its script", || {
            let log = pod.logs(&[])?;
            ensure!(log.contains("done"), "{log}");
            Ok(())
        })?;
    }
    Ok(())
}

/// The free bytes of the file system at a path of the node.
pub(super) fn available(cluster: &Cluster, path: &str) -> Result<u64> {
    Ok(on_node(cluster, &format!("echo $(($(stat -f -c '%a * %S' {path})))"))?.trim().parse()?)
}

/// Waits for the status of the Node's condition, followed by the effect of its taint.
pub(super) fn await_pressure(cluster: &Cluster, (condition, taint): Pressure, wanted: &str) -> Result<()> {
    let status = format!(r#"{{.status.conditions[?(@.type=="{condition}")].status}}"#);
    let effect = format!(r#"{{.spec.taints[?(@.key=="node.kubernetes.io/{taint}")].effect}}"#);
    cluster.api().await_value(&["node/node-1"], &format!("{status} {effect}"), wanted)
}

/// Waits until a pod says in its status and in an event that it was evicted. `cause` begins with the resource.
pub(super) fn await_eviction(cluster: &Cluster, name: &str, cause: &str) -> Result<()> {
    let victim = cluster.pod(name);
    let status =
        r#"{.status.phase} {.status.reason} {.status.conditions[?(@.type=="DisruptionTarget")].reason}"#;
    victim.await_value(status, "Failed Evicted TerminationByKubelet")?;
    let cause = format!("The node was low on resource: {cause}");
    let message = victim.get("{.status.message}")?;
    ensure!(message.starts_with(&cause), "{message}");
    victim.await_event("Evicted", &cause)
}

/// The condition lasts for five minutes after the resource has come back.
fn new_pods_stay_away(cluster: &Cluster, (condition, _): Pressure) -> Result<()> {
    let mut bound = pod("bound", "true");
    bound["spec"]["nodeName"] = json!("node-1");
    for pod in [pod("unbound", "true"), bound] {
        cluster.kubectl.apply(&pod.to_string())?;
    }
    cluster.pod("unbound").await_event("FailedScheduling", "untolerated taint")?;
    let bound = cluster.pod("bound");
    bound.await_value("{.status.phase} {.status.reason}", "Failed Evicted")?;
    bound.await_event("Evicted", &format!("The node had condition: [{condition}]"))
}
