//! Restores from every kind of restore point, from damaged backups, and on a disk without room.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::{Layout, Runtime};
use serde_json::Value;

use crate::containers::restore::Owner;
use crate::containers::{NODE, on_node};

const PHOTOS: &str =
    "mkdir /data/photos && cd /data/photos && for n in $(seq 20); do head -c 40000 /dev/urandom >$n; done";
const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/releases/89cba01/repository.tar.gz");

impl Owner {
    /// The ID of a claim's newest restore point of this kind.
    fn point(&self, claim: &str, kind: &str) -> Result<String> {
        let points: Vec<Value> =
            serde_json::from_str(&self.run(&format!("litek8s restore list {claim} -o json 2>/dev/null"))?)?;
        let found = points.iter().find(|point| point["kind"] == kind).and_then(|point| point["id"].as_str());
        Ok(found.with_context(|| format!("{claim} has no {kind}"))?.to_owned())
    }

    fn shell(&self, script: &str) -> Result<String> {
        self.cluster.pod("db-0").shell(script)
    }
}

#[tokio::test]
async fn the_trash_older_copies_and_backups_are_one_list() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restorepoints", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.turn_backups_on()?;
    owner.write("today")?;
    ensure!(owner.run_example("litek8s restore files data --list")?.contains("table"));
    owner.refused("litek8s restore files data typo --yes", "has no file \"typo\"")?;
    owner.refused("litek8s restore claim data --at 7d", "has no such backup")?;

    // The application is deleted by mistake, and applied again at once.
    owner.run("kubectl delete statefulset/db pvc/data pvc/log --timeout=2m; kubectl wait pv --all --for=delete --timeout=2m")?;
    owner.apply()?;
    owner.cluster.pod("db-0").await_ready()?;
    owner.refused("litek8s restore claim data log", "restored from the copy in the trash")?;
    ensure!(owner.run_example("litek8s restore list")?.contains("copy in the trash"));
    let backup = owner.point("data", "backup")?;
    let plan = owner.run(&format!("litek8s restore claim data --point {backup} --dry-run"))?;
    ensure!(plan.contains("has newer data in the copy in the trash") && plan.contains("nothing was changed"));
    owner.run("litek8s restore files data . --to from-trash; test $(cat from-trash/rows) = today")?;
    owner.run("litek8s restore files data rows --yes")?;
    owner.await_rows("today")?;
    owner.run("litek8s restore claim data log --yes")?;
    owner.await_rows("today today")?;

    let empty = owner.point("log", "olderCopy")?;
    owner.run(&format!("litek8s restore discard {empty} --yes"))?;
    ensure!(owner.point("log", "trash")? == empty);
    ensure!(
        !owner
            .run(&format!("litek8s restore discard {empty} --yes; litek8s restore list log"))?
            .contains("in the trash  ")
    );
    owner.refused(&format!("litek8s restore discard {backup} --yes"), "is the last backup")?;
    owner.run(&format!("litek8s backup run; litek8s restore discard {backup} --yes"))?;
    ensure!(!owner.run("litek8s restore list")?.contains(&backup));

    // Both volumes are retained now, because they have the directories of others.
    owner.write("later")?;
    owner.run("kubectl delete statefulset/db pvc/data pvc/log --timeout=2m")?;
    owner.run("kubectl wait pv --all --for=jsonpath={.status.phase}=Released --timeout=2m")?;
    owner.run_example("litek8s restore claim data")?;
    owner.apply()?;
    owner.await_rows("later")?;
    owner
        .run(&format!("litek8s restore claim log --point {} --yes", owner.point("log", "retainedVolume")?))?;
    owner.await_rows("later later")?;
    owner.cluster.passed()
}

#[tokio::test]
async fn a_damaged_backup_gives_its_intact_files_and_never_counts_as_complete() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restorerot", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.turn_backups_on()?;
    owner.run("kubectl wait backupconfig/default --for=condition=Maintained --timeout=4m")?;
    // A later backup puts the photos into another pack than the table.
    let sums = owner.shell(&format!("{PHOTOS} && md5sum *"))?;
    owner.run("litek8s backup run data")?;
    let pack = format!("$(ls -S {}/data/*/* | head -n 1)", owner.folder().display());
    owner.run(&format!("echo rot | dd of={pack} bs=1 seek=1900000 conv=notrunc"))?;
    owner.write("today")?;
    owner.shell("rm -r /data/photos /data/table /data/twin")?;
    let is_named = |text: String| {
        ensure!(text.contains("    table\n    twin\n"), "{text}");
        Ok(())
    };

    is_named(owner.refused("litek8s restore files data . --to saved", "incomplete: it lacks 2 files")?)?;
    ensure!(owner.run("test ! -e saved/table; cd saved/photos; LC_ALL=C; md5sum *")? == sums);
    is_named(
        owner
            .refused("litek8s restore files data photos table twin --yes", "incomplete: it lacks 2 files")?,
    )?;
    ensure!(owner.shell("test ! -e /data/table && cd /data/photos && md5sum *")? == sums);

    is_named(owner.refused("litek8s restore claim data --yes", "run this again with --partial")?)?;
    owner.await_rows("today today")?;
    ensure!(owner.run("litek8s restore list data")?.contains("damaged"));
    is_named(owner.refused("litek8s restore claim data --partial --yes", "is incomplete")?)?;
    owner.await_rows("saved today")?;
    ensure!(owner.shell("test ! -e /data/twin && cd /data/photos && md5sum *")? == sums);
    owner.cluster.passed()
}

#[tokio::test]
async fn single_files_need_no_second_copy_stay_in_the_volume_and_survive_a_power_cut() -> Result<()> {
    let cluster =
        Cluster::with_lossy_disks("restorefiles", Layout::lan(2), Runtime::Auto, &["busybox"]).await?;
    let owner = Owner::new(cluster)?;
    let (cluster, lab) = (&owner.cluster, &owner.cluster.lab);
    let sums = owner.shell(&format!("{PHOTOS} && md5sum *"))?;
    owner.turn_backups_on()?;
    owner.run("kubectl wait backupconfig/default --for=condition=Maintained --timeout=4m")?;

    on_node(cluster, "mkdir /run/outside")?;
    owner.shell("mv /data/photos /data/kept && ln -s /run/outside /data/photos")?;
    owner.refused("litek8s restore files data photos --yes", "rename it in the PVC first")?;
    owner.refused("litek8s restore files data photos/1 --yes", "leads through a symbolic link")?;
    on_node(cluster, "rmdir /run/outside")?;
    owner.shell("rm /data/photos")?;

    // restic blocks when it opens a pipe.
    let pack =
        owner.run(&format!("ls -S {}/data/*/* | head -n 1 | tr -d '\\n'", owner.folder().display()))?;
    owner.run(&format!("mv {pack} pack; mkfifo {pack}"))?;
    owner.write("today")?;
    let trash = lab.state_dir(&NODE).join("storage/.trash").display().to_string();
    let command = Background::start(owner.command("exec litek8s restore files data . --yes")?)?;
    eventually("the unpacking", || owner.run(&format!("test -d {trash}/*.restoring/litek8s")))?;
    lab.power_off(&NODE).await?;
    drop(command);
    // Releases a reader of the pipe.
    owner.run(&format!("exec 3<>{pack}; mv pack {pack}"))?;
    lab.start(&NODE).await?;
    owner.await_rows("today today")?;
    let printed = eventually("the restore", || owner.run("litek8s restore files data . --yes"))?;
    lab.power_off(&NODE).await?;
    lab.start(&NODE).await?;
    owner.await_rows("saved today")?;
    ensure!(owner.shell("cd /data/photos && md5sum *")? == sums);
    eventually("the replaced file", || owner.follow(&printed))?;
    owner.await_rows("today today")?;

    // The claim takes more than half of this disk.
    on_node(cluster, "mkdir /run/small && mount -t tmpfs -o size=6m small /run/small")?;
    owner.run("litek8s restore claim data --folder /run/small --yes")?;
    owner.await_rows("saved today")?;
    owner.shell("rm /data/photos/7 && echo encrypted >/data/photos/8")?;
    owner.refused("litek8s restore claim data --yes", "`litek8s restore files default/data PATH`")?;
    owner.refused("litek8s restore files data table --yes", "--to DIR")?;
    ensure!(owner.run("litek8s restore files data . --yes")?.contains("Restored 2 files"));
    ensure!(owner.shell("cd /data/photos && md5sum *")? == sums);
    cluster.passed()
}

#[tokio::test]
async fn a_claim_and_its_files_return_from_a_repository_of_0_3_0() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restoreold", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.run(&format!(
        r#"tar -xzf {RELEASE}; mv repository {}
        kubectl create secret generic backup -n kube-system --from-file=RESTIC_PASSWORD=password
        kubectl apply -f - <<<'{{apiVersion: litek8s.dev/v1, kind: BackupConfig, metadata: {{name: default}},
            spec: {{repository: {}, node: node-2, suspend: true}}}}'"#,
        owner.folder().display(),
        crate::containers::restore::FOLDER,
    ))?;
    owner.refused("litek8s restore claim kept/notes --yes", "only another cluster has backed up")?;
    let id = owner.point("kept/notes", "backup")?;
    ensure!(
        owner.run(&format!(
            "litek8s restore files kept/notes note --point {id} --to . >/dev/null; cat note"
        ))? == "kept\n"
    );
    owner.run(&format!("litek8s restore claim kept/notes --point {id} --into default/data --yes"))?;
    owner.cluster.pod("db-0").await_output("echo -n $(cat /data/note)", "kept")?;
    owner.cluster.passed()
}
