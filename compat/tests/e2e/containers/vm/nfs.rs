//! NFS volumes from the kernel's server, which runs in the network of the machine `outside`.

use std::fs;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::Member;
use serde_json::{Value, json};

use crate::containers::eviction::{pod, start};
use crate::containers::{on_node, run_all};

const SERVER: &str = "192.0.2.254";
/// The directory that clients know as `/share`.
pub(super) const SHARE: &str = "/srv/share";
/// The server belongs to the network in which its file system was mounted. Its grace period is the shortest there is.
pub(super) const SERVE: &str = "set -e
    mkdir -p /srv /var/lib/nfs && touch /etc/exports /var/lib/nfs/etab /var/lib/nfs/rmtab
    mount -t tmpfs srv /srv && mkdir -m 777 /srv/share
    modprobe nfsd && mount -t nfsd nfsd /proc/fs/nfsd
    exportfs -o rw,fsid=0,no_subtree_check 192.0.2.0/24:/srv
    rpc.mountd --no-nfs-version 3
    rpc.nfsd --no-nfs-version 3 --grace-time 10 --lease-time 10";

#[tokio::test]
async fn pods_use_a_real_server_and_leave_its_files() -> Result<()> {
    let cluster = super::cluster("nfs").await?;
    cluster.kubectl.apply(&mounting("early", "true", export("/share")).to_string())?;
    cluster.pod("early").await_event("FailedMount", "Connection refused")?;
    cluster.run(&Member::Outside, &["sh", "-c", SERVE])?;
    cluster.pod("early").await_ready()?;
    run_all(
        &cluster,
        &[
            ("files", one_pod_writes_and_one_may_only_read),
            ("claim", a_persistent_volume_is_mounted_with_its_options),
            ("wrong path", a_path_that_the_server_lacks_is_named),
            ("outage", an_outage_of_the_server_holds_only_its_clients),
            ("removal", the_mounts_go_and_the_files_stay),
        ],
    )?;
    cluster.run(&Member::Outside, &["rpc.nfsd", "0"])?;
    cluster.passed()
}

pub(super) fn export(path: &str) -> Value {
    json!({"nfs": {"server": SERVER, "path": path}})
}

/// A pod with this volume at `/data`.
pub(super) fn mounting(name: &str, script: &str, mut volume: Value) -> Value {
    let mut pod = pod(name, script);
    volume["name"] = json!("data");
    pod["spec"]["volumes"] = json!([volume]);
    pod
}

fn one_pod_writes_and_one_may_only_read(cluster: &Cluster) -> Result<()> {
    let mut writer = mounting("writer", "echo rows >/data/file", export("/share"));
    writer["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = json!("of/writer");
    let mut reader = mounting("reader", "true", export("/share"));
    reader["spec"]["volumes"][0]["nfs"]["readOnly"] = json!(true);
    start(cluster, &[writer, reader])?;
    cluster.pod("reader").await_output(
        "cat /data/of/writer/file; touch /data/new 2>&1; true",
        "rows\ntouch: /data/new: Read-only file system\n",
    )
}

fn a_persistent_volume_is_mounted_with_its_options(cluster: &Cluster) -> Result<()> {
    let (modes, size) = (json!(["ReadWriteMany"]), json!({"storage": "1Gi"}));
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "share"},
        "spec": {"accessModes": modes, "capacity": size, "nfs": export("/share")["nfs"],
            "mountOptions": ["nfsvers=4.1", "noatime"]}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "share"},
        "spec": {"accessModes": modes, "resources": {"requests": size}, "storageClassName": ""}});
    for object in [volume, claim] {
        cluster.kubectl.apply(&object.to_string())?;
    }
    let source = json!({"persistentVolumeClaim": {"claimName": "share"}});
    start(cluster, &[mounting("claimant", "grep ' /data ' /proc/mounts; echo claimed >/data/file", source)])?;
    let log = cluster.pod("claimant").logs(&[])?;
    ensure!(log.contains(" nfs4 rw,noatime,vers=4.1,"), "{log}");
    Ok(())
}

fn a_path_that_the_server_lacks_is_named(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.apply(&mounting("wrong", "true", export("/absent")).to_string())?;
    cluster.pod("wrong").await_event("FailedMount", &format!("failed to mount {SERVER}:/absent: "))?;
    cluster.pod("wrong").await_value("{..waiting.reason}", "ContainerCreating")
}

fn an_outage_of_the_server_holds_only_its_clients(cluster: &Cluster) -> Result<()> {
    let nft = |script| cluster.run(&Member::Outside, &["nft", script]);
    nft("add table inet away; add chain inet away input { type filter hook input priority 0; }; \
         add rule inet away input tcp dport 2049 drop")?;
    for name in ["waiting", "impatient"] {
        cluster.kubectl.apply(&mounting(name, "true", export("/share")).to_string())?;
    }
    cluster.kubectl.ok(&["delete", "pod/writer", "--wait=false"])?;
    start(cluster, &[pod("bystander", "true")])?;
    cluster.pod("waiting").await_event("FailedMount", "no answer within 30 s")?;
    cluster.kubectl.ok(&["delete", "pod/impatient", "pod/bystander", "--timeout=90s"])?;

    nft("delete table inet away")?;
    cluster.pod("waiting").await_output("cat /data/file", "claimed\n")?;
    cluster.pod("reader").await_output("cat /data/file", "claimed\n")
}

fn the_mounts_go_and_the_files_stay(cluster: &Cluster) -> Result<()> {
    let mounts = || on_node(cluster, "grep ' nfs4 ' /proc/mounts; true");
    ensure!(mounts()?.contains("/volumes/data "), "{}", mounts()?);
    cluster.kubectl.ok(&["delete", "pods,persistentvolumeclaims", "--all", "--timeout=90s"])?;
    eventually("the last unmount", || {
        let left = mounts()?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })?;
    let files = ["file", "of/writer/file"].map(|name| fs::read_to_string(format!("{SHARE}/{name}")).ok());
    ensure!(files == [Some("claimed\n".into()), Some("rows\n".into())], "{files:?}");
    Ok(())
}
