//! Containers outlive their agent, and pods their node's reboot.

use std::collections::BTreeSet;
use std::fs::File;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::{Layout, Member, Role, Runtime};

use super::{NODE, on_node};

const PODS: [&str; 4] = ["ordered", "ready", "unready", "exits"];
/// What one start of the pod `ordered` writes.
const ONE_START: &str = "init\nsidecar\nmain\n";
/// All that a restart or a change of readiness would alter, as a line per pod.
const STATE: &str = r#"{.metadata.name} {.status.podIP} {..containerID} {..restartCount} {..ready} {.status.conditions[?(@.type=="Ready")]['status','lastTransitionTime']}{"\n"}"#;

#[tokio::test]
async fn pods_survive_a_killed_agent_and_come_back_after_reboots() -> Result<()> {
    let cluster = Cluster::with_lossy_disks("recovery", Layout::lan(1), Runtime::Auto, &["busybox"]).await?;
    cluster.kubectl.apply(include_str!("recovery.yaml"))?;
    for name in ["ordered", "ready", "exits"] {
        cluster.pod(name).await_ready()?;
    }
    cluster.pod("unready").await_value("{.status.phase}", "Running")?;
    await_starts(&cluster, 1)?;
    let uids =
        PODS.iter().map(|name| cluster.pod(name).get("{.metadata.uid}")).collect::<Result<Vec<_>>>()?;

    a_killed_agent_changes_nothing(&cluster).await.context("kill -9 of the agent")?;
    only_the_machines_shutdown_stops_pods(&cluster).context("SIGTERM")?;
    a_reboot_starts_pods_again_in_order(&cluster).await.context("reboot")?;
    pods_come_back_without_the_server(&cluster).await.context("reboot without the server")?;
    deleted_pods_leave_nothing(&cluster, &uids).context("deletion")?;
    cluster.passed()
}

/// kubernetes/kubernetes#100277
async fn a_killed_agent_changes_nothing(cluster: &Cluster) -> Result<()> {
    let seen = tempfile::NamedTempFile::new()?;
    let (others, template) = ("--field-selector=metadata.name!=exits", format!("jsonpath={STATE}"));
    let mut watch = cluster.kubectl.command(&["get", "pods", "--watch", others, "-o", &template]);
    watch.stdout(File::create(seen.path())?);
    let _watching = Background::start(watch)?;
    let states = || -> Result<BTreeSet<String>> {
        Ok(std::fs::read_to_string(seen.path())?.lines().map(str::to_owned).collect())
    };
    let before = eventually("the watch", || Some(states()?).filter(|all| all.len() == 3).context("no list"))?;

    cluster.lab.kill(Role::Agent, &NODE)?;
    on_node(cluster, "touch /var/log/out/go")?;
    eventually("a container to exit", || on_node(cluster, "test -s /var/log/out/exits"))?;
    let logged = await_lines(cluster, "/var/log/containers/ready_default_main-*.log", 10)?;
    cluster.lab.revive().await?;

    let exits = cluster.pod("exits");
    exits.await_value("{.status.phase} {..state.terminated.exitCode}", "Failed 42")?;
    await_lines(cluster, "/var/log/out/probes", 3)?;
    cluster.await_agent(&NODE)?;
    ensure!(exits.logs(&[])? == "last words\n");
    let log = cluster.pod("ready").logs(&[])?;
    let complete = log.lines().zip(1..).all(|(line, number)| line == number.to_string());
    ensure!(complete && log.lines().count() > logged, "{log}");
    let after = states()?;
    ensure!(after == before, "{before:#?} became {after:#?}");
    await_starts(cluster, 1)
}

/// k3s-io/k3s#2400. The agent asks `systemctl` why it is being stopped.
fn only_the_machines_shutdown_stops_pods(cluster: &Cluster) -> Result<()> {
    let pid = cluster.lab.process(Role::Agent, &NODE)?.running.pid;
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    for (system, stops) in [("running", ""), ("stopping", "saved\n")] {
        on_node(
            cluster,
            &format!("cd /run; printf '#!/bin/sh\necho {system}' >systemctl; chmod +x systemctl"),
        )?;
        let mut command = cluster.lab.exec(&NODE, "env");
        command.arg(format!("PATH=/run:{}", std::env::var("PATH")?)).args(line.split_terminator('\0'));
        let agent = Background::start(command)?;
        cluster.pod("unready").await_output("cat /out/stops", "")?;
        agent.terminate()?;
        let stopped = on_node(cluster, "cat /var/log/out/stops")?;
        ensure!(stopped == stops, "while the system is {system}, the pod wrote {stopped:?}");
    }
    await_starts(cluster, 1)
}

/// The pods do not sync their reports, which have to outlast the power cut.
async fn reboot(cluster: &Cluster) -> Result<()> {
    on_node(cluster, "sync /var/log/out/* /var/log/out")?;
    cluster.lab.reboot(&NODE).await
}

/// kubernetes/kubernetes#127793
async fn a_reboot_starts_pods_again_in_order(cluster: &Cluster) -> Result<()> {
    reboot(cluster).await?;
    await_lines(cluster, "/var/log/out/probes", 1)?;
    await_starts(cluster, 2)?;
    // A run is counted however soon the next power cut comes.
    reboot(cluster).await?;
    await_starts(cluster, 3)?;
    await_restarts(cluster, 2)
}

async fn pods_come_back_without_the_server(cluster: &Cluster) -> Result<()> {
    cluster.lab.kill(Role::Apiserver, &Member::Server)?;
    reboot(cluster).await?;
    await_starts(cluster, 4)?;
    cluster.lab.revive_server().await?;
    await_restarts(cluster, 3)?;
    // The server's return has restarted nothing, and no reboot has run a finished pod again.
    await_starts(cluster, 4)?;
    cluster.pod("exits").await_value("{.status.phase} {..state.terminated.exitCode}", "Failed 42")?;
    ensure!(on_node(cluster, "cat /var/log/out/exits")? == "ran\n");
    Ok(())
}

fn deleted_pods_leave_nothing(cluster: &Cluster, uids: &[String]) -> Result<()> {
    let state = cluster.lab.state_dir(&NODE).display().to_string();
    let inventory = format!(
        "cat /proc/mounts; tail -n 1 {state}/pods.json; echo; find {state}/pods {state}/projected {state}/sandboxes \
         /var/log /run /sys/fs/cgroup; ls -l /var/log/containers; ip -o link show type veth | grep ': litek8s-[0-9]'; true"
    );
    let of_pods = || -> Result<Vec<String>> {
        let ours = |line: &&str| line.contains(" link/ether ") || uids.iter().any(|uid| line.contains(uid));
        Ok(on_node(cluster, &inventory)?.lines().filter(ours).map(str::to_owned).collect())
    };
    let running = of_pods()?;
    let count = |text: &str| running.iter().filter(|line| line.contains(text)).count();
    // Three tokens and a ConfigMap, none of which is a mount of its own.
    ensure!(count(" link/ether ") == 3 && count("/..data") == 4 && count(" tmpfs ") == 0, "{running:#?}");
    ensure!(count("/upper") > 0 && count("/sys/fs/cgroup/") > 0, "{running:#?}");

    cluster.kubectl.ok(&["delete", "pods", "--all", "--timeout=90s"])?;
    eventually("nothing to be left", || {
        let left = of_pods()?;
        ensure!(left.is_empty(), "{left:#?}");
        Ok(())
    })
}

/// Waits until the pod `ordered` has been started so many times, each time in the right order.
fn await_starts(cluster: &Cluster, times: usize) -> Result<()> {
    eventually(&format!("start {times} of the pod"), || {
        let order = on_node(cluster, "cat /var/log/out/ordered")?;
        ensure!(order == ONE_START.repeat(times), "{order}");
        Ok(())
    })
}

/// Waits until the pods are ready again after so many restarts, at addresses that the node reaches.
fn await_restarts(cluster: &Cluster, count: u32) -> Result<()> {
    for name in ["ordered", "ready"] {
        let pod = cluster.pod(name);
        pod.await_value("{.status.containerStatuses[0]['restartCount','ready']}", &format!("{count} true"))?;
        on_node(cluster, &format!("ping -n -c1 -w20 {}", pod.get("{.status.podIP}")?))?;
    }
    Ok(())
}

/// Waits until a file of the node has grown by so many lines, and returns how many it has then.
fn await_lines(cluster: &Cluster, file: &str, more: usize) -> Result<usize> {
    let count = || Ok::<_, anyhow::Error>(on_node(cluster, &format!("cat {file}"))?.lines().count());
    let wanted = count()? + more;
    eventually(&format!("{file} to grow"), || {
        Some(count()?).filter(|now| *now >= wanted).context("too short")
    })
}

mod long {
    use super::super::eviction::{pod, start};
    use super::*;

    /// Makes a file of the node read-only until the agent has logged `warning`.
    async fn fail_to_write(
        cluster: &Cluster,
        file: &str,
        warning: &str,
        cause: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<()> {
        on_node(cluster, &format!("mount --bind -o ro {file} {file}"))?;
        cause().await?;
        eventually(warning, || {
            ensure!(std::fs::read_to_string(cluster.lab.log(Role::Agent, &NODE))?.contains(warning));
            Ok(())
        })?;
        // The agent has the file open while it syncs it.
        eventually("the unmount", || on_node(cluster, &format!("umount {file}"))).map(drop)
    }

    #[tokio::test]
    async fn a_checkpoint_and_an_orphan_are_tried_again_when_the_disk_takes_writes() -> Result<()> {
        let cluster = Cluster::with_pods("retries", 1, Runtime::Auto, &["busybox"]).await?;
        start(&cluster, &[pod("quiet", "true")])?;
        cluster.pod("quiet").await_ready()?;
        let (state, uid) = (cluster.lab.state_dir(&NODE), cluster.pod("quiet").get("{.metadata.uid}")?);
        let (state, directory) = (state.display(), format!("{}/pods/{uid}", state.display()));
        let checkpoint = format!("{directory}/checkpoint.json");

        let label = async || cluster.kubectl.ok(&["label", "pod", "quiet", "step=unsaved"]).map(drop);
        fail_to_write(&cluster, &checkpoint, "failed to write pod checkpoint", label).await?;
        eventually("the checkpoint", || on_node(&cluster, &format!("grep -q unsaved {checkpoint}")))?;

        cluster.lab.kill(Role::Agent, &NODE)?;
        on_node(&cluster, &format!("rm {checkpoint}"))?;
        cluster.kubectl.ok(&["delete", "pod", "quiet", "--force"])?;
        let restart = async || cluster.lab.start(&NODE).await;
        fail_to_write(&cluster, &format!("{state}/pods.json"), "failed to remove orphaned pod", restart)
            .await?;
        eventually("the orphan's files to go", || on_node(&cluster, &format!("test ! -e {directory}")))?;
        cluster.passed()
    }
}
