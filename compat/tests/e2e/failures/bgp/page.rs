//! The objects and the routers' configurations of `docs/networking/bgp.md`, unchanged.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, KernelWatch, Traffic, within};
use litek8s_lab::{Layout, Member};
use serde_json::json;

use super::{VIPS, await_condition, patch, routers};
use crate::failures::{NODE_1, NODE_2, START_TIMEOUT, await_served, get, service, start, web};
use crate::manifests::dual_config;

const PAGE: &str = include_str!("../../../../../docs/networking/bgp.md");
const PEER: &str = "bgppeer/router";
const VIP: &str = VIPS[0];
/// Longer than a node keeps its VIPs without a session while other nodes have one.
const DOWNTIME: Duration = Duration::from_secs(7);

/// The page's first code block in this language.
fn block(language: &str) -> Result<&'static str> {
    let rest = PAGE.split_once(&format!("```{language}\n")).context("no such block")?.1;
    Ok(rest.split_once("```").context("the block has no end")?.0)
}

/// Three nodes, of which the first two have a pod and advertise the VIP.
async fn start_with(program: &str, name: &str) -> Result<(Cluster, Background)> {
    let cluster = start(name, Layout::lan(3)).await?;
    let router = routers::start(&cluster, &Member::Outside, program, block(program)?)?;
    cluster.kubectl.apply(&dual_config().to_string())?;
    cluster.kubectl.apply(block("yaml")?)?;
    web(&cluster, "web", &[NODE_1, NODE_2])?;
    service(&cluster, "web", "web", json!({"type": "LoadBalancer"}))?;
    await_next_hops(&cluster, &["192.0.2.1", "192.0.2.2"])?;
    await_condition(&cluster, PEER, "Ready", "3/3")?;
    await_condition(&cluster, PEER, "Degraded", "False")?;
    await_served(&cluster.lab.namespace(&Member::Outside)?, VIP)?;
    Ok((cluster, router))
}

fn await_next_hops(cluster: &Cluster, wanted: &[&str]) -> Result<()> {
    within(START_TIMEOUT, &format!("paths by {wanted:?}"), || {
        let route = cluster.run(&Member::Outside, &["ip", "route", "show", VIP])?;
        let hops = BTreeSet::from_iter(route.split("via ").skip(1).filter_map(|rest| rest.split(' ').next()));
        ensure!(hops.iter().eq(wanted), "{route}");
        Ok(())
    })
}

#[tokio::test]
async fn nodes_and_pods_reach_a_vip_that_several_advertise() -> Result<()> {
    let (cluster, _router) = start_with("bird", "bgppage").await?;
    cluster.kubectl.ok(&["annotate", "service", "web", "litek8s.dev/preserve-client-address=true"])?;
    await_condition(&cluster, "service/web", "litek8s.dev/ClientAddressPreserved", "True")?;
    let outside = cluster.lab.namespace(&Member::Outside)?;
    within(START_TIMEOUT, "both pods to see the client", || {
        for _ in 0..20 {
            ensure!(get(&outside, &format!("{VIP}/cgi-bin/client"))? == "192.0.2.254");
        }
        Ok(())
    })?;
    for node in cluster.lab.topology().nodes() {
        await_served(&cluster.lab.namespace(&node)?, VIP).with_context(|| format!("from {node}"))?;
    }
    await_served(&cluster.lab.pod_network(&NODE_1, "web-node-1")?, VIP).context("from a pod")?;
    cluster.passed()
}

mod long {
    use super::*;

    async fn router_restarts(program: &str) -> Result<()> {
        let (cluster, router) = start_with(program, &format!("again{program}")).await?;
        // These rules follow the VIP by up to two seconds, because they need the router's hardware address.
        for node in [NODE_1, NODE_2] {
            within(START_TIMEOUT, "the rules for clients that skip the router", || {
                let map = cluster.run(&node, &["nft", "list map inet netwrangler-coexistence vips-ipv4"])?;
                ensure!(map.contains(VIP), "{node}: {map}");
                Ok(())
            })?;
        }
        let watches = [KernelWatch::start(&cluster, &NODE_1)?, KernelWatch::start(&cluster, &NODE_2)?];
        let client = Traffic::patient(&cluster.lab, &Member::Outside, &format!("http://{VIP}/"), None)?;
        drop(router);
        await_condition(&cluster, PEER, "Ready", "False")?;
        tokio::time::sleep(DOWNTIME).await;
        let _router = routers::restart(&cluster, program, block(program)?)?;
        await_condition(&cluster, PEER, "Ready", "3/3")?;
        client.await_answers(200)?;
        let (_, failures) = client.stop();
        ensure!(failures.is_empty(), "{failures:?}");
        for watch in watches {
            let changes = watch.touched(&[VIP])?;
            ensure!(changes.is_empty(), "{changes:#?}");
        }
        cluster.kubectl.ok(&["delete", "pod", "web-node-2", "--now"])?;
        await_next_hops(&cluster, &["192.0.2.1"]).context("the new process follows the nodes")?;
        cluster.passed()
    }

    #[tokio::test]
    async fn bird_restarts_and_no_request_fails() -> Result<()> {
        router_restarts("bird").await
    }

    #[tokio::test]
    async fn frr_restarts_and_no_request_fails() -> Result<()> {
        router_restarts("frr").await
    }

    #[tokio::test]
    async fn a_node_with_two_addresses_connects_from_the_listed_one() -> Result<()> {
        let (cluster, _router) = start_with("bird", "bgpsource").await?;
        let prefer =
            "ip address add 192.0.2.77/24 dev eth0; ip route add 192.0.2.254 dev eth0 src 192.0.2.77";
        cluster.run(&NODE_1, &["sh", "-ec", prefer])?;
        patch(&cluster, PEER, &json!({"holdTimeSeconds": 30}))?;
        await_condition(&cluster, PEER, "Degraded", "connects from 192.0.2.77")?;
        patch(&cluster, PEER, &json!({"sourceAddresses": ["192.0.2.1", "2001:db8:192::2", "192.0.2.3"]}))?;
        await_condition(&cluster, PEER, "Degraded", "NoSourceAddress: node-2")?;
        await_condition(&cluster, PEER, "Ready", "2/3")?;
        await_next_hops(&cluster, &["192.0.2.1"])?;
        cluster.passed()
    }
}
