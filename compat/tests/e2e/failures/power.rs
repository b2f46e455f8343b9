//! The lab's power cut is a real one: nobody is told, and only synced writes stay.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::Member;
use serde_json::json;

use super::{CLOUD, HOME, NODE_1, REQUEST_TIMEOUT, await_served, home_and_cloud, service, web};
use crate::dev_cluster::{dev, left_of};

const NAME: &str = "poweroff";
const WRITE: &str = "cd /var/log; echo synced >synced; sync synced .; echo cached >cached";

fn succeed(arguments: &[&str]) -> Result<String> {
    let output = dev(NAME, arguments)?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn members_that_are_off() -> Result<Vec<String>> {
    let status = succeed(&["status"])?;
    let rows = status.lines().filter(|row| row.contains(" off "));
    Ok(rows.filter_map(|row| row.split(' ').next()).map(str::to_owned).collect())
}

#[tokio::test]
async fn a_power_cut_is_silent_and_loses_what_was_not_synced() -> Result<()> {
    let cluster = home_and_cloud(NAME).await?;
    let laptop = cluster.lab.add_host("laptop", &HOME, 200).await?;
    web(&cluster, "web", &[NODE_1])?;
    service(&cluster, "web", "web", json!({"type": "LoadBalancer"}))?;
    await_served(&cluster.lab.namespace(&laptop)?, "10.99.0.2")?;

    power_off_silently(&cluster, &NODE_1, &laptop, "10.99.0.2:80")?;
    power_off_silently(&cluster, &CLOUD, &laptop, "192.0.2.250:6443")?;
    ensure!(members_that_are_off()? == ["server", "node-1"]);
    ensure!(cluster.lab.running_pods(&NODE_1)?.is_empty());
    succeed(&["start", "server"])?;
    succeed(&["reboot", "node-1"])?;
    ensure!(members_that_are_off()?.is_empty());
    await_served(&cluster.lab.namespace(&laptop)?, "10.99.0.2")?;
    cluster.await_agent(&CLOUD)?;

    // The kernel may write the cache out at any time, for example for a sync(2) elsewhere on the machine.
    eventually("a lost write", || {
        succeed(&["exec", "node-2", "--", "sh", "-c", WRITE])?;
        succeed(&["reboot", "node-2"])?;
        let kept = succeed(&["exec", "node-2", "--", "sh", "-c", "cd /var/log; cat synced cached; true"])?;
        assert!(kept.starts_with("synced\n"), "the synced write is lost: {kept:?}");
        ensure!(!kept.contains("cached"), "the write that was not synced is there");
        Ok(())
    })?;

    succeed(&["power-off", "node-2"])?;
    ensure!(loop_devices()? == 4, "three nodes and a server have a disk");
    cluster.passed()?;
    succeed(&["down"])?;
    ensure!(left_of(NAME)?.is_empty(), "{:?}", left_of(NAME)?);
    ensure!(!std::fs::read_to_string("/proc/mounts")?.contains(&format!("/{NAME}/")));
    eventually("the loop devices to go", || {
        ensure!(loop_devices()? == 0);
        Ok(())
    })
}

/// An open connection to the machine gets neither FIN nor RST, and a new one is not refused.
fn power_off_silently(cluster: &Cluster, machine: &Member, client: &Member, address: &str) -> Result<()> {
    let (client, address) = (cluster.lab.namespace(client)?, address.parse()?);
    let connect = || client.run(|| TcpStream::connect_timeout(&address, REQUEST_TIMEOUT));
    let mut open = eventually("a connection", || Ok(connect()??))?;
    succeed(&["power-off", &machine.to_string()])?;
    let new = connect()?.map_err(|error| error.kind());
    ensure!(matches!(new, Err(ErrorKind::TimedOut | ErrorKind::HostUnreachable)), "{machine}: {new:?}");
    open.set_nonblocking(true)?;
    let read = open.read(&mut [0]).map_err(|error| error.kind());
    ensure!(read == Err(ErrorKind::WouldBlock), "{machine}: {read:?}");
    Ok(())
}

fn loop_devices() -> Result<usize> {
    let devices = std::fs::read_dir("/sys/block")?.flatten();
    let images = devices.flat_map(|device| std::fs::read_to_string(device.path().join("loop/backing_file")));
    Ok(images.filter(|image| image.contains(&format!("/{NAME}/"))).count())
}
