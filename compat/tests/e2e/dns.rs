//! Cluster DNS with a real pod. Names outside go to a mock on the node's loopback.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Layout, Member, Role, Runtime};

const NODE: Member = Member::Node(1);
const DNS: &str = "10.43.0.10";
const POD: &str = "db-0.db.default.svc.cluster.local.";
const DIG: &str = "dig -r @10.43.0.10 +tries=1";
const MANIFEST: &str = "
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}}
---
apiVersion: v1
kind: Pod
metadata: {name: db-0, labels: {app: db}}
spec:
  hostname: db-0
  subdomain: db
  containers: [{name: main, image: 'localhost/busybox:debian', command: [sleep, '3600']}]
";

#[tokio::test]
async fn names_resolve_for_the_cluster_through_restarts_and_without_the_server() -> Result<()> {
    let cluster = Cluster::with_lossy_disks("resolve", Layout::lan(1), Runtime::Auto, &["busybox"]).await?;
    cluster.kubectl.apply(MANIFEST)?;
    let pod = cluster.pod("db-0");
    pod.await_ready()?;
    let address = pod.get("{.status.podIP}")?;
    let resolv_conf = pod.shell("cat /etc/resolv.conf")?;
    ensure!(resolv_conf.contains(&format!("nameserver {DNS}\n")), "{resolv_conf}");
    pod.wait("its name", || pod.shell(&format!("nslookup -type=a {POD} | grep -w {address}")))?;
    answers(&cluster, &format!("+tcp +short -x {address}"), POD)?;

    outside_names_go_to_the_hosts_resolver(&cluster).await.context("forwarding")?;
    other_machines_have_no_way_to_it(&cluster).context("from outside")?;
    a_query_waits_for_the_next_agent(&cluster, &address).await.context("kill -9 of the agent")?;
    a_rebooted_node_answers_without_the_server(&cluster, &address).await.context("reboot")?;

    cluster.lab.kill(Role::Agent, &NODE)?;
    let (program, state) = (cluster.program().display(), cluster.lab.state_dir(&NODE));
    let cleanup = format!("{program} agent --cleanup --state-dir {}", state.display());
    // A file in the place of a directory fails an earlier step, which must not keep the later ones from running.
    std::fs::write(state.join("attachments"), "")?;
    let error = on_node(&cluster, &format!("! {cleanup} 2>&1"))?;
    ensure!(error.contains("additional interfaces"), "{error}");
    let left = on_node(&cluster, "ip link; ip rule; ip -6 rule")?;
    ensure!(!left.contains("litek8s-dns") && !left.contains("lookup 5353"), "{left}");
    ensure!(!state.join("dns.json").exists());
    std::fs::remove_file(state.join("attachments"))?;
    on_node(&cluster, &cleanup)?;
    cluster.passed()
}

fn on_node(cluster: &Cluster, script: &str) -> Result<String> {
    let output = cluster.lab.exec(&NODE, "sh").args(["-c", script]).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn answers(cluster: &Cluster, query: &str, expected: &str) -> Result<()> {
    eventually(query, || {
        let answer = on_node(cluster, &format!("{DIG} {query}"))?;
        ensure!(answer.contains(expected), "{answer}");
        Ok(())
    })
}

fn a_node_takes_no_name_outside(cluster: &Cluster) -> Result<()> {
    for name in ["www.example", "later"] {
        let status = "{addresses: [{type: InternalIP, address: 192.0.2.66}]}";
        let node = format!("apiVersion: v1\nkind: Node\nmetadata: {{name: {name}}}\nstatus: {status}");
        let user = format!("--as=system:node:{name}");
        let line = ["create", "-f", "-", &user, "--as-group=system:nodes"];
        cluster.kubectl.run(&line, &node)?.success(&line)?;
    }
    answers(cluster, "+short later", "192.0.2.66")?;
    answers(cluster, "+short www.example", "192.0.2.9")?;
    cluster.kubectl.ok(&["annotate", "node", "www.example", "litek8s.dev/unconfirmed-name-"])?;
    answers(cluster, "+short www.example", "192.0.2.66")?;
    cluster.kubectl.ok(&["delete", "node", "www.example", "later"]).map(drop)
}

/// coredns/coredns#2087
async fn outside_names_go_to_the_hosts_resolver(cluster: &Cluster) -> Result<()> {
    // The node has mounts of its own. Its next agent reads the file, as that of a real machine does.
    on_node(cluster, "touch /run/resolv.conf && mount --bind /run/resolv.conf /etc/resolv.conf")?;
    let (script, program) = (cluster.lab.state_dir(&NODE).join("agent.sh"), cluster.program().display());
    let lines = format!(r#"'#!/bin/sh' 'unset LITEK8S_RESOLV_CONF' 'exec {program} "$@"'"#);
    on_node(cluster, &format!(r"printf '%s\n' {lines} >{0} && chmod +x {0}", script.display()))?;
    let first = cluster.lab.process(Role::Agent, &NODE)?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    eventually("the agent to end", || (!first.alive()).then_some(()).context("it runs"))?;
    cluster.lab.set_agent_program(&NODE, Some(&script))?;
    cluster.lab.revive().await?;
    cluster.lab.set_agent_program(&NODE, None)?;
    crate::doctor::warns(cluster, "Node node-1: ForwardedDNSFails")?;

    on_node(cluster, "echo nameserver 127.0.0.53 >/run/resolv.conf")?;
    let _resolver = cluster.start(&NODE, &["python3", "-c", include_str!("dns_resolver.py")])?;
    let pod = cluster.pod("db-0");
    pod.wait("a name outside", || pod.shell("nslookup -type=a www.example | grep -w 192.0.2.9"))?;
    a_node_takes_no_name_outside(cluster)?;

    let configure = |hosts: &str| {
        let metadata = "{name: litek8s-dns, namespace: kube-system}";
        cluster.kubectl.apply(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}\ndata: {{hosts: {hosts}}}"
        ))
    };
    coredns_custom_is_followed_while_it_exists(cluster)?;
    configure("192.0.2.7 nas.example")?;
    answers(cluster, "+short nas.example", "192.0.2.7")?;
    configure("nas.example 192.0.2.8")?;
    eventually("the mistake in the Node's status and in an event", || {
        let node = cluster.api().value(&["node", "node-1"], "{.status.conditions}")?;
        let events = cluster.kubectl.ok(&["get", "events", "-n", "kube-system"])?;
        ensure!(node.contains("hosts, line 1") && events.contains("hosts, line 1"), "{node}\n{events}");
        Ok(())
    })?;
    answers(cluster, "+short nas.example", "192.0.2.7")
}

fn coredns_custom_is_followed_while_it_exists(cluster: &Cluster) -> Result<()> {
    let data = "--from-literal=home.server=example:53 {\n hosts {\n 192.0.2.77 www.example\n }\n template IN A\n rewrite name app.example kubernetes.default.svc.cluster.local\n}";
    cluster.kubectl.ok(&["create", "configmap", "-n", "kube-system", "coredns-custom", data])?;
    answers(cluster, "+short www.example", "192.0.2.77")?;
    answers(cluster, "+short app.example", "kubernetes.default.svc.cluster.local.\n10.43.0.1")?;
    eventually("an event about the plugin that is not followed", || {
        let events = cluster.kubectl.ok(&["get", "events", "-n", "kube-system"])?;
        ensure!(events.contains("home.server, line 5"), "{events}");
        Ok(())
    })?;
    cluster.kubectl.ok(&["delete", "configmap", "-n", "kube-system", "coredns-custom"])?;
    answers(cluster, "+short www.example", "192.0.2.9")
}

fn other_machines_have_no_way_to_it(cluster: &Cluster) -> Result<()> {
    ensure!(!on_node(cluster, "ip address")?.contains(DNS), "it is an address of the node");
    cluster.run(&Member::Outside, &["ip", "route", "add", DNS, "via", "192.0.2.1"])?;
    // The table of the link decides before any other that would drop the query.
    on_node(cluster, "nft delete table inet litek8s-dns")?;
    eventually("a neighbour's query to be dropped", || {
        let answer = cluster.run(&Member::Outside, &["sh", "-c", &format!("{DIG} +time=1 {POD}")]);
        let table = on_node(cluster, "nft list table inet litek8s-dns")?;
        ensure!(answer.is_err() && !table.contains("packets 0 "), "{answer:?}\n{table}");
        Ok(())
    })?;
    cluster.run(&Member::Outside, &["ip", "route", "del", DNS])?;

    on_node(cluster, "ip rule del priority 53")?;
    eventually("the rule to be repaired", || on_node(cluster, "ip rule | grep 'from all lookup 5353'"))
        .map(drop)
}

async fn a_query_waits_for_the_next_agent(cluster: &Cluster, address: &str) -> Result<()> {
    // The parent has the sockets once it has a descriptor of a network namespace.
    let held = format!(
        "for comm in $(grep -lsx litek8s-pods /proc/[0-9]*/comm); do process=$(dirname $comm); \
         grep -qsF {} $process/cmdline && ls -l $process/fd; done | grep 'net:'",
        cluster.lab.state_dir(&NODE).display()
    );
    eventually("the parent to hold the sockets", || on_node(cluster, &held))?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    let query = format!("exec {DIG} +time=120 +short {POD}");
    let waiting = cluster.lab.exec(&NODE, "sh").args(["-c", &query]).stdout(Stdio::piped()).spawn()?;
    let sent = eventually("the query", || on_node(cluster, &format!("ss -un | grep {DNS}:53")));
    let revived = cluster.lab.revive().await;
    let output = waiting.wait_with_output()?;
    sent.and(revived)?;
    ensure!(String::from_utf8_lossy(&output.stdout).trim() == address, "{output:?}");
    Ok(())
}

async fn a_rebooted_node_answers_without_the_server(cluster: &Cluster, address: &str) -> Result<()> {
    let saved = cluster.lab.state_dir(&NODE).join("dns.json");
    eventually("the saved records", || {
        ensure!(std::fs::read_to_string(&saved)?.contains(r#""hostname":"db-0","ready":true"#));
        Ok(())
    })?;
    // The file has its name a moment before the agent has synced the directory.
    std::fs::File::open(cluster.lab.state_dir(&NODE))?.sync_all()?;
    cluster.lab.kill(Role::Apiserver, &Member::Server)?;
    cluster.lab.reboot(&NODE).await?;
    // Before that, the query would take the default route.
    eventually("the route", || on_node(cluster, &format!("ip route get {DNS} | grep litek8s-dns")))?;
    answers(cluster, &format!("+short {POD}"), address)?;
    answers(cluster, "nothing.default.svc.cluster.local", "NXDOMAIN")?;
    cluster.lab.revive_server().await.map(drop)
}
