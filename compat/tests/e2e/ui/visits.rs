//! Short visits to the page, for the tests whose clusters have standby copies or BGP sessions.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Member;

use super::Page;
use super::chromium::Chromium;

fn visit(cluster: &Cluster, screenshot: &str, look: impl FnOnce(&mut Chromium) -> Result<()>) -> Result<()> {
    let context = cluster.kubectl.ok(&["config", "current-context"])?;
    let page = Page::start(cluster, &cluster.lab.kubeconfig(), context.trim())?;
    let mut browser = Chromium::start()?;
    browser.open(&page.url)?;
    look(&mut browser)?;
    browser.fits_a_phone(screenshot)?;
    ensure!(browser.errors.is_empty(), "{:?}", browser.errors);
    Ok(())
}

/// Waits until a volume's standby is described with `text`.
pub(crate) fn page_shows_standby(cluster: &Cluster, text: &str, screenshot: &str) -> Result<()> {
    visit(cluster, screenshot, |browser| {
        browser.click("nav a", "Volumes")?;
        browser.sees("td[data-column=Standby]", text)
    })
}

/// Waits until each of these nodes is linked, with that state of its BGP sessions.
pub(crate) fn page_shows_sessions(
    cluster: &Cluster,
    states: &[(&Member, &str)],
    screenshot: &str,
) -> Result<()> {
    visit(cluster, screenshot, |browser| {
        browser.click("nav a", "Network")?;
        states.iter().try_for_each(|(node, state)| {
            browser.sees(&format!("[data-kind=BgpPeer] [data-kind=Session]:has(a[href$='={node}'])"), state)
        })
    })
}
