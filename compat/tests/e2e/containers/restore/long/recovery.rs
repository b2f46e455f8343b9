//! The recovery file, the confirmation of a restore, and namespaces that are restored in place or only in part.

use std::fs;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role, Runtime};

use super::super::namespace::STATE;
use super::super::{FOLDER, Owner};

const KETTLES: &str = "kubectl apply -f - <<EOF
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: kettles.example.org},
 spec: {group: example.org, scope: Namespaced, names: {plural: kettles, kind: Kettle},
        versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}
EOF
kubectl wait --for=condition=Established crd/kettles.example.org";

#[tokio::test]
async fn a_namespace_goes_back_in_place_and_an_incomplete_restore_is_continued() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restorens", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.open_shop()?;
    owner.run(KETTLES)?;
    owner.run(
        r#"echo '{apiVersion: example.org/v1, kind: Kettle, metadata: {name: one}}' | kubectl create -n shop -f -
        uid=$(kubectl get -n shop kettle/one -o jsonpath={.metadata.uid})
        echo "{apiVersion: v1, kind: Secret, metadata: {name: owned, ownerReferences: [{apiVersion: example.org/v1,
          kind: Kettle, name: one, uid: $uid, controller: true}]}}" | kubectl create -n shop -f -"#,
    )?;
    owner.turn_backups_on()?;
    let state = owner.run(STATE)?;
    owner.refused("litek8s restore namespace kube-system", "own records")?;
    owner.refused("litek8s restore namespace typo", "has the namespace typo")?;

    owner.in_shop("echo -n migrated >/data/rows")?;
    owner.run(
        "kubectl set env -n shop deployment/till VERSION=2; kubectl create -n shop configmap added
        kubectl delete -n shop secret/password secret/owned; kubectl delete crd kettles.example.org",
    )?;
    let printed = owner.refused("litek8s restore namespace shop --yes", "not restored: Kettle one")?;
    ensure!(printed.contains("stopped the Deployment till"));
    ensure!(owner.in_shop("cat /data/rows; echo -n $VERSION; echo -n since >/data/rows")? == "saved");
    ensure!(owner.run(STATE)? == state);

    owner.run(&format!("litek8s backup run; {KETTLES}; litek8s restore namespace shop --yes"))?;
    ensure!(owner.in_shop("cat /data/rows")? == "since");
    let uids = "jsonpath='{.items[0].metadata.uid} {.items[1].metadata.ownerReferences[0].uid}'";
    let uids =
        owner.run(&format!("kubectl get -n shop kettle/one secret/owned configmap/added -o {uids}"))?;
    ensure!(uids.split_once(' ').is_some_and(|(kettle, owner)| kettle == owner), "{uids}");
    owner.await_rows("saved saved")?;

    let replaced = printed.lines().find_map(|line| Some(line.split_once("are saved in ")?.1));
    let replaced = replaced.context("the replaced objects were not saved")?;
    owner.run(&format!("test $(stat -c %a {replaced}) = 600; kubectl replace -f {replaced}"))?;
    owner.in_shop("test $VERSION = 2")?;
    owner.cluster.passed()
}

#[tokio::test]
async fn a_restored_cluster_writes_nothing_until_it_is_confirmed() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restoreheld", 2, Runtime::Auto, &["busybox"]).await?)?;
    let (lab, folder) = (&owner.cluster.lab, owner.folder().display().to_string());
    owner.refused(&format!("litek8s backup init {FOLDER}"), "add --node")?;
    owner.turn_backups_on()?;
    owner.run("cp litek8s-recovery.yaml first.yaml; rm litek8s-recovery.yaml; litek8s backup init")?;
    owner.run("cmp first.yaml litek8s-recovery.yaml")?;
    owner.refused("litek8s backup init /elsewhere", "add --node")?;
    owner.run("sleep 1; date -u +%FT%T >monday; sleep 1")?;
    owner.run("kubectl create secret generic tuesday; litek8s backup init --new-passphrase")?;

    let data = lab.data_dir(&Member::Server);
    let restore = format!(
        "litek8s restore cluster --repository {folder} --data-dir {} --node-name server",
        data.display()
    );
    let files = format!("cd {folder}; find . -type f | sort");
    let before = owner.run(&files)?;
    lab.kill(Role::Apiserver, &Member::Server)?;
    owner.refused(&format!("{restore} --recovery-file first.yaml --yes"), "may be out of date")?;
    let plan = owner.run(&format!("{restore} --at $(cat monday) --dry-run"))?;
    ensure!(plan.contains("is newer; to use it") && plan.contains("may have newer objects"));
    ensure!(!data.join("replaced").exists());
    owner.run(&format!("{restore} --at $(cat monday) --yes"))?;
    lab.revive().await?;
    eventually("the reminder", || owner.run("litek8s doctor --no-probes | grep 'litek8s restore confirm'"))?;
    owner.refused("kubectl get secret tuesday", "NotFound")?;
    for command in ["run", "check", "init"] {
        owner.refused(&format!("litek8s backup {command}"), "litek8s restore confirm")?;
    }
    ensure!(owner.run(&files)? == before);

    lab.kill(Role::Apiserver, &Member::Server)?;
    fs::remove_dir_all(&data)?;
    owner.run(&format!("sed 's/$/\\r/' litek8s-recovery.yaml | iconv -t UTF-16 >windows.yaml; {restore} --recovery-file windows.yaml --yes"))?;
    lab.revive().await?;
    eventually("the server", || owner.run("kubectl get secret tuesday"))?;
    eventually("the agent", || owner.run("litek8s backup list"))?;
    owner.run("litek8s restore confirm --yes; litek8s backup run")?;
    owner.await_no_finding("RestoreUnconfirmed")?;
    ensure!(owner.run(&format!("{restore} --list"))?.contains("after the restore of"));
    owner.cluster.passed()
}
