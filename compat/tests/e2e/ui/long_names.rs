//! A namespace in which everything has the longest name that it may have, and a user who may see only that namespace.

use anyhow::Result;
use litek8s_compat::Cluster;
use serde_json::json;

use super::chromium::Chromium;
use super::{Page, claim, deployment, tabs};
use crate::manifests::list;

/// It has no hyphen, at which a line could break.
pub(super) const NAME: &str = "wwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwwww";

/// Its pod keeps crashing, so that findings have the name too.
pub(super) fn install(cluster: &Cluster) -> Result<()> {
    let volumes = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": NAME}}]});
    let path = json!({"path": format!("/{NAME}"), "pathType": "Prefix",
        "backend": {"service": {"name": NAME, "port": {"number": 80}}}});
    let mut objects = [
        deployment(NAME, &format!("echo {NAME}{NAME}; exit 1"), volumes),
        claim(NAME),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME},
            "spec": {"selector": {"app": NAME}, "ports": [{"name": NAME, "port": 80}]}}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": NAME},
            "spec": {"ingressClassName": "proxy", "rules": [{"host": ([NAME; 3].join(".")), "http": {"paths": [path]}}]}}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "tenant"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
            "subjects": [{"kind": "ServiceAccount", "name": "tenant", "namespace": "default"}]}),
    ];
    for object in &mut objects {
        object["metadata"]["namespace"] = NAME.into();
    }
    cluster.kubectl.ok(&["create", "namespace", NAME])?;
    cluster.kubectl.apply(&list(&objects)).map(drop)
}

pub(super) fn remove(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["delete", "namespace", NAME, "--wait=false"]).map(drop)
}

pub(super) fn fit_every_view(browser: &mut Chromium) -> Result<()> {
    browser.go("#/doctor")?;
    browser.sees(".findings li:has(a.log-link)", NAME)?;
    let others = [
        format!("#/search?text={NAME}"),
        format!("#/workloads?workload=Deployment/{NAME}/{NAME}&yaml=open&find=www"),
        format!("#/services?object=Service/{NAME}/{NAME}"),
        format!("#/services?object=Ingress/{NAME}/{NAME}"),
        format!("#/volumes?object=PersistentVolumeClaim/{NAME}/{NAME}"),
        format!("#/object?kind=RoleBinding&key={NAME}/tenant"),
    ];
    for (number, address) in tabs(browser)?.iter().chain(&others).enumerate() {
        browser.go(address)?;
        browser.evaluate("document.querySelectorAll('aside details').forEach((one) => one.open = true)")?;
        let name = format!("long-{number}-{}", browser.all("main", "dataset.view")?.concat());
        browser.fits_a_phone(&name)?;
        browser.is_legible(&name)?;
    }
    Ok(())
}

pub(super) fn a_tenant_sees_only_its_namespace(browser: &mut Chromium, page: Page) -> Result<()> {
    browser.open(&page.url)?;
    browser.sees(".banner", &format!("only in namespace {NAME}"))?;
    browser.sees(".tile[data-tile=Workloads]", "1 failing")?;
    browser.sees(".tile[data-tile=Nodes]", "Forbidden")?;
    browser.lacks(".tile.good", "")?;
    for address in tabs(browser)? {
        browser.go(&address)?;
        browser.sees("main:not(:has(.pending))", "")?;
        browser.screenshot(&format!("tenant-{}", address.trim_start_matches("#/")))?;
        for text in ["default/", "No problems found.", "No nodes", "No VIPs", "No node has joined"] {
            browser.lacks("main", text)?;
        }
    }
    for view in ["services", "volumes", "workloads"] {
        browser.go(&format!("#/{view}"))?;
        browser.sees(".banner", &format!("only in namespace {NAME}"))?;
        browser.click("a.name", NAME)?;
        browser.sees("aside h2", NAME)?;
    }
    browser.sees("pre.log", NAME)?;
    page.process.terminate()
}
