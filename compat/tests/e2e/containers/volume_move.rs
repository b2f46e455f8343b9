//! `litek8s volume move` between a public node and one behind NAT, with a fault in the middle of each copy.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Home, Layout, Member, Role, Runtime};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::local_path::{await_listed, volume};

const FILL: &str = "cd /data && mkdir d && dd if=/dev/urandom of=rows bs=1M count=48 && ln rows d/same && ln -s rows link \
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
    refused(&cluster, &there, "give --evict")?;
    ensure!(cluster.kubectl.ok(&["get", "--raw", "/api/v1/nodes/node-2/proxy/volumes/receive"]).is_err());

    shell(&cluster, 2, "mkdir /run/small && mount -t tmpfs -o size=8m small /run/small")?;
    let uid = cluster.pod("db-0").get("{.metadata.uid}")?;
    refused(&cluster, "move default/data-db-0 --to node-2 --folder /run/small --evict", "too full")?;
    ensure!(cluster.pod("db-0").get("{.metadata.uid}{.metadata.deletionTimestamp}")? == uid);

    let there = format!("{there} --evict");
    drop(Paused::while_copying(&cluster, &there)?);
    cluster.pod("db-0").await_event("FailedScheduling", "is being moved to node-2")?;
    // A finished copy outlasts the cancellation if its source is gone.
    let entry = shell(&cluster, 1, "mv $F/default $F/away && basename $F/pvc-*")?;
    shell(&cluster, 2, &format!("mkdir $F/{entry}"))?;
    volume(&cluster, "move default/data-db-0 --cancel")?;
    await_listed(&cluster, "node-2 Orphan Present")?;
    shell(&cluster, 2, "rmdir $F/pvc-*")?;
    shell(&cluster, 1, "mv $F/away $F/default")?;
    await_pod_on("node-1").context("a source that is back")?;

    drop(Paused::while_copying(&cluster, &there)?);
    await_listed(&cluster, "node-1 Moving to node-2 Present")?;
    let paused = Paused::while_copying(&cluster, &there)?;
    cluster.lab.kill(Role::Agent, &Member::Node(1))?;
    paused.fails()?;
    cluster.lab.revive().await?;
    await_pod_on("node-1").context("a failed move")?;
    let paused = Paused::while_copying(&cluster, &there)?;
    cluster.lab.reboot(&Member::Node(2)).await?;
    paused.fails()?;
    await_pod_on("node-1").context("a move whose target has rebooted")?;

    within(Duration::from_secs(90), "the move", || volume(&cluster, &there))?;
    cluster.lab.reboot(&Member::Node(2)).await?;
    await_pod_on("node-2").context("a power cut after the move")?;
    await_listed(&cluster, "node-1 Deleted Trash")?;
    shell(&cluster, 1, "test ! -e $F/default/data-db-0")?;
    ensure!(shell(&cluster, 2, "test -f $F/default/data-db-0/rows && ls -A $F/.trash")?.is_empty());

    // The older copy in the first node's trash must not come back.
    cluster.pod("db-0").shell("echo -n newer >/data/holes")?;
    volume(&cluster, "move default/data-db-0 --to node-1 --evict")?;
    cluster.pod("db-0").await_output("head -c 9 /data/holes", "newer")?;
    await_listed(&cluster, "node-1 Bound Present")?;
    cluster.passed()
}

/// A command that is stopped with a part of its copy on the second node. Dropping it kills it.
struct Paused(Child);

impl Paused {
    fn while_copying(cluster: &Cluster, arguments: &str) -> Result<Self> {
        let partial = |test: &str| shell(cluster, 2, &format!("test {test} $F/.trash/*.incoming/data/rows"));
        eventually("the end of the last copy", || partial("! -e"))?;
        let mut command = Command::new(cluster.program());
        command.arg("volume").args(arguments.split(' ')).env("KUBECONFIG", cluster.lab.kubeconfig());
        let mut paused = Self(command.stdout(Stdio::null()).spawn()?);
        // It runs only in short steps, so it cannot finish while the node is examined.
        for _ in 0..2000 {
            paused.signal(Signal::SIGCONT)?;
            std::thread::sleep(Duration::from_millis(30));
            paused.signal(Signal::SIGSTOP)?;
            ensure!(paused.0.try_wait()?.is_none(), "the command has ended");
            if partial("-s").is_ok() {
                return Ok(paused);
            }
        }
        bail!("the copy has not begun")
    }

    fn fails(mut self) -> Result<()> {
        self.signal(Signal::SIGCONT)?;
        let status = eventually("the command's end", || self.0.try_wait()?.context("it runs"))?;
        ensure!(!status.success());
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.0.id().cast_signed()), signal)?)
    }
}

impl Drop for Paused {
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
      containers:
      - name: main
        image: localhost/busybox:debian
        command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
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
