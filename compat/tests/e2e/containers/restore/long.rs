//! The rest of the page, and restores that meet faults.

#[path = "long/outcome.rs"]
mod outcome;
#[path = "long/recovery.rs"]
mod recovery;
#[path = "long/repositories.rs"]
mod repositories;

use std::fs;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::{Layout, Member, Role, Runtime};
use serde_json::Value;

use super::{CLUSTER_PAGE, FOLDER, Owner, SECOND, block, block_of};
use crate::containers::{NODE, on_node};

const TO_SECOND: &str = "litek8s restore claim log data --node node-2 --yes";

#[tokio::test]
async fn any_backup_reaches_a_bound_a_deleted_and_a_stranded_claim() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restoreany", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.turn_backups_on()?;
    owner.write("later")?;
    owner.run(block("Run, list and check", 0)?)?;
    ensure!(owner.run("litek8s backup list")?.matches("(server)").count() == 2);
    owner.write("today")?;
    owner.run(&on_host(&owner, block("Without litek8s", 0)?))?;
    ensure!(owner.run("cat files/litek8s/claims/default/data/rows")? == "later");

    owner.refused("litek8s backup run typo", "there is no PVC default/typo")?;
    owner.refused("litek8s restore claim typo", "has no backup")?;
    owner.refused("litek8s restore claim data", "add --yes")?;
    owner.refused("litek8s restore claim data --node node-2 --yes", "also needs default/log")?;
    ensure!(owner.run("litek8s restore claim --missing")?.contains("no PVC is missing"));
    ensure!(
        owner
            .run("litek8s restore claim data --into copy --yes")?
            .contains("reserved for the PVC default/copy")
    );
    owner.await_rows("today today")?;

    let printed = owner.run("litek8s restore claim default/data --yes")?;
    ensure!(printed.contains("default/log shared a pod"));
    owner.await_rows("later today")?;
    owner.follow(&printed)?;
    owner.await_rows("today today")?;

    let backups: Value = serde_json::from_str(&owner.run("litek8s backup list data -o json 2>/dev/null")?)?;
    owner.run("kubectl delete statefulset/db pvc/data pvc/log --timeout=2m")?;
    owner.refused("litek8s restore claim data log", "The PVC gets that directory itself")?;
    owner.run(&format!("litek8s restore claim data log --point {} --yes", backups[0]["id"]))?;
    owner.apply()?;
    owner.await_rows("saved saved")?;

    owner.cluster.lab.power_off(&NODE).await?;
    owner.run("kubectl delete node node-1")?;
    owner.refused("litek8s restore claim data log --yes", "another --node")?;
    owner.run(TO_SECOND)?;
    owner.run("kubectl wait pod/db-0 --for=jsonpath={.spec.nodeName}=node-2 --timeout=3m")?;
    owner.await_rows("later later")?;
    owner.cluster.passed()
}

#[tokio::test]
async fn a_restore_that_fails_changes_nothing_and_can_be_repeated() -> Result<()> {
    let layout = Layout::lan(2);
    let owner =
        Owner::new(Cluster::with_lossy_disks("restorebad", layout, Runtime::Auto, &["busybox"]).await?)?;
    let (cluster, lab) = (&owner.cluster, &owner.cluster.lab);
    owner.turn_backups_on()?;
    owner.run("kubectl wait backupconfig/default --for=condition=Maintained --timeout=4m")?;
    owner.write("today")?;
    let uid = cluster.pod("db-0").get("{.metadata.uid}")?;

    on_node(cluster, "mkdir /run/small && mount -t tmpfs -o size=1m small /run/small")?;
    owner.refused("litek8s restore claim data --folder /run/small --yes", "is too full")?;

    // The pack with the table. `log` is unpacked first, and must stay as it is too.
    let pack =
        owner.run(&format!("ls -S {}/data/*/* | head -n 1 | tr -d '\\n'", owner.folder().display()))?;
    owner.run(&format!("cp {pack} pack; echo damage | dd of={pack} bs=1 seek=100000 conv=notrunc"))?;
    owner.refused(TO_SECOND, "is damaged")?;
    let message = owner.run("kubectl get backupconfig/default -o jsonpath='{.status.damage.*.message}'")?;
    ensure!(message.contains("of default/data: the repository is damaged"), "{message}");
    owner.refused("litek8s backup check --read-data", "is damaged")?;

    // restic blocks when it opens a pipe.
    owner.run(&format!("rm {pack}; mkfifo {pack}"))?;
    let trash = lab.state_dir(&SECOND).join("storage/.trash").display().to_string();
    let await_trash = |test: &str| {
        eventually(test, || {
            ensure!(owner.command(&format!("cd {trash}; {test}"))?.status()?.success());
            Ok(())
        })
    };
    let begin = || {
        await_trash("test -z \"$(ls)\"")?;
        eventually("the agent", || owner.run("litek8s backup list"))?;
        let command = Background::start(owner.command(&format!("exec {TO_SECOND}"))?)?;
        await_trash("test -d *.restoring/litek8s/claims/default/data").map(|()| command)
    };
    // SIGTERM cancels the job, or the next attempt would not find the trash empty.
    drop(begin()?.terminate());
    drop(begin()?);
    lab.kill(Role::Agent, &SECOND)?;
    lab.revive().await?;
    let command = begin()?;
    lab.power_off(&SECOND).await?;
    drop(command);
    owner.run(&format!("rm -f {pack}; cp pack {pack}"))?;
    lab.start(&SECOND).await?;
    owner.await_rows("today today")?;
    ensure!(cluster.pod("db-0").get("{.metadata.uid}")? == uid);

    // What a command leaves that is killed after it has held a volume.
    let pv = "pv/$(kubectl get pvc log -o jsonpath={.spec.volumeName})";
    let path = format!("$(kubectl get {pv} -o jsonpath={{.spec.local.path}})");
    owner.run(&format!("kubectl annotate {pv} litek8s.dev/local-path-move=node-1:{path}"))?;
    eventually("the restore", || owner.run(TO_SECOND))?;
    lab.power_off(&SECOND).await?;
    lab.start(&SECOND).await?;
    owner.await_rows("saved saved")?;
    cluster.passed()
}

#[tokio::test]
async fn the_cluster_returns_on_empty_machines_and_keeps_what_has_survived() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restoreall", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.run("kubectl label node node-1 room=attic")?;
    owner.turn_backups_on()?;
    let page_missing = block_of(CLUSTER_PAGE, "Restore the cluster", 1)?.trim();
    let (missing, confirm) =
        (&format!("{page_missing} --yes"), block_of(CLUSTER_PAGE, "Restore the cluster", 2)?);
    let confirm = &confirm.replace("confirm", "confirm --yes");

    rebuild(&owner, &[NODE, SECOND], "--all-lost").await?;
    owner.cluster.pod("db-0").await_event("FailedMount", page_missing)?;
    owner.run(missing)?;
    owner.await_rows("saved saved")?;
    ensure!(owner.run("kubectl get nodes -l room=attic -o name")? == "node/node-1\n");

    // The volumes move after the last backup, to a node that survives.
    owner.run(confirm)?;
    owner.run("for claim in data log; do litek8s volume move $claim --to node-2 --evict; done")?;
    owner.write("today")?;
    rebuild(&owner, &[NODE], "--lost node-1").await?;
    let advice = owner.refused(missing, "node-2 has data of default/data")?;
    owner.follow(&advice)?;
    owner.await_rows("today today")?;

    // Their node never returns under its name.
    owner.run(confirm)?;
    owner.cluster.lab.power_off(&SECOND).await?;
    on_node(&owner.cluster, &format!("cp -a {} {FOLDER}", owner.folder().display()))?;
    owner.run("kubectl delete node node-2")?;
    owner.refused(missing, "kubectl edit backupconfig")?;
    owner.run(r#"kubectl patch backupconfig default --type=merge -p '{"spec": {"node": "node-1"}}'"#)?;
    owner.run("litek8s restore claim --missing --from node-2 --node node-1 --yes")?;
    owner.run("kubectl wait pod/db-0 --for=jsonpath={.spec.nodeName}=node-1 --timeout=3m")?;
    owner.await_rows("today today")?;
    owner.cluster.passed()
}

/// Erases the server and the `lost` nodes, apart from images and repository, and restores the server with these flags.
async fn rebuild(owner: &Owner, lost: &[Member], flags: &str) -> Result<()> {
    let lab = &owner.cluster.lab;
    lab.kill(Role::Apiserver, &Member::Server)?;
    for node in lost {
        lab.power_off(node).await?;
        let state = lab.state_dir(node).display().to_string();
        owner.run(&format!("find {state} -mindepth 1 -maxdepth 1 ! -name images -exec rm -r {{}} +"))?;
    }
    let data = lab.data_dir(&Member::Server);
    fs::remove_dir_all(&data)?;
    let line = block_of(CLUSTER_PAGE, "Restore the cluster", 0)?
        .lines()
        .find(|line| !line.contains("install"))
        .context("no command")?;
    let place = format!("--repository {} --data-dir {}", owner.folder().display(), data.display());
    let line = format!("{line} {place} --node-name server --yes");
    owner.refused(
        &format!("{line} --credential RESTIC_PASSWORD=<(echo wrong)"),
        "the password does not open",
    )?;
    owner.refused(&format!("{line} --passphrase-file <(echo wrong)"), "the passphrase is wrong")?;
    owner.refused(&line.replace("--all-lost", "--lost typo"), "its nodes are: node-1, node-2")?;
    ensure!(!data.exists());
    let printed = owner.run(&line.replace("--all-lost", flags))?;
    ensure!(printed.contains("litek8s install server --"), "the former flags are not shown");
    for node in lost {
        lab.start(node).await?;
    }
    lab.revive().await
}

fn on_host(owner: &Owner, script: &str) -> String {
    script.replace(FOLDER, &owner.folder().to_string_lossy())
}
