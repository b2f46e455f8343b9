//! What the page says after a node or a server has died.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Member, Role};
use serde_json::json;

use super::chromium::Chromium;
use super::commands::Terminal;
use super::{HANG_GUARD, deployment, tabs};
use crate::manifests::list;

const WORKLOADS: &str = ".tile[data-tile=Workloads]";
const SERVERS: &str = ".tile[data-tile=Servers]";

/// Creates a workload that crashes, and one on node-1 that leaves a dead node at once. Returns the latter's pod.
pub(super) fn install(cluster: &Cluster) -> Result<String> {
    let impatient = ["unreachable", "not-ready"].map(|taint| {
        json!({"key": format!("node.kubernetes.io/{taint}"), "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0})
    });
    cluster.kubectl.ok(&["label", "node", "node-1", "movers=welcome"])?;
    cluster.kubectl.apply(&list(&[
        deployment(
            "mover",
            "echo hello from $HOSTNAME; exec sleep 3600",
            json!({"nodeSelector": {"movers": "welcome"}, "tolerations": impatient}),
        ),
        deployment("broken", "exit 1", json!({"nodeSelector": {"kubernetes.io/hostname": "node-2"}})),
    ]))?;
    cluster.kubectl.ok(&["rollout", "status", "deployment/mover", "--timeout=2m"])?;
    cluster.kubectl.ok(&["label", "node", "node-2", "movers=welcome"])?;
    cluster.kubectl.ok(&[
        "get",
        "pods",
        "--selector=app=mover",
        "--output=jsonpath={.items[0].metadata.name}",
    ])
}

pub(super) fn a_replaced_pod_is_no_failure(browser: &mut Chromium, dead_pod: &str) -> Result<()> {
    browser.go("#/workloads?workload=Deployment/default/mover")?;
    browser.sees("tr.selected[data-state=healthy] .pill.good", "1/1")?;
    browser.sees("[data-table=pods] tr:last-child:has(a[href$='=node-1'])", "replaced")?;
    browser.sees("pre.log", "hello from mover-")?;
    browser.lacks("pre.log", dead_pod)?;
    browser.screenshot("replaced")?;
    within(HANG_GUARD, "the same number of failing workloads in both views", || {
        browser.go("#/workloads")?;
        let failing = browser.all("tr[data-state=failing] a.name", "textContent")?;
        ensure!(failing.iter().any(|name| name == "default/broken"), "{failing:?}");
        browser.go("#/mesh")?;
        let tile = browser.text(WORKLOADS)?;
        ensure!(tile.contains(&format!(" {} failing", failing.len())), "{tile:?} and {failing:?}");
        Ok(())
    })
}

pub(super) fn nothing_is_green_without_a_server(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    browser.go("#/mesh")?;
    browser.sees(WORKLOADS, " failing")?;
    cluster.lab.kill(Role::Apiserver, &Member::Server)?;
    browser.sees(".live", "Stale")?;
    // The checks of doctor have failed too.
    browser.sees(".findings li", "ApiUnreachable")?;
    browser.sees(WORKLOADS, " failing")?;
    browser.lacks(WORKLOADS, "none is failing")?;
    for address in tabs(browser)? {
        browser.go(&address)?;
        browser.sees("main.stale .banner.bad", "last known state")?;
        browser.screenshot(&format!("outage-{}", address.trim_start_matches("#/")))?;
        browser.lacks(".tile.good", "")?;
        browser.lacks("main", "No problems found.")?;
    }
    Ok(())
}

pub(super) fn three_servers_lose_their_leader_and_then_their_quorum(
    browser: &mut Chromium,
    cluster: &Cluster,
) -> Result<()> {
    let kill_the_leader = |browser: &mut Chromium| -> Result<()> {
        browser.go("#/nodes")?;
        browser.sees(".server.leader:has(.pill.good)", "")?;
        let name = browser.text(".server.leader strong")?;
        let leader = cluster.lab.topology().servers().find(|server| server.to_string() == name);
        cluster.lab.kill(Role::Apiserver, &leader.with_context(|| format!("{name} is no server"))?)
    };
    browser.go("#/mesh")?;
    browser.sees(&format!("{SERVERS}.good"), "3 / 3")?;
    kill_the_leader(browser)?;
    browser.sees(".server:not(.leader) .pill.bad", "not live")?;
    browser.sees(".server.leader:has(.pill.good)", "")?;
    browser.fits_a_phone("servers")?;
    browser.go("#/mesh")?;
    browser.sees(&format!("{SERVERS}.warn"), "2 / 3")?;
    browser.sees(".live", "Live")?;
    browser.sees(".cure code", "server remove")?;
    let fix =
        browser.all(".cure code", "textContent")?.into_iter().find(|line| line.contains("server remove"));
    Terminal::new(cluster)?.run(&fix.context("the fix has gone")?, "")?;
    browser.sees(SERVERS, "2 / 2")?;

    kill_the_leader(browser)?;
    browser.go("#/mesh")?;
    browser.sees(&format!("{SERVERS}:not(.good, .warn)"), "")?;
    browser.sees(".live", "Stale")?;
    browser.screenshot("no-quorum")?;
    browser.lacks(".tile.good", "")
}
