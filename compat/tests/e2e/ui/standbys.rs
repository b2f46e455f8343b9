//! The page's column of standby copies, for the tests that have such copies.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;

use super::Page;
use super::chromium::Chromium;

/// Waits until a volume's standby is described with `text`.
pub(crate) fn page_shows_standby(cluster: &Cluster, text: &str, screenshot: &str) -> Result<()> {
    let context = cluster.kubectl.ok(&["config", "current-context"])?;
    let page = Page::start(cluster, &cluster.lab.kubeconfig(), context.trim())?;
    let mut browser = Chromium::start()?;
    browser.open(&page.url)?;
    browser.click("nav a", "Volumes")?;
    browser.sees("td:nth-last-child(2)", text)?;
    browser.screenshot(screenshot)?;
    ensure!(browser.errors.is_empty(), "{:?}", browser.errors);
    Ok(())
}
