//! A volume is unmounted under a pod that is to run again: by another program, at a shutdown, and by `--cleanup`.

use anyhow::{Context, Result, ensure};
use litek8s_compat::Background;
use litek8s_lab::Role;

use super::NODE_2;
use super::cluster::CsiCluster;
use super::driver::UNSTAGE;
use super::objects::writers;

const NAME: &str = "data";
const NO_MOUNTS: &str = "! grep -E '/var/lib/kubelet|/subpaths/' /proc/mounts";

#[tokio::test]
async fn a_volume_is_unmounted_before_its_driver_stops_and_comes_back() -> Result<()> {
    let csi = CsiCluster::start("csishutdown", &[]).await?;
    let scenarios = async {
        csi.create(&writers(&[NAME], &NODE_2))?;
        csi.await_running(&[NAME])?;
        csi.cluster.pod(NAME).shell("echo rows >/data/file")?;
        lost_mount(&csi).context("lost mount")?;
        shutdown(&csi).await.context("shutdown")?;
        cleanup(&csi).await.context("cleanup")?;
        csi.remove_all()
    };
    csi.finish(scenarios.await)
}

fn await_rows(csi: &CsiCluster, rows: &str) -> Result<()> {
    csi.cluster.pod(NAME).await_output("cat /data/file", rows)
}

fn lost_mount(csi: &CsiCluster) -> Result<()> {
    csi.on_node(&NODE_2, "umount /var/lib/kubelet/pods/*/volumes/kubernetes.io~csi/*/mount")?;
    // The command may end with its container.
    let _ = csi.cluster.pod(NAME).shell("kill 1");
    csi.await_value(&["pod", NAME], "{.status.containerStatuses[0].restartCount}", "1")?;
    await_rows(csi, "rows\n")
}

/// The agent asks `systemctl` why it is being stopped.
async fn shutdown(csi: &CsiCluster) -> Result<()> {
    let lab = &csi.cluster.lab;
    let pid = lab.process(Role::Agent, &NODE_2)?.running.pid;
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
    lab.kill(Role::Agent, &NODE_2)?;
    let registrations = || csi.driver.calls("node-2", "NotifyRegistrationStatus").map(|it| it.len());
    let registered = registrations()?;
    csi.on_node(&NODE_2, "cd /run; printf '#!/bin/sh\necho stopping' >systemctl; chmod +x systemctl")?;
    let mut command = lab.exec(&NODE_2, "env");
    command.arg(format!("PATH=/run:{}", std::env::var("PATH")?)).args(line.split_terminator('\0'));
    let agent = Background::start(command)?;
    csi.driver.wait("the driver's registration", || {
        ensure!(registrations()? > registered);
        Ok(())
    })?;
    csi.cluster.pod(NAME).await_output("echo unsynced >/data/file", "")?;
    agent.terminate()?;

    ensure!(!csi.driver.calls(NAME, UNSTAGE)?.is_empty());
    csi.on_node(&NODE_2, "! grep -E 'kubernetes.io[/~]csi|/subpaths/' /proc/mounts")?;
    csi.await_value(&["nodes"], "{..volumesInUse[*]}", "")?;
    lab.reboot(&NODE_2).await?;
    await_rows(csi, "unsynced\n")
}

async fn cleanup(csi: &CsiCluster) -> Result<()> {
    let (lab, program) = (&csi.cluster.lab, csi.cluster.program().display());
    lab.kill(Role::Agent, &NODE_2)?;
    csi.on_node(
        &NODE_2,
        &format!("{program} agent --cleanup --state-dir {}", lab.state_dir(&NODE_2).display()),
    )?;
    csi.on_node(&NODE_2, &format!("{NO_MOUNTS} && ! find /var/lib/kubelet"))?;
    lab.reboot(&NODE_2).await?;
    await_rows(csi, "unsynced\n")
}
