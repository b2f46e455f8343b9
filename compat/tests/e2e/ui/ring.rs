//! The page for three servers and twelve simulated nodes, which run no pods.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::Layout;
use serde_json::{Value, json};

use super::chromium::Chromium;
use super::{HANG_GUARD, MARKUP, Page, browsing, outages, write_kubeconfig};
use crate::manifests::list;

/// Nodes without agents: `n0` is the relay, and of the others none reaches `n1` directly.
fn simulated_node(number: u8) -> Value {
    let (direct, unreachable) = (json!({"state": "direct"}), json!({"state": "unreachable"}));
    let peers = match number {
        0 => json!({"*": direct}),
        1 => json!({"*": unreachable, "n0": direct}),
        _ => json!({"*": direct, "n1": unreachable}),
    };
    json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": format!("n{number}"), "labels": {"litek8s.dev/relay": (number == 0).to_string()},
            "annotations": {"litek8s.dev/wireguard-public-key": format!("{number:042}A="),
                "litek8s.dev/wireguard-peers": peers.to_string()}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
}

#[tokio::test]
async fn the_page_shows_three_servers_and_many_nodes_in_any_tab() -> Result<()> {
    let cluster = Cluster::with("ring", Layout { servers: 3, ..Layout::lan(0) }).await?;
    let directory = tempfile::tempdir()?;
    let kubeconfig = directory.path().join("kubeconfig");
    write_kubeconfig(&cluster.kubectl, &kubeconfig)?;
    let page = Page::start(&cluster, &kubeconfig, MARKUP)?;
    let mut browser = Chromium::start()?;
    browser.open(&page.url)?;
    browser.sees(".canvas", "No node has joined yet")?;
    the_relayed_pairs_of_one_node_are_one_line_and_one_item(&mut browser, &cluster)?;
    browsing::an_address_opens_in_another_tab(&mut browser, &page)?;
    browsing::the_keyboard_reaches_everything(&mut browser, &cluster)?;
    browsing::the_colours_follow_the_system_and_the_switch(&mut browser)?;
    outages::three_servers_lose_their_leader_and_then_their_quorum(&mut browser, &cluster)?;
    ensure!(browser.errors.is_empty(), "{:?}", browser.errors);
    cluster.passed()
}

fn the_relayed_pairs_of_one_node_are_one_line_and_one_item(
    browser: &mut Chromium,
    cluster: &Cluster,
) -> Result<()> {
    cluster.kubectl.apply(&list(&(0..12).map(simulated_node).collect::<Vec<_>>()))?;
    let shows = |browser: &mut Chromium, lines: u8, text: &str| {
        within(HANG_GUARD, &format!("{lines} relayed lines and {text:?}"), || {
            // However long this takes, the Nodes stay ready.
            let now = format!("{:.6}", jiff::Timestamp::now());
            let lease = |number| {
                json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                    "metadata": {"name": format!("n{number}"), "namespace": "kube-node-lease"},
                    "spec": {"renewTime": now}})
            };
            cluster.kubectl.apply(&list(&(0..12u8).map(lease).collect::<Vec<_>>()))?;
            let drawn = browser.evaluate("document.querySelectorAll('.link.relayed').length")?;
            let panel = browser.evaluate("document.querySelector('aside').textContent")?;
            ensure!(drawn == lines && panel.to_string().contains(text), "{drawn} lines, and {panel}");
            Ok(())
        })
    };
    shows(browser, 1, "10 pairs relayed")?;
    browser.click("aside a", "n1")?;
    shows(browser, 11, "Other nodes")
}
