//! The fixes for volumes, backups and nodes, which need a second node or a repository.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, within};
use litek8s_lab::Runtime;
use serde_json::Value;

use super::super::{FOLDER, Owner, SECOND, block};
use super::{CRASHING, GUARD};
use crate::containers::{NODE, on_node};
use crate::manifests::{config, list, network};

const UNCOVERED: &str = "kubectl apply -f - <<EOF
{apiVersion: v1, kind: PersistentVolume, metadata: {name: films}, spec: {storageClassName: manual, capacity: {storage: 1Gi},
 accessModes: [ReadWriteOnce], hostPath: {path: /films}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: films}, spec: {storageClassName: manual,
 accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
EOF";
const NOTES: &str = "kubectl apply -f - <<EOF
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: notes}, spec: {accessModes: [ReadWriteOnce],
 resources: {requests: {storage: 1Gi}}}}
EOF";
const EDITOR: &str = "kubectl apply -f - <<EOF
{apiVersion: apps/v1, kind: Deployment, metadata: {name: editor}, spec: {strategy: {type: Recreate},
 selector: {matchLabels: {app: editor}}, template: {metadata: {labels: {app: editor}}, spec: {
  nodeSelector: {kubernetes.io/hostname: NODE}, terminationGracePeriodSeconds: 1,
  volumes: [{name: v, persistentVolumeClaim: {claimName: notes}}], containers: [{name: c, image: 'localhost/busybox:debian',
  command: [sleep, infinity], volumeMounts: [{name: v, mountPath: /v}]}]}}}}
EOF";
const ROLLED_OUT: &str = "kubectl rollout status deployment/editor --timeout=3m";

#[tokio::test]
async fn the_commands_for_volumes_and_nodes_end_their_findings() -> Result<()> {
    let cluster = Cluster::with_pods("fixesnodes", 2, Runtime::Auto, &["busybox"]).await?;
    let owner = Owner::without_application(cluster)?;
    let editor = |node: &str| EDITOR.replace("NODE", node);
    owner.run(&format!("{NOTES}\n{}\n{ROLLED_OUT}", editor("node-1")))?;
    owner.run(&format!("kubectl exec deploy/editor -- sh -c 'echo kept >/v/a'\n{}", editor("node-2")))?;
    owner.fix("Unschedulable")?;

    owner.run(&format!(
        r#"{ROLLED_OUT}; kubectl scale deployment/editor --replicas=0
        kubectl patch $(kubectl get pv -o name) -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'
        kubectl delete pvc notes; kubectl scale deployment/editor --replicas=1"#
    ))?;
    within(GUARD, "the released volume", || {
        ensure!(owner.commands("Unschedulable")?[0].contains(" --point "));
        Ok(())
    })?;
    owner.fix_with("Unschedulable", |commands| format!("{} --yes\n{NOTES}", commands[0]))?;
    owner.run(&format!("{ROLLED_OUT}; kubectl exec deploy/editor -- grep kept /v/a"))?;

    owner.run(&format!("kubectl cordon node-2\n{}", CRASHING.replace("test -n", "test -z")))?;
    owner.run("kubectl rollout status statefulset/queue --timeout=2m; kubectl uncordon node-2")?;
    owner.cluster.lab.power_off(&NODE).await?;
    owner.fix("NotReplaced")?;
    owner.cluster.lab.start(&NODE).await?;
    owner.fix("OutOfService")?;
    owner.cluster.passed()
}

#[tokio::test]
async fn the_commands_for_backups_end_their_findings() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("fixesbackup", 2, Runtime::Auto, &["busybox"]).await?)?;
    let folder = owner.folder().display().to_string();
    owner.turn_backups_on()?;
    let run: Value = serde_json::from_str(&owner.run("litek8s backup run data -o json 2>/dev/null")?)?;
    ensure!(run[0]["claim"] == "default/data" && run[0]["backup"]["snapshot"].is_string(), "{run}");
    owner.refused("litek8s backup list typo", "there is no PVC default/typo")?;
    owner.write("today")?;
    owner.run("litek8s restore claim data log --dry-run")?;
    owner.await_rows("today today")?;

    owner.run(r#"kubectl patch backupconfig default --type=merge -p '{"spec":{"suspend":true}}'"#)?;
    owner.fix("BackupsSuspended")?;
    owner.run(&format!("{UNCOVERED}\nkubectl wait pvc/films --for=jsonpath={{.status.phase}}=Bound"))?;
    owner.fix_with("NotBackedUp", |commands| commands[0].replace("NAME", "films"))?;

    owner.run(&format!("mv {folder} {folder}.away; ! litek8s backup run"))?;
    owner.fix_with("NotFound", |commands| format!("mv {folder}.away {folder}; {}", commands[0]))?;
    owner.run(&format!(
        "echo damage | dd of=$(ls -S {folder}/data/*/* | head -1) bs=1 seek=1500000 conv=notrunc
        ! litek8s backup check --read-data"
    ))?;
    owner.fix("RepositoryDamaged")?;

    let passphrase = |value: &str| {
        format!(
            r#"kubectl patch -n kube-system secret backup -p '{{"data":{{"SNAPSHOT_PASSPHRASE":{value}}}}}'"#
        )
    };
    owner.run(&format!("{}; ! litek8s backup run", passphrase("null")))?;
    owner.run("litek8s backup init")?;
    owner.run(&passphrase(r#""YSBzZXBhcmF0ZSBwYXNzcGhyYXNl""#))?;
    owner
        .fix_with("RecoveryFileOutdated", |commands| commands[0].replace("FILE", "litek8s-recovery.yaml"))?;

    // The restored volumes share a disk with the repository.
    owner.cluster.lab.power_off(&NODE).await?;
    owner
        .fix_with("VolumeOnLostNode", |commands| commands.join("\n").replace("NODE", "node-2") + " --yes")?;
    owner.await_rows("today today")?;
    owner.run("litek8s backup run")?;
    let copy = format!("mkdir /run/disk; mount -t tmpfs disk /run/disk; cp -a {FOLDER} /run/disk/backups");
    ensure!(owner.cluster.lab.exec(&SECOND, "sh").args(["-ec", &copy]).status()?.success());
    owner.fix_with("RepositoryOnSameDisk", |commands| {
        format!("export KUBE_EDITOR='sed -i s#{FOLDER}#/run/disk/backups#'\n{}", commands.join("\n"))
    })?;

    owner.run("litek8s restore claim data log --yes")?;
    owner.commands("OlderCopy")?;
    within(GUARD, "no older copy", || {
        let Some(fix) = owner.fixes("OlderCopy")?.pop() else { return Ok(()) };
        owner.run(&format!("{} --yes", fix.split('`').nth(1).context("no command")?))?;
        anyhow::bail!("there may be another one")
    })?;
    owner.cluster.passed()
}

#[tokio::test]
async fn the_commands_for_lost_data_end_their_findings() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("fixeslost", 2, Runtime::Auto, &["busybox"]).await?)?;
    let folder = owner.folder().display().to_string();
    owner.turn_backups_on()?;
    owner.run("kubectl wait backupconfig/default --for=condition=Maintained --timeout=4m")?;

    owner.write("today")?;
    let paths = owner.run("kubectl get pv -o jsonpath={.items[*].spec.local.path}")?;
    on_node(
        &owner.cluster,
        &format!("rm -r {paths} {}/volumes", owner.cluster.lab.state_dir(&NODE).display()),
    )?;
    owner.run("kubectl delete pod db-0 --timeout=90s")?;
    owner.fix_with("DataMissing", |commands| format!("{} --yes", commands[0]))?;
    owner.await_rows("saved saved")?;

    // The claim no longer has the damaged file, so no new backup can complete the first one.
    owner.cluster.pod("db-0").shell("rm /data/table /data/twin")?;
    owner.run(&format!(
        "echo damage | dd of=$(ls -S {folder}/data/*/* | head -1) bs=1 seek=1500000 conv=notrunc"
    ))?;
    owner.refused("litek8s backup check --read-data", "is damaged")?;
    owner.run("litek8s backup run")?;
    within(GUARD, "the incomplete snapshots", || {
        ensure!(owner.commands("RepositoryDamaged")?[0] == "restic restore");
        Ok(())
    })?;
    let password = block("Without litek8s", 0)?.lines().next().context("no command")?;
    owner.fix_with("RepositoryDamaged", |commands| {
        format!("{password}\nexport RESTIC_REPOSITORY={folder}\n{}", commands[1..].join("\n"))
    })?;

    // Only a remote repository is read back slowly. The status stands in for the measurement of a large one.
    let address = *owner.cluster.lab.topology().reached_at(&SECOND).first().context("no address")?;
    let mut server = owner.cluster.lab.exec(&SECOND, "restic-rest-server");
    server.args(["--no-auth", "--path", FOLDER, "--listen", &format!("{address}:8000")]);
    let _server = Background::start(server)?;
    owner.run(&format!(
        r#"patch='kubectl patch backupconfig default --type=merge'
        $patch -p '{{"spec": {{"repository": "rest:http://{address}:8000/"}}}}'; litek8s backup run
        kubectl wait backupconfig/default --for=condition=Maintained --timeout=4m
        $patch --subresource=status -p '{{"status": {{"verification": {{"repositoryBytes": 200000000000}}}}}}'"#
    ))?;
    owner.fix_with("VerificationSlow", |commands| {
        format!(r#"KUBE_EDITOR="sed -i 's/^spec:/&\n  verifyBytesPerDay: 10Gi/'" {}"#, commands[0])
    })?;
    let rate = "{.status.verification.bytesPerDay}";
    owner.cluster.api().await_value(&["backupconfig", "default"], rate, &(10_u64 << 30).to_string())?;
    owner.cluster.passed()
}

#[tokio::test]
async fn the_commands_for_leftovers_and_an_interface_end_their_findings() -> Result<()> {
    let owner =
        Owner::without_application(Cluster::with_pods("fixesorphan", 1, Runtime::Auto, &["busybox"]).await?)?;
    let editor = EDITOR.replace("NODE", "node-1");
    owner.run(&format!(
        r#"{NOTES}
{editor}
{ROLLED_OUT}; kubectl exec deploy/editor -- sh -c 'echo kept >/v/a'
        kubectl patch $(kubectl get pv -o name) -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'
        kubectl delete deployment/editor pvc/notes; kubectl delete pv --all"#
    ))?;
    // The claim's name now belongs to a volume of another kind.
    owner.run(&UNCOVERED.replace("films", "notes"))?;
    within(GUARD, "the new claim", || {
        ensure!(owner.commands("OrphanedVolume")?[0].contains(" --into "));
        Ok(())
    })?;
    let old_notes = format!("{NOTES}\n{editor}").replace("notes", "old-notes");
    owner.fix_with("OrphanedVolume", |commands| {
        format!("{} --yes\n{old_notes}", commands[0].replace("NAMESPACE/NAME", "default/old-notes"))
    })?;
    owner.run(&format!("{ROLLED_OUT}; kubectl exec deploy/editor -- grep kept /v/a"))?;

    // An eviction leaves a failed pod, which is reported only when doctor is asked about that pod.
    owner.run(&format!(
        r#"kubectl set resources deployment/editor --limits=ephemeral-storage=1Mi; {ROLLED_OUT}
        kubectl exec deploy/editor -- dd if=/dev/zero of=/large bs=1M count=4
        kubectl wait pod -l app=editor --for=jsonpath={{.status.phase}}=Failed --timeout=3m
        kubectl set resources deployment/editor --limits=ephemeral-storage=1Gi; {ROLLED_OUT}"#
    ))?;
    let failed = "kubectl get pods --field-selector=status.phase=Failed -o name";
    let report = owner.run(&format!("litek8s doctor --no-probes -n default $({failed}) || true"))?;
    ensure!(report.contains("PodFailed"), "{report}");
    owner.run(report.split('`').nth(1).context("no command")?)?;
    ensure!(!owner.run(failed)?.contains("pod/"));

    owner.cluster.kubectl.apply(&list(&[config(), network()]))?;
    on_node(&owner.cluster, "ip link set eth1 down")?;
    on_node(&owner.cluster, &owner.commands("NodesCannotServe")?[0].replace("NAME", "eth1"))?;
    owner.await_no_finding("NodesCannotServe")?;
    owner.cluster.passed()
}
