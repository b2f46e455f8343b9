//! Wrong settings and a router that misbehaves: a condition names each, and the session follows the correction.

use std::io::Write;
use std::net::TcpListener;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role};
use serde_json::json;

use super::{SAMPLE, VIPS, await_condition, patch, routers, set_password};
use crate::failures::{NODE_1, START_TIMEOUT};
use crate::manifests::{config, endpoints, list, service};

const PEER: &str = "bgppeer/router";

#[tokio::test]
async fn each_has_a_condition_and_the_cleanup_withdraws() -> Result<()> {
    let cluster = Cluster::up("bgpwrong", 1).await?;
    let (_router, _web) = (routers::bird(&cluster)?, cluster.responder(&NODE_1, 80)?);
    for (right, wrong, error) in [
        ("64512:100", "65536:100", "two numbers up to 65535"),
        ("gatewayIP: 192.0.2.254", "gatewayIP: 198.19.0.1", "outside that network"),
        ("localASN: 4200000001", "localASN: 23456", "use the real AS number"),
    ] {
        let refusal = cluster.kubectl.refused(&SAMPLE.replace(right, wrong))?;
        ensure!(refusal.contains(error), "{refusal}");
    }
    cluster.kubectl.apply(&SAMPLE.replace("4200000000", "64999"))?;
    cluster.kubectl.apply(&list(&[
        config(),
        service("web", &VIPS[..1]),
        endpoints("web", &[("node-1", "192.0.2.1")]),
    ]))?;
    await_condition(&cluster, PEER, "Ready", "False PasswordMissing")?;
    await_condition(
        &cluster,
        "vipnetwork/routed",
        "Degraded",
        "create the Secret kube-system/netwrangler-bgp",
    )?;
    set_password(&cluster, "another-password")?;
    await_condition(
        &cluster,
        PEER,
        "Ready",
        "False NoAnswer: node-1: the router does not answer: the password",
    )?;
    set_password(&cluster, routers::PASSWORD)?;
    await_condition(&cluster, PEER, "Ready", "False WrongPeerAS: node-1: the router is in AS 4200000000")?;
    await_output(&cluster, &["doctor", "--no-probes"], "BgpPeer router: WrongPeerAS")?;
    patch(&cluster, PEER, &json!({"peerASN": 4_200_000_000_u32, "localASN": 64_999}))?;
    await_condition(&cluster, PEER, "Ready", "False WrongLocalAS")?;
    patch(&cluster, PEER, &json!({"localASN": 4_200_000_001_u32, "restartTimeSeconds": 4095}))?;
    await_condition(&cluster, PEER, "Ready", "True Established")?;
    let url = format!("http://{}/", VIPS[0]);
    eventually("the VIP to answer", || cluster.ask_from_outside(&url))?;
    await_output(&cluster, &["vip", "explain", "web"], "BGP from node-1 to router: established")?;

    misbehaving_router(&cluster)?;
    cluster.answer(&Member::Outside, &url)?;
    let other =
        ["get", "secret", "-n=kube-system", "other", "--as=system:node:node-1", "--as-group=system:nodes"];
    ensure!(cluster.kubectl.run(&other, "")?.stderr.contains("forbidden"));
    ensure!(!std::fs::read_to_string(cluster.lab.log(Role::Agent, &NODE_1))?.contains(routers::PASSWORD));
    let saved = std::fs::read_to_string(cluster.lab.state_dir(&NODE_1).join("last-known.json"))?;
    ensure!(saved.contains(r#""encrypted":"#) && !saved.contains(r#""password":"#), "{saved}");

    let gateways = json!([{"nodeName": "node-1", "gatewayIP": "192.0.2.253"}]);
    patch(&cluster, "vipnetwork/routed", &json!({"bgp": {"nodeGateways": gateways}}))?;
    eventually("replies to use the node's own gateway", || {
        let routes = cluster.run(&NODE_1, &["ip", "route", "show", "table", "all", "proto", "110"])?;
        ensure!(routes.contains("default via 192.0.2.253"), "{routes}");
        Ok(())
    })?;

    cluster.lab.kill(Role::Agent, &NODE_1)?;
    let (program, state) =
        (cluster.program().display().to_string(), cluster.lab.state_dir(&NODE_1).display().to_string());
    cluster
        .run(&NODE_1, &[&program, "agent", "--cleanup", "--node-name", "node-1", "--state-dir", &state])?;
    eventually("the route to go", || {
        let route = cluster.run(&Member::Outside, &["ip", "route", "show", VIPS[0]])?;
        ensure!(route.is_empty(), "{route}");
        Ok(())
    })?;
    cluster.passed()
}

fn await_output(cluster: &Cluster, arguments: &[&str], text: &str) -> Result<()> {
    eventually(text, || {
        let output = Command::new(cluster.program())
            .args(arguments)
            .env("KUBECONFIG", cluster.lab.kubeconfig())
            .output()?;
        ensure!(String::from_utf8_lossy(&output.stdout).contains(text), "{output:?}");
        Ok(())
    })
}

/// A second peer sends a million routes and reads nothing, and then sends what is no message.
fn misbehaving_router(cluster: &Cluster) -> Result<()> {
    let listener =
        cluster.lab.namespace(&Member::Outside)?.run(|| TcpListener::bind("192.0.2.254:1179"))??;
    listener.set_nonblocking(true)?;
    let spec = json!({"address": "192.0.2.254", "port": 1179, "peerASN": 64_512, "localASN": 64_513});
    let peer = json!({"apiVersion": "netwrangler.dev/v1", "kind": "BgpPeer", "metadata": {"name": "odd"}, "spec": spec});
    cluster.kubectl.apply(&peer.to_string())?;
    let (mut stream, _) = eventually("the agent to connect", || Ok(listener.accept()?))?;
    drop(listener);
    stream.set_write_timeout(Some(START_TIMEOUT))?;
    // AS 64512, no hold timer, no capabilities.
    stream.write_all(&[frame(1, &[4, 0xfc, 0, 0, 0, 192, 0, 2, 254, 0])?, frame(4, &[])?].concat())?;
    await_condition(cluster, "bgppeer/odd", "Degraded", "True NoGracefulRestart")?;

    let before = heap_kib(cluster)?;
    // ORIGIN, AS_PATH, NEXT_HOP, and a /24.
    let update =
        [0, 0, 0, 18, 0x40, 1, 1, 0, 0x40, 2, 4, 2, 1, 0xfc, 0, 0x40, 3, 4, 192, 0, 2, 254, 24, 0, 0, 0];
    let update = frame(2, &update)?;
    let mut table = update.repeat(1_000_000);
    for (message, prefix) in table.chunks_mut(update.len()).zip(0x01_0000_u32..) {
        message[update.len() - 3..].copy_from_slice(&prefix.to_be_bytes()[1..]);
    }
    stream.write_all(&table)?;
    await_condition(cluster, "bgppeer/odd", "Degraded", "True RoutesIgnored")?;
    let after = heap_kib(cluster)?;
    ensure!(after < before + 8192, "the agent grew from {before} to {after} KiB");

    stream.write_all(&[0x55; 64])?;
    await_condition(cluster, "bgppeer/odd", "Ready", "False MalformedMessage")?;
    cluster.kubectl.ok(&["delete", "bgppeer", "odd"]).map(drop)
}

fn frame(kind: u8, body: &[u8]) -> Result<Vec<u8>> {
    Ok([&[0xff; 16][..], &u16::try_from(19 + body.len())?.to_be_bytes(), &[kind], body].concat())
}

fn heap_kib(cluster: &Cluster) -> Result<u64> {
    let pid = cluster.lab.process(Role::Agent, &NODE_1)?.running.pid;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(status
        .split_whitespace()
        .skip_while(|word| *word != "RssAnon:")
        .nth(1)
        .context("no RssAnon")?
        .parse()?)
}
