//! `dev shape` and `dev pause` with real packets, in a cluster with a user's addresses and names.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use litek8s_compat::eventually;
use litek8s_lab::Netns;

use super::dev_cluster::{dev, left_of};

const NAME: &str = "lines";
/// How long a datagram gets that must not arrive, and one that is sent again.
const TIMEOUT: Duration = Duration::from_secs(1);

struct DownOnDrop;

impl Drop for DownOnDrop {
    fn drop(&mut self) {
        drop(dev(NAME, &["down"]));
    }
}

fn succeed(line: &str) -> Result<String> {
    let output = dev(NAME, &line.split(' ').collect::<Vec<_>>())?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// How long a datagram of 1,000 bytes takes, between members with their addresses.
fn transit(from: (&str, &str), to: (&str, &str)) -> Result<Duration> {
    let bind = |(member, address): (&str, &str)| -> Result<UdpSocket> {
        Ok(Netns::open(&format!("litek8s-{NAME}-{member}"))?.run(|| UdpSocket::bind((address, 0)))??)
    };
    let (sender, receiver, sent) = (bind(from)?, bind(to)?, Instant::now());
    receiver.set_read_timeout(Some(TIMEOUT))?;
    sender.send_to(&[0; 1000], receiver.local_addr()?)?;
    receiver.recv_from(&mut [0; 1000])?;
    Ok(sent.elapsed())
}

#[test]
fn lines_are_shaped_and_machines_paused_until_that_is_undone() -> Result<()> {
    let _down = DownOnDrop;
    succeed("up --topology homes --runtime none --home-network 192.168.1.0/24 --node-name server=cloud-vm")?;
    let (node, router) = (("node-1", "192.168.1.2"), ("home-1", "192.168.1.1"));
    let (up, down) = (|| transit(node, router), || transit(router, node));

    succeed("shape node-1 --delay 200")?;
    ensure!(eventually("an upload", up)?.min(eventually("a download", down)?) >= Duration::from_millis(200));
    succeed("shape node-1 --rate 200")?;
    ensure!(eventually("an upload", up)? >= Duration::from_millis(40));
    succeed("shape node-1 --direction up --loss 100")?;
    eventually("a download", down)?;
    ensure!(up().is_err());
    succeed("reboot node-1")?;
    ensure!(up().is_err(), "the reboot ended the shape");

    succeed("pause node-1")?;
    succeed("unshape node-1")?;
    ensure!(down().is_err(), "unshape ended the pause");
    let status = succeed("status")?;
    let pid =
        status.lines().find(|line| line.contains(" paused ")).and_then(|line| line.split_whitespace().nth(2));
    let is_stopped = |wanted: bool| {
        let state = std::fs::read_to_string(format!("/proc/{}/status", pid.unwrap_or_default()))?;
        ensure!(state.contains("(stopped)") == wanted, "{state}");
        Ok(())
    };
    eventually("the agent to stop", || is_stopped(true))?;
    succeed("resume node-1")?;
    eventually("the agent to run", || is_stopped(false))?;
    eventually("an upload", up)?;

    for line in ["shape node-1 --delay 10", "pause node-1", "pause server", "down"] {
        succeed(line)?;
    }
    ensure!(left_of(NAME)?.is_empty(), "{:?}", left_of(NAME)?);
    Ok(())
}
