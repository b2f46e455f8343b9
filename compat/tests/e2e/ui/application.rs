//! A user finds out on the page why an application does not answer.

use anyhow::{Context, Result, ensure};
use litek8s_compat::Cluster;
use serde_json::{Value, json};

use super::chromium::Chromium;
use super::{HANG_GUARD, MARKUP};
use crate::manifests::list;

fn pod(name: &str, containers: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"containers": containers, "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "orders"}}]}})
}

fn container(name: &str, script: &str, argument: &str) -> Value {
    json!({"name": name, "image": "localhost/busybox:debian", "command": ["sh", "-c", script, argument],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]})
}

/// The pod's first container keeps connecting to the pod `shout`, and its second one crashes.
pub(super) fn install(cluster: &Cluster) -> Result<()> {
    let shout = cluster.api().within(HANG_GUARD).await_that(
        &["pod", "shout"],
        "the address of the pod shout",
        |pod| Ok(pod["status"]["podIP"].as_str().context("no address")?.to_owned()),
    )?;
    let client = container("client", "for i in $(seq 900); do nc -w 1 \"$0\" 80; sleep 1; done", &shout);
    let path = json!({"path": "/", "pathType": "Prefix",
        "backend": {"service": {"name": "shop", "port": {"number": 80}}}});
    cluster.kubectl.apply(&list(&[
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "orders"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}),
        pod("shop", &[client, container("server", "echo \"no database: $0\"; exit 42", MARKUP)]),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "shop"},
            "spec": {"selector": {"app": "shop"}, "ports": [{"port": 80}]}}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "proxy"},
            "spec": {"controller": "example.com/proxy"}}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "shop"},
            "spec": {"ingressClassName": "proxy", "rules": [{"host": "shop.example.com", "http": {"paths": [path]}}]}}),
    ]))?;
    Ok(())
}

pub(super) fn remove(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["delete", "ingress,service,pod", "shop", "--wait=false"])?;
    Ok(())
}

pub(super) fn a_host_name_leads_to_the_crash(browser: &mut Chromium) -> Result<()> {
    browser.types("input.search", MARKUP)?;
    browser.sees("main .empty", &format!("Nothing matches {MARKUP}"))?;
    browser.types("input.search", "SHOP.example")?;
    browser.sees("tbody tr:only-child", "Ingress")?;
    browser.screenshot("search")?;
    browser.click("a.name", "default/shop")?;
    for link in ["Service default/shop", "PersistentVolumeClaim default/orders", "Node node-"] {
        browser.sees(".chain li", link)?;
    }
    browser.sees(".chain li:is(.bad, .warn)", "Pod default/shop")?;
    browser.sees("aside .findings li:first-child", "42")?;
    browser.sees("tr[data-kind=Service]", super::VIP)?;
    browser.sees("tr[data-kind=Service] .pill.warn", "0 of 1 ready")?;
    browser.click("aside .findings li:first-child button", "Show output")?;
    browser.sees("aside .findings li:first-child", &format!("no database: {MARKUP}"))?;
    ensure!(browser.evaluate("document.querySelectorAll('#injected').length")? == 0);
    browser.screenshot("services")?;
    browser.click(".chain a", "Pod default/shop")?;
    browser.sees("aside .banner", "server exited with code 42")?;
    browser.sees("pre.log", &format!("no database: {MARKUP}"))?;
    ensure!(browser.evaluate("document.querySelectorAll('#injected').length")? == 0);
    browser.screenshot("crash")?;
    browser.click("nav a", "Overview")?;
    browser.sees(".findings-lead aside .findings li", "Pod default/shop")?;
    browser.sees(".tile.warn", "failing")?;
    browser.screenshot("findings")?;
    browser.lacks(".findings .cure", "kubectl logs")?;
    browser.click(".findings li:has(a.object[href*=shop]) a.log-link", "")?;
    browser.sees("pre.log", &format!("no database: {MARKUP}"))?;
    browser.go("#/doctor")?;
    browser.click(".findings a.object", "default/shop")?;
    browser.sees("aside h2", "shop")
}

/// The policy `closed` must isolate `shout`.
pub(super) fn fill_and_drops_are_shown(browser: &mut Chromium) -> Result<()> {
    browser.click("nav a", "Volumes")?;
    browser.sees("tr:has(.fill) .pill.warn", "none")?;
    browser.sees("tr:has(.fill)", "node-")?;
    browser.click("tr:has(.fill) a.name", "default/orders")?;
    browser.sees(".chain li", "PersistentVolume ")?;
    browser.sees("aside .block", "This PVC has no restore points")?;
    browser.screenshot("volumes")?;
    browser.click("nav a", "Policies")?;
    browser.sees(".drops li:has(.pill.bad)", "default/shout")?;
    browser.sees(".drops p", "closed")?;
    browser.screenshot("drops")
}
