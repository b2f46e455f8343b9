//! A revocation beside traffic and pods, of a witness and of a node, through restarts, and with snapshots.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::{Layout, Member, Role, Runtime};
use nix::sys::signal::Signal;
use serde_json::json;

use super::credentials::{Credentials, SIGNED};
use super::{fails_with, join, litek8s};
use crate::by_hand::{FIRST, Machines, prints};
use crate::ingress::api::{CALLS, CHART};
use crate::manifests::{config, endpoints, list, network, service};

const VIP: &str = "203.0.113.10";
const TOKEN: &str = "cat /var/run/secrets/kubernetes.io/serviceaccount/token";

#[tokio::test]
async fn a_vip_and_a_pod_lose_no_request() -> Result<()> {
    let layout = Layout { servers: 3, ..Layout::lan(2) };
    let cluster = &Cluster::with_layout_and_pods("lostpods", layout, Runtime::Auto, &["nginx"]).await?;
    let (lab, kubectl, pod, absent) =
        (&cluster.lab, &cluster.kubectl, cluster.pod("extension"), cluster.pod("absent"));
    let _responder = cluster.responder(&Member::Node(1), 80)?;
    kubectl.ok(&["cordon", "node-2"])?;
    kubectl.with_client("bin/helm")?.ok(&["install", "extension", CHART])?;
    kubectl.apply(&list(&[
        config(), network(), service("web", &[VIP]), endpoints("web", &[("node-1", "192.0.2.1")]),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "absent"}, "spec": {"nodeName": "node-2",
            "containers": [{"name": "main", "image": "localhost/nginx:debian", "command": ["sleep", "3600"]}]}}),
        json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
            "metadata": {"name": "legacy", "annotations": {"kubernetes.io/service-account.name": "default"}}}),
    ]))?;
    absent.await_ready()?;
    pod.await_output(CALLS, "answered\n")?;
    let lost = Credentials::copy(cluster, &lab.data_dir(&Member::Peer(3)), &pod.shell(TOKEN)?)?;
    let servers =
        [Member::Server, Member::Peer(2)].map(|server| lab.topology().reached_at(&server)[0].to_string());
    lost.are_accepted(&servers[0])?;
    lost.get("192.0.2.1:10250", SIGNED, "/metrics")?;
    lab.kill(Role::Apiserver, &Member::Peer(3))?;
    prints("ip:", 2, || kubectl.ok(&["get", "endpoints/kubernetes", "-o", "yaml"]))?;
    let url = format!("http://{VIP}/");
    eventually("the VIP", || cluster.ask_from_outside(&url))?;
    lab.signal(Role::Agent, &Member::Node(2), Signal::SIGSTOP)?;
    pod.await_output(CALLS, "answered\n")?;

    pod.shell(&format!(
        "for round in $(seq 600); do ({CALLS}) || echo failed; sleep 0.5; done >/tmp/calls 2>&1 </dev/null &"
    ))?;
    let mut command = Command::new(cluster.program());
    command
        .args("revoke-machine server-3 --yes --grace 10 --skip node-2 --timeout 180".split(' '))
        .env("KUBECONFIG", lab.kubeconfig());
    let (revocation, mut requests) = (std::thread::spawn(move || command.output()), 0);
    while !revocation.is_finished() {
        cluster.answer(&Member::Outside, &url)?;
        requests += 1;
    }
    let output = revocation.join().ok().context("the command's thread")??;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && text.contains("may still trust the old CA: node-2."), "{output:?}");
    pod.await_output(CALLS, "answered\n")?;
    let calls = pod.shell("cat /tmp/calls")?;
    eprintln!("{text}{requests} requests to the VIP, {} to the API", calls.lines().count() * 20);
    ensure!(requests > 0 && !calls.is_empty() && calls.lines().all(|line| line == "answered"), "{calls}");

    let legacy = kubectl.ok(&["get", "secret/legacy", "-o", "go-template={{.data.token | base64decode}}"])?;
    let new = Credentials::copy(cluster, &lab.data_dir(&Member::Peer(2)), &legacy)?;
    for server in &servers {
        lost.are_refused(server, &new)?;
        new.are_accepted(server)?;
    }
    lost.is_refused("192.0.2.1:10250", SIGNED, "/metrics")?;
    new.get("192.0.2.1:10250", SIGNED, "/metrics")?;
    let distrusts = |node| {
        let trusted = fs::read_to_string(lab.state_dir(&Member::Node(node)).join("ca.crt"))?;
        fails_with(lost.verify("server", &trusted), "verification failed")
    };
    distrusts(1)?;
    eventually("the aggregated server", || kubectl.ok(&["get", "--raw", "/apis/brush.test/v1/brushes"]))?;

    lab.signal(Role::Agent, &Member::Node(2), Signal::SIGCONT)?;
    eventually("a new token on the node that was away", || {
        new.get(&format!("{}:6443", servers[0]), &format!("--token {}", absent.shell(TOKEN)?), "/api")
    })?;
    distrusts(2)?;
    for pod in [pod, absent] {
        pod.await_value("{.status.containerStatuses[0].restartCount}", "0")?;
    }
    cluster.passed()
}

/// Starts the agent `home` on the third machine, and waits for its tunnel to the first server.
fn agent(machines: &Machines, token: &str) -> Result<Background> {
    let own = "--runtime none --node-name home --node-ip 192.0.2.3 --state-dir DIR/home";
    let agent = machines.start(3, &format!("litek8s agent {own} --join {FIRST} --token-file DIR/{token}"))?;
    eventually("the agent's tunnel", || machines.kubectl(1, "get --raw /api/v1/nodes/home/proxy/healthz"))?;
    Ok(agent)
}

#[tokio::test]
async fn a_node_that_was_off_returns_and_snapshots_from_before_and_after_restore() -> Result<()> {
    let machines = &Machines::new("lostrestore", 3).await?;
    let mut server = machines.server(1, "")?;
    fs::write(machines.path("passphrase"), "correct horse battery")?;
    let with_passphrase =
        |line: String| machines.run(1, &format!("litek8s {line} --passphrase-file DIR/passphrase"));
    let save = |name: &str| {
        machines.kubectl(1, &format!("create secret generic {name}"))?;
        with_passphrase(format!("server snapshot save DIR/{name} {}", join()))?;
        Credentials::copy(
            &machines.cluster,
            &machines.path("s1"),
            &machines.kubectl(1, "create token default")?,
        )
    };
    machines.run(1, "cp DIR/s1/agent-token DIR/old-token")?;
    agent(machines, "old-token")?.terminate()?;
    let before = save("before")?;
    for token in ["s1/agent-token", "old-token"] {
        ensure!(
            litek8s(machines, "revoke-machine --all-keys --yes --grace 0 --skip home")?
                .contains("old CA: home.")
        );
        let home = agent(machines, token)?;
        ensure!(fs::read(machines.path("home/ca.crt"))? == fs::read(machines.path("s1/pki/ca.crt"))?);
        prints("old CA: home.", 0, || litek8s(machines, "revoke-machine"))?;
        home.terminate()?;
    }
    let after = save("after")?;

    for (name, valid, invalid) in [("after", &after, &before), ("before", &before, &after)] {
        server.terminate()?;
        with_passphrase(format!(
            "restore cluster --snapshot DIR/{name} --data-dir DIR/s1 --node-name s1 --yes"
        ))?;
        server = machines.server(1, "")?;
        eventually("the Secret", || machines.kubectl(1, &format!("get secret {name}")))?;
        for flags in [SIGNED, "--token $(cat service-account-token)"] {
            valid.get("192.0.2.1:6443", flags, "/api")?;
            invalid.is_refused("192.0.2.1:6443", flags, "/api")?;
        }
        valid.get("192.0.2.1:6443", "--token $(cat agent-token)", "/v1-litek8s/ranges")?;
        if name == "before" {
            fs::remove_file(machines.path("home/ca.crt"))?;
        }
        agent(machines, "s1/agent-token")?.terminate()?;
    }
    machines.cluster.passed()
}

#[tokio::test]
async fn a_lost_node_that_still_runs_stays_out_and_its_secrets_are_named() -> Result<()> {
    let machines = &Machines::new("lostnode", 3).await?;
    let _server = machines.server(1, "")?;
    fs::write(machines.path("created"), litek8s(machines, "token create")?)?;
    let _home = agent(machines, "created")?;
    for secret in
        ["mounted", "other", "bootstrap-token-abcdef -n kube-system --type bootstrap.kubernetes.io/token"]
    {
        machines.kubectl(1, &format!("create secret generic {secret}"))?;
    }
    let spec = json!({"spec": {"nodeName": "home", "imagePullSecrets": [{"name": "mounted"}]}});
    machines.kubectl(1, &format!("run app --image localhost/none --overrides {spec}"))?;
    let copy = Credentials::copy(&machines.cluster, &machines.path("s1"), "")?;
    let [created, home] = ["created", "home"].map(|name| machines.path(name).display().to_string());
    let uses = [
        (format!("--token $(cat {created})"), "/v1-litek8s/ranges"),
        ("--token $(cat agent-token)".to_owned(), "/v1-litek8s/ranges"),
        (format!("--client-certificate {home}/node.crt --client-key {home}/node.key"), "/api"),
    ];
    // The agent shows that its key works. Used from the server's machine, the key would count as that machine's.
    uses[..2].iter().try_for_each(|(flags, path)| copy.get("192.0.2.1:6443", flags, path).map(drop))?;
    for _ in 0..2 {
        let text = litek8s(machines, "revoke-machine home --yes")?;
        ensure!(text.contains("default/mounted") && !text.contains("default/other"), "{text}");
    }
    uses.iter().try_for_each(|(flags, path)| copy.is_refused("192.0.2.1:6443", flags, path))?;
    copy.get("192.0.2.1:6443", SIGNED, "/api")?;
    ensure!(machines.kubectl(1, "get nodes,secrets -n kube-system -o name")?.trim().is_empty());
    machines.cluster.passed()
}

#[tokio::test]
async fn members_are_killed_join_and_are_lost_during_a_revocation() -> Result<()> {
    let machines = &Machines::new("lostmembers", 4).await?;
    let members = || litek8s(machines, "server list");
    let first = machines.server(1, "--cluster-init")?;
    let (second, third) = (machines.server(2, &join())?, machines.server(3, &join())?);
    prints(" voter ", 2, members)?;
    // It knows the lost server first, and that one goes on answering.
    let witness = "litek8s witness --node-name attic --data-dir DIR/attic --server https://192.0.2.3:6443";
    let _witness = machines.start(4, &format!("{witness} --token-file DIR/s3/server-token"))?;
    prints(" witness ", 1, members)?;
    let copy = |server| {
        Credentials::copy(
            &machines.cluster,
            &machines.path(server),
            &machines.kubectl(1, "create token default")?,
        )
    };
    let lost = copy("s3")?;
    let reaches = |text: &str| prints(text, 1, || litek8s(machines, "revoke-machine"));

    drop(second);
    eventually("the start", || {
        fails_with(
            litek8s(machines, "revoke-machine s3 --yes --grace 3600 --timeout 0"),
            "continues in the background",
        )
    })?;
    reaches("step 3 of 8: waiting for member s2")?;
    let second = machines.server(2, &join())?;
    reaches("step 6 of 8")?;
    fails_with(
        litek8s(machines, "certificate rotate-ca --finish"),
        "will finish the rotation automatically",
    )?;
    drop(first);
    let _first = machines.server(1, "--cluster-init")?;
    lost.get("192.0.2.1:6443", "--token $(cat service-account-token)", "/api")?;
    litek8s(machines, "revoke-machine --yes --grace 0 --timeout 120")?;
    let between = copy("s1")?;
    lost.are_refused("192.0.2.2", &between)?;

    // The machine turns up, and joins beside its old keys while the next revocation runs.
    drop(third);
    fails_with(
        litek8s(machines, "revoke-machine attic --yes --grace 3600 --timeout 0"),
        "continues in the background",
    )?;
    reaches("step 6 of 8")?;
    fs::remove_dir_all(machines.path("s3/raft"))?;
    let _third = machines.server(3, &join())?;
    prints(" voter ", 2, members)?;
    let last = copy("s2")?;
    drop(second);
    machines.run(1, &format!("litek8s revoke-machine s2 --yes --grace 0 --timeout 120 {}", join()))?;
    let new = copy("s3")?;
    for old in [between, last] {
        old.are_refused("192.0.2.3", &new)?;
    }
    new.are_accepted("192.0.2.1")?;
    ensure!(members()?.trim().lines().count() == 3);
    machines.cluster.passed()
}
