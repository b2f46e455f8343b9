//! The agent is killed, or the machine loses its power, while volumes are at every step of their lives.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_lab::{Member, Role};
use serde_json::json;

use super::cluster::CsiCluster;
use super::driver::{ATTACH, DETACH, EXPAND, Fault, PUBLISH, STAGE, UNPUBLISH, UNSTAGE, subjects};
use super::fencing::{application, await_runs};
use super::objects::{block, pod, writer, writers};
use super::{NODE_1, NODE_2};

/// They hold a volume just before a call's effect, and just after it.
const HANGS: [&str; 2] = ["hang", "hang-after"];
/// How long the test watches for what must not happen.
const OBSERVATION: Duration = Duration::from_secs(2);
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interruption {
    Kill,
    Reset,
}

#[tokio::test]
async fn volumes_survive_a_kill_a_reset_and_the_loss_of_their_node() -> Result<()> {
    let csi = CsiCluster::start("csiresets", &[]).await?;
    let scenarios = async {
        at_every_step(&csi, Interruption::Kill).await.context("killed agent")?;
        at_every_step(&csi, Interruption::Reset).await.context("reset")?;
        lost_node(&csi).await.context("lost node")
    };
    csi.finish(scenarios.await)
}

async fn at_every_step(csi: &CsiCluster, interruption: Interruption) -> Result<()> {
    let (lab, prefix) = (&csi.cluster.lab, format!("{interruption:?}").to_lowercase());
    let starting = Fault::matrix(&prefix, &[ATTACH, STAGE, PUBLISH], &HANGS);
    let ending = Fault::matrix(&prefix, &[UNPUBLISH, UNSTAGE, DETACH], &HANGS);
    let growing = Fault::matrix(&prefix, &[EXPAND], &HANGS);
    // The API forgets these pods while the node is away.
    let orphans = Fault::matrix(&format!("{prefix}-orphan"), &[STAGE, PUBLISH], &HANGS);
    let all = [&starting[..], &ending[..], &growing[..], &orphans[..]].concat();
    let [starting, ending, growing, orphans] =
        [&starting, &ending, &growing, &orphans].map(|it| subjects(it));
    let (steady, orphan) = (format!("{prefix}-steady"), format!("{prefix}-orphan"));
    let running = [steady.as_str(), orphan.as_str()];

    csi.driver.inject(&all)?;
    let mut objects = writers(&[&running[..], &starting[..], &ending[..], &orphans[..]].concat(), &NODE_2);
    objects.extend(growing.iter().flat_map(|name| block(name, &NODE_2)));
    csi.create(&objects)?;
    csi.await_running(&[&running[..], &ending[..], &growing[..]].concat())?;
    csi.cluster
        .pod(&steady)
        .shell(&format!("cd /{steady}; echo kept >file; sync file; touch /tmp/first-run"))?;
    csi.delete(&ending)?;
    csi.expand(&growing, "16Mi")?;
    csi.driver.await_faults(&all)?;

    // No volume may depend on this file.
    let root_file = lab.state_dir(&NODE_2).join("kubelet-root.json");
    csi.on_node(&NODE_2, &format!("file={}; test -s $file && : >$file && sync $file", root_file.display()))?;
    match interruption {
        Interruption::Kill => lab.kill(Role::Agent, &NODE_2)?,
        Interruption::Reset => lab.power_off(&NODE_2).await?,
    }
    csi.delete(&[&["--force", orphan.as_str()], &orphans[..]].concat())?;
    csi.driver.end_faults()?;
    lab.start(&NODE_2).await?;

    csi.await_running(&starting)?;
    csi.await_block_size(&growing, 16)?;
    let expected = if interruption == Interruption::Kill { "kept\nfirst-run\n" } else { "kept\n" };
    csi.cluster.pod(&steady).await_output(&format!("cat /{steady}/file; ls /tmp"), expected)?;
    ensure!(interruption == Interruption::Reset || csi.driver.calls(&steady, UNPUBLISH)?.is_empty());
    csi.delete(&starting)?;
    csi.check_data(&[&[orphan.as_str()], &starting[..], &ending[..]].concat())?;
    csi.remove_all()
}

/// Its volumes move only with the taint or a fence. Then it boots without a server, and still has their pods on its disk.
async fn lost_node(csi: &CsiCluster) -> Result<()> {
    let lab = &csi.cluster.lab;
    let mut objects = writers(&["staying", "moving"], &NODE_2);
    objects[1]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    objects.insert(0, pod("plain", &NODE_2, &[]));
    objects.extend(application("StatefulSet", "fenced", "ext4"));
    csi.create(&objects)?;
    csi.await_running(&["plain", "staying", "moving"])?;
    csi.cluster.pod("staying").shell("echo kept >/staying/file; sync /staying/file")?;
    csi.create(&[writer("successor", &NODE_1, "moving")])?;
    csi.await_event("successor", "FailedAttachVolume", "Multi-Attach error")?;
    await_runs(csi, "fenced", &NODE_2, "Lease")?;
    csi.on_node(&NODE_2, "sync -f /var/lib/kubelet")?;

    lab.power_off(&NODE_2).await?;
    csi.delete(&["moving"])?;
    csi.await_value(&["node/node-2"], r#"{.status.conditions[?(@.type=="Ready")].status}"#, "Unknown")?;
    ensure!(await_runs(csi, "fenced", &NODE_1, "Lease")? >= 2, "the first pod's lines are lost");
    tokio::time::sleep(OBSERVATION).await;
    ensure!(csi.driver.calls("moving", DETACH)?.is_empty(), "it was detached on a guess");
    csi.kubectl(&["taint", "node", "node-2", OUT_OF_SERVICE])?;
    csi.await_running(&["successor"])?;
    csi.kubectl(&["taint", "node", "node-2", &format!("{OUT_OF_SERVICE}-")])?;

    let registrations = csi.driver.calls("node-2", "NodeGetInfo")?.len();
    lab.kill(Role::Apiserver, &Member::Server)?;
    lab.start(&NODE_2).await?;
    csi.driver.wait("the driver and the pod without a volume", || {
        ensure!(lab.running_pods(&NODE_2)?.contains_key("plain"));
        ensure!(csi.driver.calls("node-2", "NodeGetInfo")?.len() > registrations);
        Ok(())
    })?;
    tokio::time::sleep(OBSERVATION).await;
    let running = lab.running_pods(&NODE_2)?;
    ensure!(["moving", "staying", "fenced-0"].iter().all(|pod| !running.contains_key(*pod)), "{running:?}");

    lab.revive_server().await?;
    csi.cluster.pod("staying").await_output("cat /staying/file", "kept\n")?;
    csi.cluster.pod("successor").await_output("cat /moving/pods/*", "moving\nsuccessor\n")?;
    csi.remove_all()
}
