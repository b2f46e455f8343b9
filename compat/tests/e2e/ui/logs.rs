//! The search in logs that are longer than the page can show, and in a container's previous run.

use anyhow::Result;
use litek8s_compat::Cluster;
use serde_json::json;

use super::chromium::Chromium;
use super::deployment;

/// The first run prints many short lines, and the second one 1.6 MB of long ones.
const SCRIPT: &str = "if mkdir /data/ran; then echo oldest; seq 20000; echo 'panic: at the disco'; exit 2; fi
    yes $(printf %0900d 0) | head -n 1800; echo newest; exec sleep 3600";

pub(super) fn install(cluster: &Cluster) -> Result<()> {
    let volumes = json!({"volumes": [{"name": "data", "emptyDir": {}}]});
    cluster.kubectl.apply(&deployment("chatty", SCRIPT, volumes).to_string()).map(drop)
}

pub(super) fn are_searched_to_their_end(browser: &mut Chromium) -> Result<()> {
    browser.go("#/workloads?workload=Deployment/default/chatty")?;
    browser.sees("pre.log", "newest")?;
    browser.enters("aside input", "newest")?;
    browser.sees("pre.matches", "newest")?;
    browser.enters("aside input", "panic")?;
    browser.sees("pre.matches", "(previous run) panic: at the disco")?;
    browser.enters("aside input", "oldest")?;
    browser.sees("aside .empty", "No match in 2 logs")?;
    browser.sees("aside .banner.warn", "Only the last")?;
    browser.screenshot("log-search")
}
