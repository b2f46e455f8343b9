//! Runs the commands of `doctor`'s fixes as they are printed, and sees each finding go away.
//!
//! The fixes for servers are in `doctor/servers.rs`, and those for lost and outdated copies in `newest_copy.rs`.

#[path = "fixes/long.rs"]
mod long;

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
        kubectl rollout pause deployment/web; kubectl set env deployment/web VERSION=2"
    ))?;
    for reason in ["RolloutPaused", "KubeletRootDirUnset"] {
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
