//! Volumes as their containers see them.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Role, Runtime};
use serde_json::json;

use super::eviction::{pod, start};
use super::{NODE, on_node, run_all};

#[tokio::test]
async fn containers_get_their_volumes_and_leave_nothing() -> Result<()> {
    let cluster = Cluster::with_pods("podvolumes", 1, Runtime::Auto, &["busybox"]).await?;
    cluster.kubectl.apply(include_str!("volumes.yaml"))?;
    run_all(
        &cluster,
        &[
            ("projected", projected_files_follow_the_api),
            ("link", a_sub_path_does_not_follow_a_link_to_the_host),
            ("propagation", a_mount_passes_between_containers),
            ("claim", a_claim_is_writable_by_the_fs_group_and_goes_with_its_pod),
            ("removal", nothing_of_the_pods_stays),
        ],
    )?;
    cluster.passed()
}

#[tokio::test]
async fn a_hung_mount_is_reported_and_blocks_no_deletion() -> Result<()> {
    let cluster = Cluster::with_pods("hungmount", 1, Runtime::Auto, &["busybox"]).await?;
    let on_host = |name| {
        let mut pod = pod(name, "true");
        pod["spec"]["volumes"] = json!([{"name": "data", "hostPath": {"path": "/run/hung/data"}}]);
        pod
    };
    start(&cluster, &[on_host("adopted")])?;
    // Nobody reads the requests of this FUSE mount. It ends with the node's processes.
    let mount = "mount -ic -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 hung /run/hung";
    on_node(&cluster, &format!("set -e; exec 3<>/dev/fuse; {mount}; sleep 600 >/dev/null 2>&1 &"))?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    cluster.lab.revive().await?;
    cluster.kubectl.apply(&on_host("new").to_string())?;
    cluster.pod("new").await_event("FailedMount", "its file system does not answer")?;
    cluster.kubectl.ok(&["delete", "pods", "--all", "--timeout=90s"])?;
    cluster.passed()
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
    let script =
        format!("find {0} {0}/../projected -mindepth 1; grep -F {0} /proc/mounts; true", pods.display());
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
