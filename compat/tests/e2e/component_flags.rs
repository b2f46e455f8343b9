//! The agent's flags for the Service proxy, DNS and sysctls, given to a node that ran with the defaults.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::{Member, Role, Runtime};

const NODE: Member = Member::Node(1);

/// Starts the node's agent again, with more flags.
fn agent_with(cluster: &Cluster, flags: &str) -> Result<Background> {
    let mut command = cluster.lab.exec(&NODE, &cluster.program().display().to_string());
    command.args("agent --join https://192.0.2.250:6443 --node-name node-1 --node-ip 192.0.2.1".split(' '));
    command.arg("--state-dir").arg(cluster.lab.state_dir(&NODE)).args(flags.split(' '));
    Background::start(command)
}

/// Starts a pod, and returns its resolv.conf.
fn resolv_conf_of_new_pod(cluster: &Cluster, name: &str) -> Result<String> {
    let containers = "[{name: main, image: 'localhost/busybox:debian', command: [sleep, '3600']}]";
    let head = "apiVersion: v1, kind: Pod";
    cluster
        .kubectl
        .apply(&format!("{{{head}, metadata: {{name: {name}}}, spec: {{containers: {containers}}}}}"))?;
    let pod = cluster.pod(name);
    pod.await_ready()?;
    eventually("the pod's resolv.conf", || pod.shell("cat /etc/resolv.conf"))
}

fn unsafe_sysctls_are_set(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.apply(
        "{apiVersion: v1, kind: Pod, metadata: {name: vpn}, spec: {securityContext: {sysctls: [\
         {name: net.ipv4.tcp_retries2, value: '7'}, {name: net.ipv4.conf.eth0.src_valid_mark, value: '1'}]}, \
         containers: [{name: main, image: 'localhost/busybox:debian', command: [sleep, '3600']}]}}",
    )?;
    let pod = cluster.pod("vpn");
    pod.await_ready()?;
    let script = "cd /proc/sys/net/ipv4 && cat tcp_retries2 conf/eth0/src_valid_mark";
    let values = eventually("the pod's sysctls", || pod.shell(script))?;
    ensure!(values.lines().eq(["7", "1"]), "{values}");
    Ok(())
}

fn has_services_table(cluster: &Cluster) -> Result<bool> {
    Ok(cluster.run(&NODE, &["nft", "list", "tables"])?.contains("litek8s-services"))
}

#[tokio::test]
async fn the_zone_can_be_renamed_and_proxy_and_dns_switched_off() -> Result<()> {
    let cluster = Cluster::with_pods("switches", 1, Runtime::Auto, &["busybox"]).await?;
    eventually("the proxy's table", || has_services_table(&cluster)?.then_some(()).context("it is missing"))?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    let first = cluster.lab.process(Role::Agent, &NODE)?;
    eventually("the agent to end", || (!first.alive()).then_some(()).context("it runs"))?;

    let agent = agent_with(
        &cluster,
        "--cluster-domain home.test --allowed-unsafe-sysctls net.ipv4.tcp_retries2,net.ipv4.conf.* --node-label disk=ssd \
         --kubelet-arg system-reserved=cpu=300m --kubelet-arg kube-reserved=cpu=21m",
    )?;
    unsafe_sysctls_are_set(&cluster)?;
    cluster.api().await_text(
        &["nodes", "-l", "disk=ssd"],
        "{..allocatable.cpu}",
        "the label and the reservation on the Node that existed",
        |cpu| cpu.trim().ends_with("679m"),
    )?;
    let resolv_conf = resolv_conf_of_new_pod(&cluster, "renamed")?;
    ensure!(resolv_conf.contains("search default.svc.home.test svc.home.test home.test"), "{resolv_conf}");
    let pod = cluster.pod("renamed");
    let lookup = "nslookup -type=a kubernetes.default.svc.home.test | grep -w 10.43.0.1";
    pod.wait("a name in the new zone", || pod.shell(lookup))?;
    agent.terminate()?;

    let agent = agent_with(&cluster, "--service-proxy false --dns false")?;
    let resolv_conf = resolv_conf_of_new_pod(&cluster, "plain")?;
    ensure!(!resolv_conf.contains("10.43.0.10"), "{resolv_conf}");
    eventually("the table and the link of DNS to be removed", || {
        let links = cluster.run(&NODE, &["ip", "link"])?;
        ensure!(!has_services_table(&cluster)? && !links.contains("litek8s-dns"), "{links}");
        Ok(())
    })?;
    crate::doctor::fails(&cluster, "error    Node node-1: NoServiceProxy")?;
    agent.terminate()?;
    cluster.passed()
}
