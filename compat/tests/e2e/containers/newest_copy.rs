//! An application with one replica and a volume, whose owner runs the commands of events and of `doctor` as they are printed.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Member, Role, Runtime};
use serde_json::{Value, json};

use super::local_path::{await_listed, volume};
use super::on_node;

#[tokio::test]
async fn a_restored_server_serves_neither_old_nor_empty_data() -> Result<()> {
    let cluster = Cluster::with_pods("newest", 2, Runtime::Auto, &["busybox"]).await?;
    start(&cluster, "db", "yesterday")?;
    a_second_pod_changes_no_owner(&cluster)?;
    save_server(&cluster)?;

    cluster.kubectl.ok(&["taint", "node", "node-2", "relay:NoSchedule"])?;
    let refusal = volume(&cluster, "move data-db-0 --to node-2 --evict").err().context("it has moved")?;
    ensure!(refusal.to_string().contains("does not tolerate the taint relay"), "{refusal}");
    cluster.kubectl.ok(&["taint", "node", "node-2", "relay-"])?;
    volume(&cluster, "move data-db-0 --to node-2 --evict")?;
    start(&cluster, "young", "new")?;
    write(&cluster, "db", "today")?;
    await_no_advice(&cluster)?;

    restore_server(&cluster)?;
    cluster.lab.revive().await?;
    cluster.pod("db-0").await_event("FailedMount", "has newer data at node-2")?;
    let refusal = volume(&cluster, "move data-db-0 --to node-2 --evict").err().context("it has moved")?;
    ensure!(refusal.to_string().contains("has newer data"), "{refusal}");
    let rebind = advice(&cluster, "NewerCopy")?;
    without_inventories(&cluster, || {
        let refusal = volume(&cluster, "move data-db-0 --to node-2 --evict").err().context("it has moved")?;
        ensure!(refusal.to_string().contains("has newer data"), "{refusal}");
        follow(&cluster, &rebind)?;
        await_rows(&cluster, "db", "today")
    })?;

    let restore = advice(&cluster, "OrphanedVolume")?;
    apply(&cluster, "young")?;
    advice(&cluster, "ProvisioningFailed")?;
    follow(&cluster, &restore)?;
    await_rows(&cluster, "db", "today")?;
    await_rows(&cluster, "young", "new")?;
    await_no_advice(&cluster)?;
    cluster.passed()
}

pub(super) fn save_server(cluster: &Cluster) -> Result<()> {
    let data = cluster.lab.data_dir(&Member::Server).display().to_string();
    let server = cluster.kubectl.ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"])?;
    save_snapshot(cluster, &server, &data)
}

/// Leaves the server stopped.
pub(super) fn restore_server(cluster: &Cluster) -> Result<()> {
    let data = cluster.lab.data_dir(&Member::Server).display().to_string();
    cluster.lab.kill(Role::Apiserver, &Member::Server)?;
    std::fs::rename(&data, format!("{data}.lost"))?;
    restore_snapshot(cluster, &data)
}

/// Runs `steps` while no Node has a generation, as between a server's restore and the agents' next writes.
fn without_inventories(cluster: &Cluster, steps: impl FnOnce() -> Result<()>) -> Result<()> {
    const INVENTORY: &str = "litek8s.dev/local-path-inventory";
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["nodes"]});
    let policy = json!({
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": format!("!('{INVENTORY}' in object.metadata.annotations)")}],
    });
    let binding = json!({"policyName": "stale", "validationActions": ["Deny"]});
    for (kind, spec) in [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)]
    {
        let version = "admissionregistration.k8s.io/v1";
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": "stale"}, "spec": spec});
        cluster.kubectl.apply(&object.to_string())?;
    }
    eventually("the policy to apply", || {
        let set = format!("{INVENTORY}=");
        let written =
            cluster.kubectl.ok(&["annotate", "node/node-1", "--overwrite", "--dry-run=server", &set]);
        written.err().context("the annotation is accepted")
    })?;
    cluster.kubectl.ok(&["annotate", "nodes", "--all", &format!("{INVENTORY}-")])?;
    steps()?;
    cluster.kubectl.ok(&["delete", "validatingadmissionpolicybinding", "stale"]).map(drop)
}

fn a_second_pod_changes_no_owner(cluster: &Cluster) -> Result<()> {
    cluster.pod("db-0").shell("chmod 600 /data/rows")?;
    start_visitor(cluster, "db")?;
    let owners = cluster.pod("db-0").shell("stat -c '%a %g' /data/rows")?;
    ensure!(owners == "600 999\n", "{owners}");
    cluster.kubectl.ok(&["delete", "pod", "visitor", "--timeout=90s"]).map(drop)
}

mod long {
    use super::*;
    use crate::containers::NODE;
    use crate::containers::eviction::{DISK_PRESSURE, await_pressure, mount_disk};

    #[tokio::test]
    async fn a_backup_replaces_a_lost_directory_and_a_lost_node() -> Result<()> {
        let cluster = Cluster::with_pods("rebind", 2, Runtime::Auto, &["busybox"]).await?;
        start(&cluster, "db", "lost")?;
        let [first, second] = [NODE, Member::Node(2)].map(|node| cluster.lab.state_dir(&node));
        let path = cluster.kubectl.ok(&["get", "pv", "-o", "jsonpath={.items[0].spec.local.path}"])?;
        on_node(&cluster, &format!("rm -r {path} {}/volumes", first.display()))?;
        cluster.kubectl.ok(&["delete", "pod", "db-0", "--timeout=90s"])?;
        cluster.pod("db-0").await_event("FailedMount", "is missing")?;
        await_listed(&cluster, "Bound Missing")?;
        ensure!(volume(&cluster, "rebind data-db-0").is_err());
        on_node(&cluster, &format!("mkdir {path} && echo -n un >{path}/rows"))?;
        cluster
            .pod("db-0")
            .await_event("FailedMount", "complete, run `litek8s volume rebind default/data-db-0`")?;
        on_node(&cluster, &format!("echo -n packed >>{path}/rows"))?;
        volume(&cluster, "rebind default/data-db-0")?;
        await_rows(&cluster, "db", "unpacked")?;

        cluster.lab.power_off(&NODE).await?;
        let backup = second.join("backup");
        std::fs::create_dir(&backup)?;
        std::fs::write(backup.join("rows"), "backup")?;
        let fix = advice(&cluster, "VolumeOnLostNode")?;
        follow(&cluster, &fix.replace("NODE", "node-2").replace("DIR", &backup.to_string_lossy()))?;
        await_rows(&cluster, "db", "backup")?;

        cluster.lab.start(&NODE).await?;
        let fix = advice(&cluster, "OlderCopy")?;
        eventually("the node to take pods", || follow(&cluster, &fix))?;
        await_rows(&cluster, "db", "unpacked")?;
        ensure!(backup.join("rows").exists());
        cluster.passed()
    }

    #[tokio::test]
    async fn a_rebind_chooses_no_copy_while_a_silent_node_may_have_a_newer_one() -> Result<()> {
        let cluster = Cluster::with_pods("rebindoff", 2, Runtime::Auto, &["busybox"]).await?;
        let other = Member::Node(2);
        start(&cluster, "db", "yesterday")?;
        save_server(&cluster)?;

        cluster.kubectl.ok(&["scale", "statefulset/db", "--replicas=0"])?;
        cluster.kubectl.ok(&["wait", "--for=delete", "pod/db-0", "--timeout=90s"])?;
        cluster.lab.power_off(&NODE).await?;
        let directory = cluster.lab.state_dir(&other).join("backup");
        std::fs::create_dir(&directory)?;
        volume(&cluster, &format!("rebind data-db-0 --node node-2 --directory {}", directory.display()))?;
        cluster.kubectl.ok(&["scale", "statefulset/db", "--replicas=1"])?;
        write(&cluster, "db", "today")?;

        // Only node-2 knows of the rebind.
        cluster.lab.power_off(&other).await?;
        restore_server(&cluster)?;
        cluster.lab.revive_server().await?;
        cluster.lab.start(&NODE).await?;
        await_listed(&cluster, "Bound Present")?;
        let refusal = volume(&cluster, "rebind data-db-0 --evict").err().context("it took the old copy")?;
        ensure!(
            refusal.to_string().contains("newer data of default/data-db-0 may be on node-2"),
            "{refusal}"
        );

        cluster.lab.start(&other).await?;
        let fix = advice(&cluster, "NewerCopy")?;
        eventually("the node to take pods", || follow(&cluster, &fix))?;
        await_rows(&cluster, "db", "today")?;
        cluster.passed()
    }

    const RESTORE: &str = "litek8s restore claim default/data-db-0";

    #[tokio::test]
    async fn a_restore_chooses_no_copy_while_a_node_is_silent() -> Result<()> {
        let cluster = Cluster::with_pods("restoreoff", 2, Runtime::Auto, &["busybox"]).await?;
        start(&cluster, "db", "precious")?;
        cluster.kubectl.ok(&["delete", "statefulset/db", "pvc/data-db-0", "--timeout=90s"])?;
        await_listed(&cluster, "Deleted Trash")?;
        cluster.lab.power_off(&Member::Node(2)).await?;

        let refusal = restore(&cluster, RESTORE).err().context("it has chosen")?.to_string();
        ensure!(refusal.contains("node-2 does not answer, and may have newer data"), "{refusal}");
        let (_, point) = refusal.trim().rsplit_once("--point ").context("no restore point is named")?;
        restore(&cluster, &format!("{RESTORE} --point {point}"))?;
        apply(&cluster, "db")?;
        await_rows(&cluster, "db", "precious")?;
        cluster.passed()
    }

    #[tokio::test]
    async fn a_deleted_volume_is_restored_beside_an_unused_backup() -> Result<()> {
        let cluster = Cluster::with_pods("restoretwin", 1, Runtime::Auto, &["busybox"]).await?;
        start(&cluster, "db", "precious")?;
        let path = cluster.kubectl.ok(&["get", "pv", "-o", "jsonpath={.items[0].spec.local.path}"])?;
        // What `restore claim` leaves when it is interrupted after unpacking.
        on_node(&cluster, &format!("mkdir {path}_restored-617fdead-0"))?;
        cluster.kubectl.ok(&["delete", "statefulset/db", "pvc/data-db-0", "--timeout=90s"])?;
        await_listed(&cluster, "Deleted Trash")?;

        let plan = restore(&cluster, RESTORE)?;
        ensure!(plan.contains("will be restored from the copy in the trash"), "{plan}");
        apply(&cluster, "db")?;
        await_rows(&cluster, "db", "precious")?;
        cluster.passed()
    }

    #[tokio::test]
    async fn a_renamed_node_gets_its_volume_back() -> Result<()> {
        let cluster = Cluster::with_pods("rebindname", 1, Runtime::Auto, &["busybox"]).await?;
        start(&cluster, "db", "precious")?;
        let pid = cluster.lab.process(Role::Agent, &NODE)?.running.pid;
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
        cluster.lab.kill(Role::Agent, &NODE)?;
        let mut command = cluster.lab.exec(&NODE, "env");
        command.args(line.split_terminator('\0').map(|word| if word == "node-1" { "attic" } else { word }));
        let _agent = litek8s_compat::Background::start(command)?;
        follow(&cluster, &advice(&cluster, "VolumeOnOtherNode")?)?;
        await_rows(&cluster, "db", "precious")?;
        await_no_advice(&cluster)?;
        cluster.passed()
    }

    #[tokio::test]
    async fn a_claim_that_fills_the_disk_stops_only_its_own_application() -> Result<()> {
        let cluster = Cluster::with_pods("fullclaim", 1, Runtime::Auto, &["busybox"]).await?;
        mount_disk(&cluster, "size=200m").await?;
        start(&cluster, "db", "precious")?;
        start(&cluster, "films", "few")?;
        let uid = cluster.pod("db-0").get("{.metadata.uid}")?;
        // It crosses the threshold of 10 MiB slowly, because a fast writer would be stopped there.
        let leave =
            |bytes| format!("fallocate -l $(($(stat -fc '%a * %S' /data) - {bytes})) /data/{bytes}.film");
        cluster.pod("films-0").shell(&format!("{}; sleep 5; {}", leave(12_000_000), leave(8_000_000)))?;
        advice(&cluster, "ClaimsFillDisk")?;
        ensure!(doctor(&cluster)?.contains("the PVC default/data-films-0 uses"));
        cluster.pod("films-0").shell("fallocate -l 2000000 /data/2.film")?;
        cluster.pod("films-0").await_event("FailedMount", "was filling the node's disk")?;
        await_pressure(&cluster, DISK_PRESSURE, "False ")?;
        start_visitor(&cluster, "films")?;
        cluster.pod("visitor").shell("rm /data/*.film")?;
        await_rows(&cluster, "films", "few")?;
        await_rows(&cluster, "db", "precious")?;
        ensure!(cluster.pod("db-0").get("{.metadata.uid}")? == uid);
        await_no_advice(&cluster)?;
        cluster.passed()
    }
}

fn pod_spec(group: u32) -> Value {
    let first = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-1"]}]});
    json!({
        "securityContext": {"fsGroup": group},
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": first}]}},
        "containers": [{
            "name": "main", "image": "localhost/busybox:debian", "command": ["sh", "-c", "trap exit TERM; sleep infinity & wait"],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }],
    })
}

fn apply(cluster: &Cluster, app: &str) -> Result<()> {
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": app},
        "spec": {
            "selector": {"matchLabels": {"app": app}},
            "template": {"metadata": {"labels": {"app": app}}, "spec": pod_spec(999)},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
        },
    });
    cluster.kubectl.apply(&set.to_string()).map(drop)
}

fn start(cluster: &Cluster, app: &str, rows: &str) -> Result<()> {
    apply(cluster, app)?;
    write(cluster, app, rows)
}

/// A pod without a controller, with another `fsGroup` and the application's claim.
fn start_visitor(cluster: &Cluster, app: &str) -> Result<()> {
    let mut spec = pod_spec(568);
    spec["volumes"] =
        json!([{"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{app}-0")}}]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "visitor"}, "spec": spec});
    cluster.kubectl.apply(&pod.to_string())?;
    cluster.pod("visitor").await_ready()
}

fn write(cluster: &Cluster, app: &str, rows: &str) -> Result<()> {
    cluster.pod(&format!("{app}-0")).await_output(&format!("echo -n {rows} | tee /data/rows"), rows)
}

fn await_rows(cluster: &Cluster, app: &str, rows: &str) -> Result<()> {
    cluster.pod(&format!("{app}-0")).await_output("cat /data/rows", rows)
}

/// Saves a snapshot of the `server` whose data directory is `data`.
pub(crate) fn save_snapshot(cluster: &Cluster, server: &str, data: &str) -> Result<()> {
    let token = format!("{data}/server-token");
    with_snapshot(cluster, &["server", "snapshot", "save", "--server", server, "--token-file", &token])
}

/// Restores that snapshot into `data`.
pub(crate) fn restore_snapshot(cluster: &Cluster, data: &str) -> Result<()> {
    with_snapshot(
        cluster,
        &["restore", "cluster", "--data-dir", data, "--node-name", "server", "--yes", "--snapshot"],
    )
}

/// Runs a command whose `arguments` are followed by the snapshot's file.
fn with_snapshot(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let [file, passphrase] =
        ["snapshot", "passphrase"].map(|name| cluster.lab.data_dir(&Member::Server).with_extension(name));
    std::fs::write(&passphrase, "a long passphrase")?;
    std::fs::set_permissions(&passphrase, PermissionsExt::from_mode(0o600))?;
    let mut command = Command::new(cluster.program());
    let output = command.args(arguments).arg(file).arg("--passphrase-file").arg(passphrase).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

pub(crate) fn doctor(cluster: &Cluster) -> Result<String> {
    let mut command = Command::new(cluster.program());
    let output =
        command.args(["doctor", "--no-probes"]).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
    ensure!(!output.stdout.is_empty(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// The fix of the finding with this reason, once `doctor` has it. A silent node fails after 40 s.
pub(crate) fn advice(cluster: &Cluster, reason: &str) -> Result<String> {
    within(Duration::from_secs(120), reason, || {
        let text = doctor(cluster)?;
        let mut lines = text.lines().skip_while(|line| line.starts_with(' ') || !line.contains(reason));
        let fix = lines.find(|line| line.contains("fix: ")).map(str::to_owned);
        fix.context(text)
    })
}

fn await_no_advice(cluster: &Cluster) -> Result<()> {
    eventually("no finding about volumes", || {
        let text = doctor(cluster)?;
        ensure!(!text.contains("litek8s volume") && !text.contains("litek8s restore claim"), "{text}");
        Ok(())
    })
}

/// Runs the commands of a fix, except for the alternative of discarding the data.
pub(crate) fn follow(cluster: &Cluster, fix: &str) -> Result<()> {
    for command in fix.split('`').skip(1).step_by(2) {
        match command.strip_prefix("kubectl ") {
            Some(arguments) => cluster.kubectl.ok(&Vec::from_iter(arguments.split(' ')))?,
            None if command.starts_with("litek8s restore discard ") => continue,
            None if command.starts_with("litek8s restore ") => restore(cluster, command)?,
            None => volume(cluster, command.trim_start_matches("litek8s volume "))?,
        };
    }
    Ok(())
}

/// Runs a line that begins with `litek8s restore`, and agrees to its plan.
pub(crate) fn restore(cluster: &Cluster, line: &str) -> Result<String> {
    let mut command = Command::new(cluster.program());
    command.args(line.split(' ').skip(1)).arg("--yes").env("KUBECONFIG", cluster.lab.kubeconfig());
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
