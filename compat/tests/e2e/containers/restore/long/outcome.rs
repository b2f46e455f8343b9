//! What a restore leaves behind: Helm's history, the volume's disk, excluded volumes, and the server's flags.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Runtime;

use super::super::Owner;
use crate::containers::{NODE, on_node};

const CHART: &str = "mkdir -p till/templates; echo '{apiVersion: v2, name: till, version: 1.0.0}' >till/Chart.yaml
    echo '{apiVersion: v1, kind: ConfigMap, metadata: {name: till}, data: {mode: {{ .Values.mode }} }}' >till/templates/a.yaml";
const DISK: &str = "/run/disk";

#[tokio::test]
async fn helm_the_disk_and_an_excluded_volume_agree_with_a_restore() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restoresense", 2, Runtime::Auto, &["busybox"]).await?)?;
    let cluster = &owner.cluster;
    let directory = |claim: &str| {
        owner.run(&format!(
            "kubectl get pv $(kubectl get pvc {claim} -o jsonpath={{.spec.volumeName}}) -o jsonpath={{.spec.local.path}}"
        ))
    };
    owner.run("kubectl annotate pvc log litek8s.dev/backup=false")?;
    owner.await_mounted()?;
    let log = directory("log")?;
    cluster.lab.power_off(&NODE).await?;
    std::fs::remove_dir_all(log)?;
    cluster.lab.start(&NODE).await?;
    ensure!(owner.run("litek8s restore claim --missing --yes")?.contains("default/log will start EMPTY"));
    cluster.pod("db-0").await_output("cat /data/rows; ls /log", "saved")?;
    owner.write("saved")?;

    on_node(cluster, &format!("mkdir {DISK} && mount -t tmpfs disk {DISK} && mkdir {DISK}/data"))?;
    on_node(cluster, &format!("echo -n imported >{DISK}/data/rows"))?;
    owner.run(&format!("litek8s volume rebind data --directory {DISK}/data --evict"))?;
    owner.await_rows("imported saved")?;
    owner.run(&format!("{CHART}\nhelm install till ./till -n shop --create-namespace --set mode=good"))?;
    owner.turn_backups_on()?;

    owner.run("helm upgrade till ./till -n shop --set mode=bad")?;
    ensure!(
        owner
            .run("litek8s restore namespace shop --yes")?
            .contains("Delete revision 2 of the Helm release till")
    );
    owner.run("helm upgrade till ./till -n shop")?;
    ensure!(owner.run("kubectl get -n shop configmap/till -o jsonpath={.data.mode}")? == "good");

    owner.run("litek8s restore claim data --yes")?;
    ensure!(directory("data")?.starts_with(&format!("{DISK}/litek8s-volumes/")));
    owner.await_rows("imported saved")?;

    let printed = owner.run("litek8s restore claim data --empty --yes")?;
    cluster.pod("db-0").await_output("ls /data; echo -n empty", "empty")?;
    let (_, way_back) = printed.split_once("The previous data is kept").unwrap_or_default();
    owner.follow(way_back)?;
    cluster.pod("db-0").await_output("cat /data/rows", "imported")?;

    let flags = owner.run("kubectl get -n kube-system configmap/litek8s-server-flags -o jsonpath={.data}")?;
    ensure!(flags.contains("--listen=") && !flags.contains("--token="), "{flags}");
    owner.cluster.passed()
}
