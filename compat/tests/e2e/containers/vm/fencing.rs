//! A fenced pod on the kernel's NFS, with the kernel's `softdog`. That only logs a reset, since all nodes share the machine.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::Member;
use serde_json::json;

use super::nfs::{SERVE, SHARE, export, mounting};
use crate::containers::NODE;
use crate::containers::eviction::restart_agent_with;

const OTHER: Member = Member::Node(2);
const TIMEOUT: Duration = Duration::from_secs(180);
/// Each run keeps adding its own ID. The file stays open, so lines wait in the node's cache.
const WRITE: &str = "read run </proc/sys/kernel/random/uuid; exec >>/data/runs; echo $run; sync /data/runs
    while sleep 0.5; do echo $run; done";

#[tokio::test]
async fn a_pod_on_nfs_fails_over_and_only_unflushed_data_resets_its_node() -> Result<()> {
    let (cluster, files) = (super::cluster_of("nfsfence", 2).await?, tempfile::tempdir()?);
    cluster.run(&Member::Outside, &["sh", "-c", &format!("{SERVE}; modprobe softdog soft_noboot=1")])?;
    let flags = ["--watchdog-device", "/dev/watchdog"];
    let _agent = restart_agent_with(&cluster, &flags, &files.path().join("log"))?;
    let workload = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {
            "metadata": {"labels": {"app": "db"}, "annotations": {"litek8s.dev/fence": "true"}},
            "spec": mounting("db", WRITE, export("/share"))["spec"],
        },
    }});
    cluster.kubectl.ok(&["cordon", "node-2"])?;
    cluster.kubectl.apply(&workload.to_string())?;
    await_state(&cluster, "node-1 LeaseAndWatchdog, 1 runs, active, 0 resets")?;

    cluster.kubectl.ok(&["uncordon", "node-2"])?;
    [Member::Server, OTHER].iter().try_for_each(|peer| cluster.lab.lose(&NODE, peer, None))?;
    await_state(&cluster, "node-2 Lease, 2 runs, inactive, 0 resets")?;

    [Member::Server, OTHER].iter().try_for_each(|peer| cluster.lab.pass(&NODE, peer))?;
    cluster.kubectl.ok(&["cordon", "node-2"])?;
    cluster.kubectl.ok(&["delete", "pod/db-0", "--timeout=90s"])?;
    await_state(&cluster, "node-1 LeaseAndWatchdog, 3 runs, active, 0 resets")?;

    let everyone = [Member::Outside, Member::Server, OTHER];
    everyone.iter().try_for_each(|peer| cluster.lab.lose(&NODE, peer, None))?;
    await_state(&cluster, " , 3 runs, active, 1 resets")?;
    everyone.iter().try_for_each(|peer| cluster.lab.pass(&NODE, peer))?;
    await_state(&cluster, "node-1 LeaseAndWatchdog, 4 runs, active, 1 resets")?;

    cluster.kubectl.ok(&["delete", "statefulset/db", "--cascade=foreground", "--timeout=90s"])?;
    cluster.run(&Member::Outside, &["rpc.nfsd", "0"])?;
    cluster.passed()
}

/// Two runs that write in turns count as more than two.
fn await_state(cluster: &Cluster, wanted: &str) -> Result<()> {
    within(TIMEOUT, wanted, || {
        std::thread::sleep(Duration::from_secs(2));
        let pod = r#"{.spec.nodeName} {.status.conditions[?(@.type=="litek8s.dev/Fenced")].reason}"#;
        let (pod, log) = (cluster.pod("db-0").get(pod)?, fs::read_to_string(format!("{SHARE}/runs"))?);
        let runs = Vec::from_iter(log.lines()).chunk_by(PartialEq::eq).count();
        let watchdog = fs::read_to_string("/sys/class/watchdog/watchdog0/state")?;
        let resets = cluster.run(&Member::Outside, &["busybox", "dmesg"])?.matches("Reboot ignored").count();
        let found = format!("{pod}, {runs} runs, {}, {resets} resets", watchdog.trim());
        ensure!(found == wanted, "{found}");
        Ok(())
    })
}
