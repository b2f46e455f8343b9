//! A node's pods after a power cut without a server, with damaged files, and when its Node is replaced.

use std::os::unix::fs::PermissionsExt;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, within};
use litek8s_lab::{Layout, Member, Role};
use serde_json::json;

use super::{
    NODE_1, NODE_2, START_TIMEOUT, await_checkpoint, get, service, start, web, web_template, workload,
};

const SHOP: &str = "shop-node-1";
const WIKI: &str = "wiki-node-1";
/// Closes the wiki to all but its own node.
const POLICY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: wiki}
spec: {podSelector: {matchLabels: {app: wiki}}, policyTypes: [Ingress]}
";

/// The pods of the first node, with the addresses that they got at first.
struct Fixture {
    cluster: Cluster,
    shop: String,
    wiki: String,
    database: String,
}

#[tokio::test]
async fn a_boot_continues_from_the_disk_and_fails_closed() -> Result<()> {
    let node = Fixture::start("boot").await?;
    node.a_lost_address_book_restarts_no_running_pod().await.context("restart of the agent")?;
    node.only_pods_that_are_safe_start_without_a_server().await.context("power cut")?;
    node.pods_wait_after("rm network-policy.json", "policies are not loaded").await.context("no policies")?;
    node.pods_wait_after("shred -n0 -z pods.json", "pods.json").await.context("zeroed addresses")?;
    node.old_files_expire_only_by_the_flag().await.context("old files")?;
    node.cluster.passed()
}

impl Fixture {
    async fn start(name: &str) -> Result<Self> {
        let cluster = start(name, Layout::lan(2)).await?;
        cluster.kubectl.apply(POLICY)?;
        ["gone", "shop", "wiki"].iter().try_for_each(|app| web(&cluster, app, &[NODE_1]))?;
        web(&cluster, "client", &[NODE_2])?;
        cluster.kubectl.ok(&["cordon", "node-2"])?;
        workload(&cluster, "StatefulSet", "db", 1, web_template("db"))?;
        let address = |pod| cluster.pod(pod).get("{.status.podIP}");
        Ok(Self { shop: address(SHOP)?, wiki: address(WIKI)?, database: address("db-0")?, cluster })
    }

    async fn a_lost_address_book_restarts_no_running_pod(&self) -> Result<()> {
        self.cluster.lab.kill(Role::Agent, &NODE_1)?;
        self.in_state_dir(": >pods.json")?;
        self.cluster.lab.revive().await?;
        web(&self.cluster, "new", &[NODE_1])?;
        self.await_web_servers()?;
        ensure!(self.cluster.pod(SHOP).get("{..restartCount}")? == "0");
        Ok(())
    }

    async fn only_pods_that_are_safe_start_without_a_server(&self) -> Result<()> {
        let lab = &self.cluster.lab;
        self.cluster.kubectl.ok(&["delete", "pod", "gone-node-1"])?;
        lab.power_off(&NODE_1).await?;
        lab.kill(Role::Apiserver, &Member::Server)?;
        lab.set_node_clock(&NODE_1, Some(UNIX_EPOCH))?;
        lab.reboot(&NODE_1).await?;
        await_answer(&self.cluster, &NODE_1, &self.shop, SHOP)?;
        await_answer(&self.cluster, &NODE_1, &self.wiki, WIKI)?;
        let shop = lab.pod_network(&NODE_1, SHOP)?;
        ensure!(get(&shop, &self.wiki).is_err(), "the policy is not in force");
        self.await_diagnosis("its StatefulSet may have replaced it")?;
        for pod in ["db-0", "gone-node-1"] {
            ensure!(lab.pod_network(&NODE_1, pod).is_err(), "{pod} runs");
        }

        lab.set_node_clock(&NODE_1, None)?;
        lab.revive_server().await?;
        await_answer(&self.cluster, &NODE_1, &self.database, "db-0")?;
        self.await_web_servers()?;
        self.cluster.pod(SHOP).await_value("{.status.containerStatuses[0]['restartCount','ready']}", "1 true")
    }

    async fn old_files_expire_only_by_the_flag(&self) -> Result<()> {
        let (lab, backdate) = (&self.cluster.lab, "touch -d 2021-01-01 *.json");
        let address = service(&self.cluster, "shop", "shop", json!({}))?;
        await_answer(&self.cluster, &NODE_1, &address, SHOP)?;
        await_checkpoint(&self.cluster, &NODE_1)?;
        self.boot_after(backdate).await?;
        await_answer(&self.cluster, &NODE_1, &address, SHOP)?;
        await_answer(&self.cluster, &NODE_1, &self.wiki, WIKI)?;
        ensure!(get(&lab.pod_network(&NODE_1, SHOP)?, &self.wiki).is_err(), "the policy is not in force");
        lab.revive_server().await?;

        let files = tempfile::tempdir()?;
        let (agent, program) = (files.path().join("agent"), self.cluster.program());
        std::fs::write(&agent, format!("#!/bin/sh\nexec {program:?} \"$@\" --saved-state-expiry 72h\n"))?;
        std::fs::set_permissions(&agent, PermissionsExt::from_mode(0o755))?;
        lab.set_agent_program(&NODE_1, Some(&agent))?;
        self.pods_wait_after(backdate, "has expired").await
    }

    /// Boots without a server after a command has damaged the node's files.
    async fn boot_after(&self, damage: &str) -> Result<()> {
        let lab = &self.cluster.lab;
        lab.kill(Role::Agent, &NODE_1)?;
        lab.kill(Role::Apiserver, &Member::Server)?;
        self.in_state_dir(&format!("{damage} && sync -f ."))?;
        lab.reboot(&NODE_1).await
    }

    async fn pods_wait_after(&self, damage: &str, diagnosis: &str) -> Result<()> {
        let lab = &self.cluster.lab;
        self.boot_after(damage).await?;
        self.await_diagnosis(diagnosis)?;
        tokio::time::sleep(std::time::Duration::from_secs(4)).await;
        for pod in [SHOP, WIKI] {
            ensure!(lab.pod_network(&NODE_1, pod).is_err(), "{pod} runs");
        }
        lab.revive_server().await?;
        self.await_web_servers()
    }

    /// Waits until both answer at their first addresses, and only the shop answers a pod of the other node.
    fn await_web_servers(&self) -> Result<()> {
        for (pod, address) in [(SHOP, &self.shop), (WIKI, &self.wiki)] {
            await_answer(&self.cluster, &NODE_1, address, pod)?;
            self.cluster.pod(pod).await_value("{.status.podIP} {..ready}", &format!("{address} true"))?;
        }
        let client = self.cluster.lab.pod_network(&NODE_2, "client-node-2")?;
        within(START_TIMEOUT, "the mesh", || get(&client, &self.shop))?;
        ensure!(get(&client, &self.wiki).is_err(), "the policy is not in force");
        Ok(())
    }

    fn await_diagnosis(&self, expected: &str) -> Result<()> {
        within(START_TIMEOUT, "the node's doctor", || {
            let mut doctor = self.cluster.lab.exec(&NODE_1, "env");
            doctor.arg(self.cluster.program()).args(["doctor", "--local"]);
            let report = String::from_utf8(doctor.output()?.stdout)?;
            ensure!(report.contains(expected), "{report}");
            Ok(())
        })
    }

    fn in_state_dir(&self, script: &str) -> Result<String> {
        let directory = self.cluster.lab.state_dir(&NODE_1);
        self.cluster.run(&NODE_1, &["sh", "-c", &format!("cd {} && {script}", directory.display())])
    }
}

/// Waits until a node's request is answered by a pod whose name begins with `pod`.
fn await_answer(cluster: &Cluster, from: &Member, target: &str, pod: &str) -> Result<()> {
    let from = cluster.lab.namespace(from)?;
    let answer = within(START_TIMEOUT, &format!("an answer of {pod}"), || get(&from, target))?;
    ensure!(answer.starts_with(pod), "{answer} has answered for {pod}");
    Ok(())
}

#[tokio::test]
async fn a_node_with_another_pod_network_or_name_has_pods_that_answer() -> Result<()> {
    let cluster = start("rejoin", Layout::lan(2)).await?;
    let (lab, kubectl) = (&cluster.lab, &cluster.kubectl);
    kubectl.ok(&["cordon", "node-2"])?;
    workload(&cluster, "Deployment", "web", 2, web_template("web"))?;
    let address = service(&cluster, "web", "web", json!({}))?;
    await_answer(&cluster, &NODE_2, &address, "web-")?;

    let frozen = lab.freeze(&NODE_1)?;
    kubectl.ok(&["delete", "node", "node-1"])?;
    let spec = json!({"podCIDR": "10.42.77.0/24", "podCIDRs": ["10.42.77.0/24"]});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1"}, "spec": spec});
    kubectl.apply(&node.to_string())?;
    cluster.let_rejoin(&NODE_1)?;
    drop(frozen);
    let addresses = kubectl.api().within(START_TIMEOUT).await_text(
        &["pods"],
        "{..status.podIP}",
        "addresses of the new network",
        |addresses| addresses.matches("10.42.77.").count() == 2,
    )?;
    for target in addresses.split(' ').chain([address.as_str()]) {
        await_answer(&cluster, &NODE_2, target, "web-")?;
    }
    // The pods' first tokens have ended with the deleted Node.
    within(START_TIMEOUT, "a valid token", || {
        let token = kubectl.ok(&[
            "exec",
            "deployment/web",
            "--",
            "cat",
            "/var/run/secrets/kubernetes.io/serviceaccount/token",
        ])?;
        let line = ["create", "--raw", "/apis/authentication.k8s.io/v1/tokenreviews", "-f", "-"];
        let review = kubectl.run(&line, &json!({"spec": {"token": token}}).to_string())?.success(&line)?;
        ensure!(review.contains(r#""authenticated":true"#), "it is refused");
        Ok(())
    })?;

    let line =
        std::fs::read_to_string(format!("/proc/{}/cmdline", lab.process(Role::Agent, &NODE_1)?.running.pid))?;
    lab.kill(Role::Agent, &NODE_1)?;
    let mut agent = lab.exec(&NODE_1, "env");
    agent.args(line.replace("--node-name\0node-1", "--node-name\0renamed").split_terminator('\0'));
    let agent = Background::start(agent)?;
    let mut template = web_template("later");
    template["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "renamed"});
    workload(&cluster, "Deployment", "later", 1, template)?;
    await_answer(&cluster, &NODE_2, &service(&cluster, "later", "later", json!({}))?, "later-")?;
    drop(agent);
    cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn pods_wait_for_a_server_whichever_of_their_files_is_lost() -> Result<()> {
        let node = Fixture::start("bootfiles").await?;
        for (damage, diagnosis) in [
            ("rm pods.json", "no saved address"),
            (": >network-policy.json", "network-policy.json"),
            ("shred -n0 -z pods/*/checkpoint.json", "checkpoint.json"),
            ("shred -n0 -z pods/*/objects.json", "MountVolume.SetUp failed"),
        ] {
            node.pods_wait_after(damage, diagnosis).await.context(damage)?;
        }
        node.cluster.passed()
    }
}
