//! A pod does not start on a volume that its predecessor can still write to, or that another has by `ReadWriteOncePod`.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::{Member, Role, Runtime};
use serde_json::json;

/// Notes its start and its end, ignores SIGTERM, and ends when the file `/stop` appears.
const WRITER: &str =
    "echo +$HOSTNAME >>/data/log; until [ -e /stop ]; do sleep 0.2; done; echo -$HOSTNAME >>/data/log";

#[tokio::test]
async fn a_pod_waits_for_its_volume_also_through_a_restart_of_the_agent() -> Result<()> {
    let cluster = Cluster::with_pods("onewriter", 1, Runtime::Auto, &["busybox"]).await?;
    for (claim, mode, first) in [("data", "ReadWriteOnce", "old"), ("single", "ReadWriteOncePod", "owner")] {
        let object = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim},
            "spec": {"accessModes": [mode], "resources": {"requests": {"storage": "1Mi"}}}});
        cluster.kubectl.apply(&object.to_string())?;
        apply_writer(&cluster, first, claim, None)?;
        cluster.pod(first).await_output("cat /data/log", &format!("+{first}\n"))?;
    }
    apply_writer(&cluster, "beside", "data", None)?;
    cluster.pod("beside").await_output("cat /data/log", "+old\n+beside\n")?;

    cluster.kubectl.ok(&["delete", "pod", "old", "--wait=false"])?;
    apply_writer(&cluster, "new", "data", None)?;
    apply_writer(&cluster, "rival", "single", Some("node-1"))?;
    cluster.pod("new").await_event("FailedMount", "terminating pod old")?;
    cluster.pod("rival").await_event("FailedMount", "ReadWriteOncePod")?;
    cluster.lab.kill(Role::Agent, &Member::Node(1))?;
    cluster.lab.revive().await?;
    apply_writer(&cluster, "late", "single", Some("node-1"))?;
    cluster.pod("late").await_event("FailedMount", "ReadWriteOncePod")?;

    for (first, second, log) in
        [("old", "new", "+old\n+beside\n-old\n+new\n"), ("owner", "rival", "+owner\n-owner\n+rival\n")]
    {
        cluster.pod(first).await_output("(sleep 2; touch /stop) >/dev/null 2>&1 &", "")?;
        cluster.pod(second).await_output("cat /data/log", log)?;
    }
    ensure!(cluster.pod("late").get("{.status.phase}")? == "Pending");
    cluster.passed()
}

/// With a `node`, the pod does not pass the scheduler.
fn apply_writer(cluster: &Cluster, name: &str, claim: &str, node: Option<&str>) -> Result<()> {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "nodeName": node, "restartPolicy": "OnFailure", "terminationGracePeriodSeconds": 300,
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        "containers": [{"name": "main", "image": "localhost/busybox:debian", "args": ["sh", "-c", WRITER],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
    }});
    cluster.kubectl.apply(&pod.to_string()).map(drop)
}
