//! A PVC with its size and its backup, which the command beside the restore point brings back.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::Member;
use serde_json::json;

use super::chromium::Chromium;
use super::commands::{Terminal, offered};
use super::{HANG_GUARD, claim, deployment};
use crate::manifests::list;

const ROW: &str = "[data-table=volumes] tr:has(a[href$=notes])";

pub(super) fn install(cluster: &Cluster) -> Result<()> {
    let spec = json!({"nodeSelector": {"kubernetes.io/hostname": "node-1"},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "notes"}}]});
    cluster.kubectl.apply(&list(&[claim("notes"), deployment("notes", "exec sleep 3600", spec)])).map(drop)
}

fn shell(cluster: &Cluster, script: &str) -> Result<String> {
    within(HANG_GUARD, script, || {
        cluster.kubectl.ok(&["exec", "deployment/notes", "--", "sh", "-ec", script])
    })
}

/// Another pod of the namespace must be crashing.
pub(super) fn are_shown_and_restored(
    browser: &mut Chromium,
    cluster: &Cluster,
    terminal: &Terminal,
) -> Result<()> {
    let checksum = shell(cluster, "head -c 3145728 /dev/urandom >/data/file; md5sum /data/file")?;
    browser.go("#/volumes")?;
    browser.sees(&format!("{ROW} td[data-column='Last backup']"), "none")?;
    let (repository, kubeconfig) = (cluster.lab.state_dir(&Member::Node(2)), cluster.lab.kubeconfig());
    let (repository, kubeconfig) = (repository.display(), kubeconfig.display());
    terminal.run(
        &format!("litek8s backup init {repository}/repository --node node-2 --kubeconfig {kubeconfig}"),
        "",
    )?;
    browser.sees(&format!("{ROW} td[data-column='Last backup']"), " ago")?;
    browser.sees(&format!("{ROW} td[data-column=Holds]"), "3 MiB")?;

    browser.click("a.name", "default/notes")?;
    browser.sees(".restore-points li.good", "Backup")?;
    browser.sees("aside .chain li", "PersistentVolume ")?;
    let panel = browser.text("aside")?;
    let (own, _) = panel.split_once("Restore points").unwrap_or_default();
    ensure!(!own.contains("default/shop"), "the findings of another pod come first: {panel}");
    browser.fits_a_phone("backups")?;

    shell(cluster, "rm -f /data/file")?;
    terminal.run(&offered(browser, "Restore")?, "y\n")?;
    ensure!(shell(cluster, "md5sum /data/file")? == checksum);
    terminal.run(&offered(browser, "Describe")?, "").map(drop)
}
