//! Volumes as their containers see them.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Role, Runtime};
use serde_json::{Value, json};

use super::eviction::{pod, start};
use super::{NODE, on_node, run_all};
use crate::shared_cluster::installed;

#[tokio::test]
async fn containers_get_their_volumes_and_leave_nothing() -> Result<()> {
    let lab = installed("podvolumes", 1)?.no_node().runtime(Runtime::Auto);
    let cluster = Cluster::of(lab).await?.load(&["busybox"])?;
    cluster.kubectl.apply(include_str!("volumes.yaml"))?;
    run_all(
        &cluster,
        &[
            ("projected", projected_files_follow_the_api),
            ("link", a_sub_path_does_not_follow_a_link_to_the_host),
            ("propagation", a_mount_passes_between_containers),
            ("backup", a_backup_program_finds_the_volumes_in_the_kubelets_root),
            ("size", an_outgrown_claim_is_reported_and_can_be_enlarged),
            ("claim", a_claim_is_writable_by_the_fs_group_and_goes_with_its_pod),
            ("block", a_local_block_volume_is_a_device),
            ("removal", nothing_of_the_pods_stays),
        ],
    )?;
    cluster.passed()
}

#[tokio::test]
async fn a_hung_mount_is_reported_and_blocks_no_deletion() -> Result<()> {
    let cluster = Cluster::with_pods("hungmount", 1, Runtime::Auto, &["busybox"]).await?;
    let on_host = |name: &str, path: &str| with_volume(name, json!({"hostPath": {"path": path}}));
    start(&cluster, &[on_host("adopted", "/run/early/data")])?;
    hang(&cluster, "/run/early")?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    cluster.lab.revive().await?;

    on_node(&cluster, "mkdir -p /run/late/data")?;
    let measured = with_local_volume(&cluster, "measured", "/run/late/data", "Filesystem")?;
    start(
        &cluster,
        &[on_host("restarted", "/run/late/data"), measured, pod("removed", "mkdir /data/inner")],
    )?;
    hang(&cluster, "/run/late")?;
    hang(&cluster, &format!("{}/pods/*/volumes/data/inner", cluster.lab.state_dir(&NODE).display()))?;
    let mut sub_path = on_host("sub-path", "/run");
    sub_path["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = json!("late/data");
    let mut group = with_local_volume(&cluster, "group", "/run/late", "Filesystem")?;
    group["spec"]["securityContext"] = json!({"fsGroup": 2000});
    let items = [on_host("new", "/run/late/data"), sub_path, group];
    cluster.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
    // The command may end with its container.
    let _ = cluster.pod("restarted").shell("kill 1");
    ensure!(from_node(&cluster, "stats/summary")?.contains("measured"));

    let cause = "its file system does not answer";
    for name in ["adopted", "new", "sub-path", "group", "restarted"] {
        cluster.pod(name).await_event("FailedMount", cause)?;
    }
    cluster.pod("measured").await_event("VolumeConditionAbnormal", cause)?;
    cluster.kubectl.ok(&["delete", "pods", "--all", "--timeout=90s"])?;
    on_node(&cluster, "! grep /pods/ /proc/mounts")?;
    cluster.passed()
}

/// Mounts a FUSE file system whose requests nobody reads. It ends with the node's processes.
fn hang(cluster: &Cluster, path: &str) -> Result<()> {
    let mount = format!("mount -ic -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 hung {path}");
    on_node(cluster, &format!("set -e; exec 3<>/dev/fuse; {mount}; sleep 600 >/dev/null 2>&1 &")).map(drop)
}

fn with_volume(name: &str, mut volume: Value) -> Value {
    let mut pod = pod(name, "true");
    volume["name"] = json!("data");
    pod["spec"]["volumes"] = json!([volume]);
    pod
}

/// Creates a `local` PersistentVolume and its claim, and returns a pod that mounts it.
fn with_local_volume(cluster: &Cluster, name: &str, path: &str, mode: &str) -> Result<Value> {
    let node = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-1"]}]});
    let size = json!({"storage": "1Mi"});
    let object = |kind: &str, mut spec: Value| {
        (spec["accessModes"], spec["volumeMode"]) = (json!(["ReadWriteOnce"]), json!(mode));
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
    };
    let volume = json!({"capacity": size, "local": {"path": path}, "nodeAffinity": {"required": {"nodeSelectorTerms": [node]}}});
    let claim = json!({"resources": {"requests": size}, "storageClassName": "", "volumeName": name});
    let items = [object("PersistentVolume", volume), object("PersistentVolumeClaim", claim)];
    cluster.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
    Ok(with_volume(name, json!({"persistentVolumeClaim": {"claimName": name}})))
}

fn from_node(cluster: &Cluster, path: &str) -> Result<String> {
    cluster.api().raw(&format!("/api/v1/nodes/node-1/proxy/{path}"))
}

fn projected_files_follow_the_api(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("projected");
    pod.await_ready()?;
    pod.await_output("cat /all/level /all/password /all/labels", r#"onehunter2tier="front""#)?;
    pod.await_output("echo -n $(stat -Lc %a:%u:%g /all/level /all/token)", "440:0:2000 640:1000:2000")?;
    pod.shell("test -x /image/bin/busybox && touch /all/memory/file && ! touch /all/file")?;
    pod.shell("! head -c 2097152 /dev/zero > /all/memory/file")?;

    cluster.kubectl.ok(&["patch", "configmap", "settings", "-p", r#"{"data": {"level": "two"}}"#])?;
    cluster.kubectl.ok(&["create", "configmap", "later", "--from-literal=extra=three"])?;
    cluster.kubectl.ok(&["label", "pod", "projected", "--overwrite", "tier=back"])?;
    pod.await_output("cat /fixed /all/level /all/extra /all/labels", r#"onetwothreetier="back""#)?;
    cluster.kubectl.ok(&["delete", "configmap", "later"])?;
    pod.await_output("echo -n $(ls /all)", "labels level memory password token")
}

fn a_sub_path_does_not_follow_a_link_to_the_host(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("link");
    pod.await_event("Failed", r#"failed to prepare subPath for volumeMount "shared""#)?;
    pod.await_value("{.status.containerStatuses[0].state.waiting.reason}", "CreateContainerConfigError")
}

fn a_mount_passes_between_containers(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("propagation");
    pod.await_ready()?;
    pod.shell("mkdir /shared/disk && mount -t tmpfs disk /shared/disk && echo -n seen > /shared/disk/file")?;
    let read =
        cluster.kubectl.ok(&["exec", "propagation", "-c", "reader", "--", "cat", "/shared/disk/file"])?;
    ensure!(read == "seen", "{read:?}");
    Ok(())
}

/// As Velero's node agent looks for them, also those of a pod that starts after it.
fn a_backup_program_finds_the_volumes_in_the_kubelets_root(cluster: &Cluster) -> Result<()> {
    let mut backup =
        with_volume("backup", json!({"hostPath": {"path": "/var/lib/kubelet/pods", "type": "Directory"}}));
    backup["spec"]["containers"][0]["volumeMounts"][0]["mountPropagation"] = json!("HostToContainer");
    start(cluster, &[backup])?;
    start(cluster, &[pod("later", "echo -n scratch > /data/file")])?;
    cluster.pod("claim").await_output("echo -n rows > /data/saved", "")?;
    let uid = |name| cluster.api().value(&["pod", name], "{.metadata.uid}");
    let volume =
        cluster.kubectl.ok(&["get", "persistentvolumes", "-o", "jsonpath={.items[0].metadata.name}"])?;
    let (own, later, claim) = (uid("backup")?, uid("later")?, uid("claim")?);
    let script = format!(
        "cd /data && test -d {own} && cat {later}/volumes/*/data/file {claim}/volumes/*/{volume}/of/claim/saved"
    );
    cluster.pod("backup").await_output(&script, "scratchrows")
}

fn an_outgrown_claim_is_reported_and_can_be_enlarged(cluster: &Cluster) -> Result<()> {
    let (claim, api) = ("claim-data", cluster.api());
    cluster.pod("claim").shell("head -c 4194304 /dev/urandom > /data/large && sync /data/large")?;
    await_statistics(cluster, claim, 1 << 20)?;
    eventually("the Event and the Node's figures", || {
        let events =
            ["get", "events", "--field-selector=reason=VolumeOutgrown", "-o", "jsonpath={..message}"];
        let messages = cluster.kubectl.ok(&events)?;
        ensure!(messages.contains("but the PVC asks for only 1"), "{messages}");
        let space = api.value(&["node/node-1"], r"{.metadata.annotations.litek8s\.dev/local-path-space}")?;
        let space: Value = serde_json::from_str(&space)?;
        let used = space["used"][api.value(&["pvc", claim], "{.spec.volumeName}")?].as_u64();
        ensure!(used > Some(4 << 20) && space["disks"][0]["room"].as_u64() > Some(0), "{space}");
        Ok(())
    })?;

    let patch = json!({"spec": {"resources": {"requests": {"storage": "2Mi"}}}}).to_string();
    cluster.kubectl.ok(&["patch", "pvc", claim, "-p", &patch])?;
    await_statistics(cluster, claim, 2 << 20)?;
    let sizes = "jsonpath={.items[*].spec.capacity.storage} {.items[*].status.capacity.storage}";
    let sizes = cluster.kubectl.ok(&["get", "pv,pvc", "-o", sizes])?;
    ensure!(sizes == "2Mi 2Mi", "{sizes}");
    Ok(())
}

/// Only an outgrown claim is sure to be shown, however full the machine's disk is.
fn await_statistics(cluster: &Cluster, claim: &str, capacity: u64) -> Result<()> {
    let series = format!(
        r#"kubelet_volume_stats_capacity_bytes{{namespace="default",persistentvolumeclaim="{claim}"}} {capacity}"#
    );
    eventually("the claim's statistics", || {
        let metrics = from_node(cluster, "metrics")?;
        ensure!(metrics.lines().any(|line| line == series) && metrics.ends_with("# EOF\n"), "{metrics}");
        let summary: Value = serde_json::from_str(&from_node(cluster, "stats/summary")?)?;
        let mut volumes = summary["pods"].as_array().into_iter().flatten().map(|pod| &pod["volume"][0]);
        ensure!(
            volumes.any(|one| one["pvcRef"]["name"] == claim
                && one["capacityBytes"] == capacity
                && one["usedBytes"].as_u64() > Some(4 << 20)),
            "{summary}"
        );
        Ok(())
    })
}

fn a_local_block_volume_is_a_device(cluster: &Cluster) -> Result<()> {
    // A device that is detached while it is open goes with its last user, here with the node.
    let script =
        "set -e; truncate -s 1M /run/disk; device=$(losetup -f --show /run/disk); ln -s $device /run/device
        exec 3<$device; losetup -d $device; sleep 600 >/dev/null 2>&1 &";
    on_node(cluster, script)?;
    let mistaken = with_local_volume(cluster, "mistaken", "/run/device", "Block")?;
    let mut raw = pod("raw", "echo rows | dd of=/dev/data conv=fsync");
    raw["spec"]["volumes"] = mistaken["spec"]["volumes"].clone();
    raw["spec"]["containers"][0]["volumeMounts"] = json!([]);
    raw["spec"]["containers"][0]["volumeDevices"] = json!([{"name": "data", "devicePath": "/dev/data"}]);
    cluster.kubectl.apply(&mistaken.to_string())?;
    start(cluster, &[raw])?;
    ensure!(on_node(cluster, "head -c 4 /run/disk")? == "rows");
    cluster
        .pod("mistaken")
        .await_event("FailedMount", "has volumeMode Block, but is specified in volumeMounts")
}

/// k3s-io/k3s#6401.
fn a_claim_is_writable_by_the_fs_group_and_goes_with_its_pod(cluster: &Cluster) -> Result<()> {
    let pod = cluster.pod("claim");
    pod.await_ready()?;
    pod.shell("echo rows > /data/file")?;
    let path = cluster.kubectl.ok(&["get", "persistentvolumes", "-o", "jsonpath={..local.path}"])?;
    let owner = on_node(cluster, &format!("stat -c %u:%g {path}/of/claim/file"))?;
    ensure!(owner == "1000:2000\n", "{owner:?}");

    cluster.kubectl.ok(&["delete", "pod", "claim", "--timeout=90s"])?;
    eventually("the volume's deletion", || {
        let left = cluster.kubectl.ok(&["get", "persistentvolumeclaims,persistentvolumes", "-o", "name"])?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })?;
    on_node(cluster, &format!("test ! -e {path}")).map(drop)
}

fn nothing_of_the_pods_stays(cluster: &Cluster) -> Result<()> {
    let annotation = r"jsonpath={.metadata.annotations.litek8s\.dev/local-path}";
    let storage = cluster.kubectl.ok(&["get", "node", "node-1", "-o", annotation])?;
    let pods = std::path::Path::new(&storage).with_file_name("pods");
    let script = format!(
        "find {0} {0}/../projected /var/lib/kubelet/pods -mindepth 1; grep -F {0} /proc/mounts; true",
        pods.display()
    );
    let list = || on_node(cluster, &script);
    ensure!(list()?.contains("/projected/") && list()?.contains("/checkpoint.json"), "{}", list()?);
    cluster.kubectl.ok(&["delete", "pods", "--all", "--timeout=90s"])?;
    eventually("the removal of the pods' directories", || {
        let left = list()?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })
}

mod long {
    use std::time::Duration;

    use anyhow::{Result, ensure};
    use litek8s_compat::{Cluster, within};
    use litek8s_lab::Runtime;
    use serde_json::{Value, json};

    use crate::containers::eviction::{pod, start};

    /// The API grants no token for less than ten minutes, so this takes eight.
    #[tokio::test]
    async fn a_token_is_renewed_in_its_file_and_ends_with_its_pod() -> Result<()> {
        let cluster = Cluster::with_pods("podtoken", 1, Runtime::Auto, &["busybox"]).await?;
        let script = "cp /data/token /tmp/first; (while cmp -s /data/token /tmp/first; do sleep 1; done; echo renewed) & true";
        let mut holder = pod("holder", script);
        let source = json!({"serviceAccountToken": {"path": "token", "expirationSeconds": 600}});
        holder["spec"]["volumes"] = json!([{"name": "data", "projected": {"sources": [source]}}]);
        start(&cluster, &[holder])?;
        let holder = cluster.pod("holder");
        within(Duration::from_secs(600), "the renewal", || {
            let log = holder.logs(&["--follow", "--limit-bytes=13", "--request-timeout=60s"])?;
            ensure!(log == "done\nrenewed\n", "{log}");
            Ok(())
        })?;

        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
            "spec": {"token": holder.shell("cat /data/token")?}});
        let user = || -> Result<Value> {
            let arguments = ["create", "-f", "-", "-o", "json"];
            let answer = cluster.kubectl.run(&arguments, &review.to_string())?.success(&arguments)?;
            Ok(serde_json::from_str::<Value>(&answer)?["status"]["user"]["username"].take())
        };
        ensure!(user()? == "system:serviceaccount:default:default", "{}", user()?);
        cluster.kubectl.ok(&["delete", "pod/holder", "--timeout=90s"])?;
        holder.wait("the end of its token", || {
            ensure!(user()?.is_null(), "it is valid");
            Ok(())
        })?;
        cluster.passed()
    }
}
