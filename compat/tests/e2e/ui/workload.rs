//! A workload with two replicas that listen only on loopback: its probes, usage, logs, YAML and annotations.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use serde_json::json;

use super::MARKUP;
use super::chromium::Chromium;
use crate::manifests::list;

/// Texts in which no rule could find the password.
const PASSWORDS: [(&str, &str); 6] = [
    ("ADMIN_PW", "hunter2"),
    ("WIFI_PSK", "hunter2"),
    ("INI", "[db]\npassword = hunter2"),
    ("JSON", r#"{"password" : "hunter2"}"#),
    ("DSN", "app:hunter2@tcp(db:3306)/app"),
    ("URL", "postgres://app:a/hunter2@db/app"),
];

pub(super) fn install(cluster: &Cluster) -> Result<()> {
    let script = "echo \"Needle $0\"; echo hay; exec httpd -f -p 127.0.0.1:80";
    let variables = [("MODE", "fast")].into_iter().chain(PASSWORDS);
    let container = json!({"name": "c", "image": "localhost/busybox:debian", "command": ["sh", "-c", script, MARKUP],
        "env": Vec::from_iter(variables.map(|(name, value)| json!({"name": name, "value": value})))});
    let labels = json!({"app": "wiki"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}});
    cluster.kubectl.apply(&list(&[
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "wiki", "annotations": {"db": "app:hunter2@tcp(db)"}},
            "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}}),
    ]))?;
    Ok(())
}

pub(super) fn is_understood(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["expose", "deployment", "wiki", "--port=80"])?;
    browser.click("nav a", "Workloads")?;
    browser.sees("td.usage", "B")?;
    browser.click("a.name", "default/wiki")?;
    browser.sees("aside tr.selected td.usage", "B")?;
    browser.enters("aside input", "needle")?;
    browser.sees("pre.matches:has(span ~ span)", &format!("Needle {MARKUP}"))?;
    browser.click("summary", "YAML")?;
    browser.sees("pre[aria-label=YAML]", "name: MODE")?;
    browser.sees("aside .pairs dt", "db")?;
    ensure!(!browser.evaluate("document.body.textContent")?.to_string().contains("fast"));
    browser.evaluate(
        "[...document.querySelectorAll('pre .hidden')].find(one => /MODE\\s+value: $/.test(one.previousSibling.data)).firstChild.click()",
    )?;
    browser.sees("pre[aria-label=YAML] .value", "fast")?;
    browser.evaluate("document.querySelector('pre .value').scrollIntoView({block: 'center'})")?;
    browser.screenshot("yaml")?;
    browser.click("summary", "Commands")?;
    let page = browser.evaluate("document.body.textContent")?.to_string();
    let matches = browser.evaluate("document.querySelector('pre.matches').textContent")?.to_string();
    ensure!(page.contains("ADMIN_PW") && !page.contains("hunter2") && !matches.contains("hay"), "{page}");
    ensure!(browser.evaluate("document.querySelectorAll('#injected').length")? == 0);
    browser.click("pre button", "Hide")?;
    browser.sees("pre[aria-label=YAML]:not(:has(.value))", "name: MODE")?;
    browser.evaluate("document.querySelector('pre.matches').scrollIntoView({block: 'start'})")?;
    browser.fits_a_phone("workload")?;

    cluster.kubectl.ok(&["annotate", "node", "node-2", "bmc=admin:hunter2"])?;
    browser.go("#/mesh?node=node-2&yaml=open")?;
    browser.sees("aside .pairs dt", "bmc")?;
    browser.sees("pre[aria-label=YAML]", "bmc: ")?;
    browser.lacks("body", "hunter2")?;

    browser.click("nav a", "Services")?;
    browser.click("tr[data-kind=Service] a.name", "default/wiki")?;
    browser.sees("tr.selected .pill.warn", "TargetPortClosed")?;
    browser.sees("aside .findings li", "listens only on 127.0.0.1:80")?;
    browser.fits_a_phone("closed-port")?;
    Ok(())
}
