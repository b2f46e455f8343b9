//! A Secret is on no disk in plain text, and still reaches its pod after a boot without a server.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Member, Role, Runtime};

use super::{NODE, on_node};

const TIMEOUT: Duration = Duration::from_secs(180);
const VALUE: &str = "top-secret-marker!";
/// The value as it is and in base64, and the start of every token.
const PATTERNS: &str = "-e 'top-secret-marker!' -e dG9wLXNlY3JldC1tYXJrZXIh -e eyJhbGci";
/// The pod reports through the node's `/run`, which a boot empties.
const WORKLOAD: &str = r#"
{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: "top-secret-marker!"}}
---
apiVersion: v1
kind: Pod
metadata: {name: app-NODE}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 0
  volumes:
  - {name: login, secret: {secretName: login}}
  - {name: report, hostPath: {path: /run/report, type: DirectoryOrCreate}}
  containers:
  - name: main
    image: localhost/busybox:debian
    args: [sh, -c, 'echo -n "$password $0" `cat /login/password` >/report/seen; exec sleep 99999', $(password)]
    envFrom: [{secretRef: {name: login}}]
    volumeMounts: [{name: login, mountPath: /login}, {name: report, mountPath: /report}]
"#;
/// Leaves the files of running containers as 0.4.0 has them.
const AS_IN_0_4_0: &str = r#"
    for link in sandboxes/*/containers/*/config.json; do
        file=$(readlink "$link"); rm "$link"; mv "$file" "$link"
    done
    cp -a runtime/oci copy; umount runtime/oci; rmdir runtime/oci; mv copy runtime/oci"#;

#[tokio::test]
async fn secrets_are_on_no_disk_and_outlast_an_upgrade_a_boot_and_the_loss_of_the_key() -> Result<()> {
    let lab = crate::shared_cluster::installed("savedsecrets", 1)?.runtime(Runtime::Auto);
    let cluster = Cluster::of(lab).await?.load(&["busybox"])?;
    for node in [NODE, Member::Server] {
        start_pod(&cluster, &node)?;
        in_state_dir(&cluster, &node, "test -z \"$(SEARCH)\"")?;
    }
    await_status(&cluster, "server all Secrets in")?;
    await_status(&cluster, "node-1 its pods' Secrets in")?;
    a_rotation_reaches_the_servers_pods(&cluster).context("the server")?;
    an_upgraded_agent_moves_the_files_of_running_containers(&cluster).await.context("the upgrade")?;
    boot_without_server(&cluster).await?;
    await_secret(&cluster, &NODE)?;
    in_state_dir(&cluster, &NODE, "test -z \"$(SEARCH)\"; echo damaged >secrets.key")?;
    a_lost_key_is_replaced(&cluster, "the file is damaged").await?;
    cluster.passed()
}

fn a_rotation_reaches_the_servers_pods(cluster: &Cluster) -> Result<()> {
    let saved =
        || in_state_dir(cluster, &Member::Server, "test ! -e secrets.key; tail -n 1 pods/*/objects.json");
    let before = saved()?;
    litek8s(cluster, "rotate")?;
    within(TIMEOUT, "the pod's file to have the new key", || {
        ensure!(saved()? != before);
        Ok(())
    })
}

async fn an_upgraded_agent_moves_the_files_of_running_containers(cluster: &Cluster) -> Result<()> {
    cluster.lab.kill(Role::Agent, &NODE)?;
    in_state_dir(cluster, &NODE, &format!("{AS_IN_0_4_0}; test -n \"$(SEARCH)\""))?;
    cluster.lab.revive().await?;
    let pod = cluster.pod("app-node-1");
    pod.await_output("echo -n $password", VALUE)?;
    ensure!(pod.get("{..restartCount}")? == "0");
    in_state_dir(cluster, &NODE, "test -z \"$(SEARCH)\"").map(drop)
}

/// The node cannot read its key any more, for a reason that its diagnosis must name.
pub(super) async fn a_lost_key_is_replaced(cluster: &Cluster, diagnosis: &str) -> Result<()> {
    let saved =
        || in_state_dir(cluster, &NODE, "tail -n 1 pods/*/objects.json | grep -o '\"encrypted\":\"[^\"].*'");
    let before = saved()?;
    boot_without_server(cluster).await?;
    within(TIMEOUT, "the node's doctor", || {
        let mut doctor = cluster.lab.exec(&NODE, "env");
        doctor.arg(cluster.program()).args(["doctor", "--local"]);
        let report = words(&String::from_utf8(doctor.output()?.stdout)?);
        ensure!(report.contains(diagnosis) && report.contains("wait for a server"), "{report}");
        Ok(())
    })?;
    on_node(cluster, "test ! -e /run/report/seen")?;

    cluster.lab.revive_server().await?;
    await_secret(cluster, &NODE)?;
    within(TIMEOUT, "the Event and the new file", || {
        let events = cluster.kubectl.ok(&["get", "events", "--field-selector=reason=SecretsKeyReplaced"])?;
        ensure!(events.contains(diagnosis) && saved()? != before, "{events}");
        Ok(())
    })?;
    boot_without_server(cluster).await?;
    await_secret(cluster, &NODE)
}

pub(super) fn start_pod(cluster: &Cluster, node: &Member) -> Result<()> {
    cluster.kubectl.apply(&WORKLOAD.replace("NODE", &node.to_string()))?;
    await_secret(cluster, node)?;
    within(TIMEOUT, "the saved Secret", || {
        in_state_dir(cluster, node, "grep -q '\"encrypted\":\"[^\"]' pods/*/objects.json").map(drop)
    })
}

pub(super) async fn boot_without_server(cluster: &Cluster) -> Result<()> {
    cluster.lab.power_off(&NODE).await?;
    cluster.lab.kill(Role::Apiserver, &Member::Server)?;
    cluster.lab.reboot(&NODE).await
}

/// Waits until a container has got the Secret as a variable, as an argument and as a file.
pub(super) fn await_secret(cluster: &Cluster, node: &Member) -> Result<()> {
    within(TIMEOUT, "the pod to have its Secret", || {
        let seen = in_state_dir(cluster, node, "cat /run/report/seen")?;
        ensure!(seen == [VALUE; 3].join(" "), "{seen}");
        Ok(())
    })
}

/// Waits for a row of `secrets-encrypt status`.
pub(super) fn await_status(cluster: &Cluster, row: &str) -> Result<()> {
    within(TIMEOUT, row, || {
        let status = litek8s(cluster, "status")?;
        ensure!(words(&status).contains(row), "{status}");
        Ok(())
    })
}

fn litek8s(cluster: &Cluster, subcommand: &str) -> Result<String> {
    let mut command = std::process::Command::new(cluster.program());
    let output =
        command.args(["secrets-encrypt", subcommand]).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn words(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// Runs a script in which `SEARCH` lists the files with the Secret or a token. It sees the disk below the mounts too.
fn in_state_dir(cluster: &Cluster, node: &Member, script: &str) -> Result<String> {
    let search = format!(
        "unshare -m sh -c \"mkdir -p /run/below; mount --bind . /run/below; \
         busybox find /run/below -type f -exec grep -lF {PATTERNS} {{}} +\" | tee /dev/stderr"
    );
    let script = format!(
        "set -e; cd {}; {}",
        cluster.lab.state_dir(node).display(),
        script.replace("SEARCH", &search)
    );
    let output = cluster.lab.exec(node, "sh").args(["-c", &script]).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}
