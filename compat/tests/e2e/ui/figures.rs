//! The page's figures beside those of `df` and `kubectl top`, and the order of its tables.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::Member;
use serde_json::json;

use super::chromium::Chromium;
use super::{HANG_GUARD, deployment};

const NODE: &str = "[data-table=nodes] tr:has(a[href$='=node-1'])";
/// Collects every text that stands for a missing figure, however briefly.
const RECORD_UNKNOWN: &str = "window.unknown = new Set();
    new MutationObserver(() => document.querySelectorAll('[data-table=nodes] .unknown').forEach((one) => unknown.add(one.textContent)))
        .observe(document.body, {subtree: true, childList: true, characterData: true})";

/// The first whole number in a text.
fn number(text: &str) -> Result<u64> {
    let text = text.replace(',', "");
    let digits = text.split(|character: char| !character.is_ascii_digit()).find(|part| !part.is_empty());
    Ok(digits.with_context(|| format!("no number in {text:?}"))?.parse()?)
}

pub(super) fn agree_with_other_commands(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    let script = "head -c 30000000 /dev/zero >/data/ballast; exec sleep 3600";
    let volumes = json!({"volumes": [{"name": "data", "emptyDir": {"medium": "Memory"}}]});
    cluster.kubectl.apply(&deployment("large", script, volumes).to_string())?;

    browser.go("#/nodes")?;
    let directory = cluster.lab.state_dir(&Member::Node(1)).display().to_string();
    within(HANG_GUARD, "the use of the disk as in df", || {
        let df = cluster.run(&Member::Node(1), &["df", "--output=pcent", &directory])?;
        let shown = browser.text(&format!("{NODE} td[data-column=Disk]"))?;
        ensure!(number(&shown)? == number(&df)?, "{shown:?} and {df:?}");
        browser.lacks("[data-table=nodes] .unknown", "not measured")
    })?;
    browser.fits_a_phone("nodes")?;

    browser.go("#/query")?;
    browser.evaluate(RECORD_UNKNOWN)?;
    browser.go("#/nodes")?;
    browser.sees(&format!("{NODE} td[data-column=Memory] .fill"), "")?;
    let unknown = browser.evaluate("[...unknown].join()")?.to_string();
    ensure!(unknown.contains("loading") && !unknown.contains("not measured"), "{unknown}");

    let network = cluster.api().value(&["node", "node-2"], "{.spec.podCIDR}")?;
    browser.types("input.search", &network.replace("0/24", "1"))?;
    browser.sees("[data-table=search] tr:has(a[href$='=node-2'])", "Node")?;

    browser.go("#/workloads")?;
    within(HANG_GUARD, "the memory as in kubectl top", || {
        let top = cluster.kubectl.ok(&["top", "pod", "--selector=app=large", "--no-headers"])?;
        let top = number(top.split_whitespace().last().context("no pod")?)?;
        let shown = browser.text("tr:has(a[href$=large]) td[data-column=Memory]")?;
        ensure!(top >= 28 && shown == format!("{top} MiB"), "{shown:?} and {top}");
        Ok(())
    })
}

/// The Deployment `large` must use the most memory.
pub(super) fn sort_the_workloads(browser: &mut Chromium) -> Result<()> {
    browser.go("#/workloads")?;
    for order in ["descending", "ascending"] {
        browser.click("th > button", "Memory")?;
        browser.sees(&format!("th[aria-sort={order}]"), "Memory")?;
        let cells = browser.all("td[data-column=Memory]", "textContent")?;
        let known = cells.iter().map_while(|cell| cell.strip_suffix(" MiB"));
        let mut figures = known.map(number).collect::<Result<Vec<_>>>()?;
        ensure!(cells.iter().skip(figures.len()).all(|cell| number(cell).is_err()), "{cells:?}");
        if order == "descending" {
            figures.reverse();
            browser.sees("tbody tr:first-child", "default/large")?;
            browser.screenshot("sorted")?;
        }
        ensure!(figures.is_sorted() && figures.first() < figures.last(), "not {order}: {cells:?}");
    }
    Ok(())
}
