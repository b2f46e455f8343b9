//! Runs the commands of `doctor`'s fixes as they are printed, and sees each finding go away.
//!
//! The fixes for servers are in `doctor/servers.rs`, and those for lost and outdated copies in `newest_copy.rs`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::Runtime;
use serde_json::Value;

use super::Owner;

const GUARD: Duration = Duration::from_secs(150);
const SLEEP: &str = "--image=localhost/busybox:debian -- sh -c 'trap exit TERM; sleep infinity & wait'";
const CRASHING: &str = "kubectl apply -f - <<EOF
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: queue}, spec: {selector: {matchLabels: {app: queue}},
 template: {metadata: {labels: {app: queue}}, spec: {terminationGracePeriodSeconds: 1, containers: [
  {name: c, image: 'localhost/busybox:debian', command: [sh, -c, 'test -n \"\\$READY\" && sleep infinity']}]}}}}
EOF";

impl Owner {
    /// The fixes of the findings with this reason.
    fn fixes(&self, reason: &str) -> Result<Vec<String>> {
        let output = self.command("litek8s doctor --no-probes -o json")?.output()?;
        let report: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        let causes = report["findings"].as_array().into_iter().flatten();
        let all = causes.flat_map(|cause| cause["effects"].as_array().into_iter().flatten().chain([cause]));
        let found = all.filter(|finding| finding["reason"] == reason);
        Ok(found.map(|finding| finding["cure"].as_str().unwrap_or_default().to_owned()).collect())
    }

    /// Waits for a finding, and returns the commands of its fix.
    fn commands(&self, reason: &str) -> Result<Vec<String>> {
        let fix = within(GUARD, reason, || {
            self.fixes(reason)?.into_iter().find(|fix| fix.contains('`')).context("no finding has a command")
        })?;
        Ok(fix.split('`').skip(1).step_by(2).map(str::to_owned).collect())
    }

    pub(super) fn await_no_finding(&self, reason: &str) -> Result<()> {
        within(GUARD, &format!("the end of {reason}"), || {
            let fixes = self.fixes(reason)?;
            ensure!(fixes.is_empty(), "{fixes:?}");
            Ok(())
        })
    }

    /// Runs the script that `complete` makes of a fix's commands, and waits until the finding has gone.
    fn fix_with(&self, reason: &str, complete: impl Fn(&[String]) -> String) -> Result<()> {
        self.run(&complete(&self.commands(reason)?))?;
        self.await_no_finding(reason)
    }

    fn fix(&self, reason: &str) -> Result<()> {
        self.fix_with(reason, |commands| commands.join("\n"))
    }
}

#[tokio::test]
async fn the_commands_for_workloads_end_their_findings() -> Result<()> {
    let owner =
        Owner::without_application(Cluster::with_pods("fixes", 1, Runtime::Auto, &["busybox"]).await?)?;
    owner.run(&format!(
        "{CRASHING}
        kubectl create deployment longhorn-driver-deployer {SLEEP}
        kubectl patch deployment longhorn-driver-deployer --type=json \\
          -p '[{{op: replace, path: /spec/template/spec/containers/0/name, value: longhorn-driver-deployer}}]'
        kubectl create deployment web {SLEEP}; kubectl rollout status deployment/web --timeout=2m
        kubectl rollout pause deployment/web; kubectl set env deployment/web VERSION=2
        kubectl annotate service kubernetes litek8s.dev/cluster-ip-source-ranges-"
    ))?;
    for reason in ["RolloutPaused", "ClusterIpsOpen", "KubeletRootDirUnset"] {
        owner.fix(reason)?;
    }
    owner.commands("CrashLoopBackOff")?;
    owner.run("kubectl set env statefulset/queue READY=yes")?;
    owner.fix("RolloutStuck")?;
    owner.await_no_finding("CrashLoopBackOff")?;

    owner.run("kubectl cordon node-1; kubectl scale deployment/web --replicas=2")?;
    owner.fix_with("Unschedulable", |commands| format!("{} node-1", commands[0]))?;
    owner.cluster.passed()
}

mod long {
    use super::super::{FOLDER, SECOND};
    use super::*;
    use crate::containers::NODE;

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
        owner.run("litek8s backup restore data log --evict --dry-run")?;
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
        owner.run(&passphrase("null"))?;
        let separate = passphrase(r#""YSBzZXBhcmF0ZSBwYXNzcGhyYXNl""#);
        owner.fix_with("SharedPassphrase", |commands| format!("{separate}; {}", commands[0]))?;
        owner.fix_with("RecoveryFileOutdated", |commands| {
            commands[0].replace("FILE", "litek8s-recovery.yaml")
        })?;

        // The restored volumes share a disk with the repository.
        owner.cluster.lab.power_off(&NODE).await?;
        owner.fix_with("VolumeOnLostNode", |commands| {
            commands.join("\n").replace("NODE", "node-2") + " --yes"
        })?;
        owner.await_rows("today today")?;
        owner.run("litek8s backup run")?;
        let copy =
            format!("mkdir /run/disk; mount -t tmpfs disk /run/disk; cp -a {FOLDER} /run/disk/backups");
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
}
