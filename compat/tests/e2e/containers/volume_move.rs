//! `litek8s volume move` between a public node and one behind NAT, with a fault in the middle of each copy.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Home, Layout, Member, Role, Runtime};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::local_path::{await_listed, volume};

const TIMEOUT: Duration = Duration::from_secs(120);
const FILL: &str = "cd /data && mkdir d && touch .ends && dd if=/dev/urandom of=rows bs=1M count=48 && ln rows d/same && ln -s rows link \
    && mkfifo fifo && dd if=rows of=holes bs=4k count=1 seek=999999 && chown 70:71 d && chmod 2750 d && sync -f .";
const DESCRIBE: &str =
    "cd /data && stat -c '%N %A %u %g %h %Y' . * d/* && md5sum rows && stat -c '%s %b' holes";

#[tokio::test]
async fn a_volume_moves_behind_nat_and_back_through_faults() -> Result<()> {
    let layout = Layout { homes: vec![Home { nodes: 1, ..Home::default() }], ..Layout::lan(1) };
    let cluster = Cluster::with_lossy_disks("volmove", layout, Runtime::Auto, &["busybox"]).await?;
    apply(&cluster)?;
    cluster.pod("db-0").await_ready()?;
    cluster.pod("db-0").shell(FILL)?;
    let files = cluster.pod("db-0").shell(DESCRIBE)?;
    let await_pod_on = |node: &str| -> Result<()> {
        cluster.pod("db-0").await_output(DESCRIBE, &files)?;
        ensure!(cluster.kubectl.json(&["get", "pod", "db-0"])?["spec"]["nodeName"] == node);
        Ok(())
    };
    let there = format!("move default/data-db-0 --to node-2 --folder {}", folder(&cluster, 2));
    refused(&cluster, "move default/data-db-0 --to node-2", "does not list a folder")?;
    refused(&cluster, &there, "pass --evict")?;
    ensure!(cluster.kubectl.ok(&["get", "--raw", "/api/v1/nodes/node-2/proxy/volumes/receive"]).is_err());

    shell(&cluster, 2, "mkdir /run/small && mount -t tmpfs -o size=8m small /run/small")?;
    let uid = cluster.pod("db-0").get("{.metadata.uid}")?;
    refused(&cluster, "move default/data-db-0 --to node-2 --folder /run/small --evict", "too full")?;

    let there = format!("{there} --evict");
    allow(&cluster, 4)?;
    let killed = Running::start(&cluster, &there)?;
    await_partial(&cluster, 1)?;
    drop(killed);
    await_listed(&cluster, "node-1 Moving to node-2 Present")?;
    // A finished copy outlasts the cancellation if its source is gone.
    let entry = shell(&cluster, 1, "mv $F/default $F/away && basename $F/pvc-*")?;
    shell(&cluster, 2, &format!("mkdir $F/{entry}"))?;
    volume(&cluster, "move default/data-db-0 --cancel")?;
    await_listed(&cluster, "node-2 Orphan Present")?;
    shell(&cluster, 2, "rmdir $F/pvc-*")?;
    shell(&cluster, 1, "mv $F/away $F/default")?;

    // No connection may carry the whole volume, so each has to continue the one before.
    allow(&cluster, 22)?;
    let mut running = Running::start(&cluster, &there)?;
    await_partial(&cluster, 17)?;
    shell(&cluster, 2, "sync -f $F")?;
    cluster.lab.reboot(&Member::Node(2)).await?;
    allow(&cluster, 20)?;
    await_partial(&cluster, 30)?;
    ensure!(cluster.pod("db-0").get("{.metadata.uid}{.metadata.deletionTimestamp}")? == uid);
    cluster.pod("db-0").shell("touch /linger")?;
    cluster.lab.kill(Role::Agent, &Member::Node(1))?;
    allow(&cluster, 32)?;
    cluster.lab.revive().await?;

    within(TIMEOUT, "the eviction", || {
        ensure!(!cluster.pod("db-0").get("{.metadata.deletionTimestamp}")?.is_empty());
        Ok(())
    })?;
    running.interrupt()?;
    let volumes = cluster.kubectl.json(&["get", "pv"])?;
    ensure!(
        volumes["items"][0]["metadata"]["annotations"]["litek8s.dev/local-path-move"].is_null(),
        "{volumes}"
    );
    // The container may end before this command does.
    drop(cluster.pod("db-0").shell("rm /linger"));
    cluster.pod("db-0").await_output("cat /data/.ends", "x")?;
    await_pod_on("node-1").context("a move that was interrupted in the pause")?;

    allow(&cluster, 1)?;
    volume(&cluster, &there.replace("--evict", "--prepare"))?;
    await_listed(&cluster, "node-1 Moving to node-2 Present")?;
    volume(&cluster, &there)?;
    cluster.lab.reboot(&Member::Node(2)).await?;
    await_pod_on("node-2").context("a power cut after the move")?;
    cluster.pod("db-0").await_output("cat /data/.ends", "xx").context("what the pod wrote as it ended")?;
    await_listed(&cluster, "node-1 Deleted Trash")?;
    shell(&cluster, 1, "test ! -e $F/default/data-db-0")?;
    ensure!(shell(&cluster, 2, "test -f $F/default/data-db-0/rows && ls -A $F/.trash")?.is_empty());

    // The older copy in the first node's trash must not come back. Without a path, the files pass through the command.
    filter(&cluster, 2, "input", "tcp dport 10250 reject with tcp reset")?;
    cluster.pod("db-0").shell("echo -n newer >/data/holes")?;
    volume(&cluster, "move default/data-db-0 --to node-1 --evict")?;
    cluster.pod("db-0").await_output("head -c 9 /data/holes", "newer")?;
    await_listed(&cluster, "node-1 Bound Present")?;
    cluster.passed()
}

/// Lets the kubelet's port of the first node send so many more MiB. Then it is silent.
fn allow(cluster: &Cluster, mib: u32) -> Result<()> {
    filter(cluster, 1, "output", &format!("tcp sport 10250 quota over {mib} mbytes drop"))
}

/// Replaces the test's one rule on a node.
fn filter(cluster: &Cluster, node: u8, hook: &str, rule: &str) -> Result<()> {
    let table = format!("table inet own {{ chain own {{ type filter hook {hook} priority 0; {rule}; }}; }}");
    shell(cluster, node, &format!("nft 'add table inet own; delete table inet own; {table}'")).map(drop)
}

/// Waits until the second node has so many MiB. The file has its full length from the start.
fn await_partial(cluster: &Cluster, mib: u32) -> Result<()> {
    let script = format!(
        "blocks=$(stat -c %b $F/.trash/*.incoming/data/rows); echo $blocks; test $blocks -ge {}",
        (mib << 20) / 512
    );
    within(TIMEOUT, "a part of the copy", || shell(cluster, 2, &script)).map(drop)
}

/// A command. Dropping it kills it.
struct Running(Child);

impl Running {
    fn start(cluster: &Cluster, arguments: &str) -> Result<Self> {
        let mut command = Command::new(cluster.program());
        command.arg("volume").args(arguments.split(' ')).env("KUBECONFIG", cluster.lab.kubeconfig());
        Ok(Self(command.stdout(Stdio::null()).spawn()?))
    }

    fn interrupt(&mut self) -> Result<()> {
        kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGINT)?;
        let status = eventually("the command's end", || self.0.try_wait()?.context("it runs"))?;
        ensure!(status.code() == Some(1), "{status}");
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

/// A StatefulSet whose volume has a `pathPattern`, in the only folder that k3s' ConfigMap lists.
fn apply(cluster: &Cluster) -> Result<()> {
    let config = json!({"nodePathMap": [{"node": "node-1", "paths": [folder(cluster, 1)]}]});
    let manifests = format!(
        r#"
apiVersion: v1
kind: ConfigMap
metadata: {{name: local-path-config, namespace: kube-system}}
data: {{config.json: '{config}'}}
---{WORKLOAD}"#
    );
    cluster.kubectl.apply(&manifests).map(drop)
}

const WORKLOAD: &str = r#"
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: named}
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
parameters: {pathPattern: "{{ .PVC.Namespace }}/{{ .PVC.Name }}"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 300
      containers:
      - name: main
        image: localhost/busybox:debian
        command: [sh, -c, "trap 'while [ -e /linger ]; do sleep 0.1; done; echo -n x >>/data/.ends; exit' TERM; sleep infinity & wait"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: named, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

fn folder(cluster: &Cluster, node: u8) -> String {
    cluster.lab.state_dir(&Member::Node(node)).join("disk").display().to_string()
}

/// Runs a script on a node, with its folder in `$F`.
fn shell(cluster: &Cluster, node: u8, script: &str) -> Result<String> {
    let script = format!("F={}; {script}", folder(cluster, node));
    let output = cluster.lab.exec(&Member::Node(node), "sh").args(["-c", &script]).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn refused(cluster: &Cluster, arguments: &str, cause: &str) -> Result<()> {
    let error = volume(cluster, arguments).err().with_context(|| format!("{arguments} has succeeded"))?;
    ensure!(error.to_string().contains(cause), "{error}");
    Ok(())
}
