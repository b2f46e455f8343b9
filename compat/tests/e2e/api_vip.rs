//! The API's VIP as kubectl on another machine sees it, while its holders fail.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually, litek8s, tool};
use litek8s_lab::{Cable, Lab, LabOptions, Layout, Member, Role, Segment};
use nix::sys::signal::Signal;

const VIPS: [&str; 2] = ["192.0.2.200", "2001:db8:192::200"];
const OTHER_PORT: u16 = 2222;
const TABLE: &str = "inet litek8s-api-vip";
const SERVERS: [Member; 3] = [Member::Server, Member::Peer(2), Member::Peer(3)];

/// A pool that begins with the API's VIP, a Service that takes any address, and one that asks for that.
const SERVICES: &str = "
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {name: lan}
spec:
  {interface: eth0, networkCIDR: 192.0.2.0/24, gatewayIP: 192.0.2.254, sourceCIDRs: [0.0.0.0/0], pool: [192.0.2.200/31]}
---
apiVersion: v1
kind: Service
metadata: {name: any}
spec: {type: LoadBalancer, ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: any, labels: {kubernetes.io/service-name: any}}
addressType: IPv4
ports: [{port: 80}]
endpoints: [{addresses: [192.0.2.250], nodeName: server}]
---
apiVersion: v1
kind: Service
metadata: {name: named}
spec: {type: LoadBalancer, loadBalancerIP: 192.0.2.200, ports: [{port: 81}]}
";

const FIREWALL: &str = "table inet host { chain input { type filter hook input priority 0; policy drop; \
    ct state established accept; iif lo accept; tcp dport { 6443, 6444 } accept; }; }";

#[tokio::test]
async fn it_answers_after_each_kind_of_loss_and_stays_on_no_other_server() -> Result<()> {
    let layout = Layout { servers: 3, servers_are_nodes: true, ..Layout::default() };
    let options =
        LabOptions { name: "apivip".to_owned(), layout, program: litek8s()?, suite: true, disks: None };
    let cluster =
        Cluster::of(Lab::builder(options).api_vip(VIPS[0].parse()?).api_vip(VIPS[1].parse()?)).await?;
    let lab = &cluster.lab;
    it_belongs_to_no_node_or_service(&cluster).await?;
    only_the_clusters_ports_answer(&cluster)?;
    another_machine_keeps_the_address(&cluster)?;

    for (signal, family) in [(Signal::SIGKILL, 1), (Signal::SIGSTOP, 0), (Signal::SIGTERM, 0)] {
        let holder = served(&cluster, &[])?.swap_remove(family);
        lab.signal(Role::Apiserver, &holder, signal)?;
        served(&cluster, &[&holder]).with_context(|| format!("after {signal}"))?;
        if signal == Signal::SIGSTOP {
            lab.signal(Role::Apiserver, &holder, Signal::SIGCONT)?;
        } else {
            lab.kill(Role::Apiserver, &holder)?;
            lab.revive_server().await?;
        }
    }

    let cable = Cable { member: served(&cluster, &[])?.swap_remove(0), segment: Segment::Lan };
    lab.cut(&cable).await?;
    served(&cluster, &[&cable.member]).context("after a cut")?;
    lab.heal(&cable).await?;

    let holder = served(&cluster, &[])?.swap_remove(0);
    lab.power_off(&holder).await?;
    served(&cluster, &[&holder]).context("after a power cut")?;
    eventually("the report of the new holder", || {
        let [holder] = &holders(&cluster, VIPS[0])?[..] else { anyhow::bail!("it is moving") };
        contains(&printed(&cluster, "server list")?, &format!("API VIP {}: held by {holder}\n", VIPS[0]))?;
        let metrics = kubectl(&cluster, &lab.kubeconfig(), VIPS[0], "get --raw /metrics")?;
        contains(&metrics, &format!("litek8s_api_vip_held{{address=\"{}\"}} 1", VIPS[0]))
    })?;
    cluster.passed()
}

async fn it_belongs_to_no_node_or_service(cluster: &Cluster) -> Result<()> {
    // An agent that starts chooses its node's addresses, and removes the VIPs that are not assigned to it.
    let holder = served(cluster, &[])?.swap_remove(1);
    cluster.lab.kill(Role::Agent, &holder)?;
    cluster.lab.revive().await?;
    cluster.await_agent(&holder)?;
    cluster.kubectl.apply(include_str!("../../../docs/samples/1-vipconfig.yaml"))?;
    cluster.kubectl.apply(SERVICES)?;
    eventually("the pool's other address", || cluster.holder("192.0.2.201"))?;
    eventually("the refusal", || {
        contains(&cluster.kubectl.ok(&["describe", "service", "named"])?, "--api-vip")
    })?;
    let objects = cluster.kubectl.ok(&["get", "nodes,vipaddresses,endpointslices", "-o", "yaml"])?;
    ensure!(VIPS.iter().all(|vip| !objects.contains(vip)), "{objects}");
    Ok(())
}

fn only_the_clusters_ports_answer(cluster: &Cluster) -> Result<()> {
    for (vip, holder) in VIPS.into_iter().zip(served(cluster, &[])?) {
        let (_program, url) = (cluster.responder(&holder, OTHER_PORT)?, other_url(vip)?);
        cluster.answer(&holder, &url).context("the holder itself")?;
        ensure!(cluster.ask(&Member::Outside, &url, None).is_err(), "{url} is open");
        eventually("a ping", || shell(cluster, &Member::Outside, &format!("ping -c1 -W1 {vip}")))?;
        let table = shell(cluster, &holder, &format!("nft list table {TABLE}"))?;
        ["tcp dport 6444 accept", "udp dport 51820 accept"]
            .iter()
            .try_for_each(|rule| contains(&table, rule))?;
    }
    Ok(())
}

fn the_filter_comes_back_after_a_flush(cluster: &Cluster, server: &Member, vip: &str) -> Result<()> {
    let (_program, url) = (cluster.responder(server, OTHER_PORT)?, other_url(vip)?);
    shell(cluster, server, "nft flush ruleset")?;
    eventually("the table", || shell(cluster, server, &format!("nft list table {TABLE}")))?;
    ensure!(cluster.ask(&Member::Outside, &url, None).is_err(), "{url} is open");
    cluster.answer(&Member::Outside, &other_url("192.0.2.1")?).context("the server's own address").map(drop)
}

/// Both ends of a connection to `vip`, opened as before an upgrade: `server` does not track connections yet.
fn older_connection(cluster: &Cluster, server: &Member, vip: &str) -> Result<(TcpStream, TcpStream)> {
    shell(cluster, server, &format!("ip address add {vip}/32 dev eth1"))?;
    let listener = cluster.lab.namespace(server)?.run(|| TcpListener::bind((vip, 0)))??;
    let address = listener.local_addr()?;
    let client = cluster.lab.namespace(&Member::Outside)?.run(|| TcpStream::connect(address))??;
    let (accepted, _) = listener.accept()?;
    accepted.set_read_timeout(Some(Duration::from_secs(20)))?;
    shell(cluster, server, &format!("ip address delete {vip}/32 dev eth1"))?;
    Ok((client, accepted))
}

fn other_url(address: &str) -> Result<String> {
    Ok(format!("http://{}/", SocketAddr::new(address.parse()?, OTHER_PORT)))
}

fn another_machine_keeps_the_address(cluster: &Cluster) -> Result<()> {
    let set = |verb: &str| -> Result<String> {
        shell(cluster, &Member::Outside, &format!("ip address {verb} {}/32 dev eth0", VIPS[0]))?;
        shell(cluster, &Member::Outside, &format!("ip address {verb} {}/128 dev eth0 nodad", VIPS[1]))
    };
    set("add")?;
    let mac = shell(cluster, &Member::Outside, "ip -brief link show eth0")?;
    let mac = mac.split_whitespace().nth(2).context("no hardware address")?;
    for vip in VIPS {
        eventually("the conflict", || {
            ensure!(holders(cluster, vip)?.is_empty(), "a server has {vip}");
            contains(
                &printed(cluster, "server list")?,
                &format!("{vip}: held by no server\n  AddressConflict: the host {mac}"),
            )
        })?;
    }
    let finding = format!("the API's VIP {}: AddressConflict", VIPS[0]);
    eventually("doctor's finding", || contains(&printed(cluster, "doctor --no-probes")?, &finding))?;
    set("delete").map(drop)
}

#[tokio::test]
async fn machines_join_through_it_and_two_capabilities_are_enough() -> Result<()> {
    const VIP: &str = "203.0.113.200";
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::without_suite("apijoin", 3).await?;
    let (files, program) = (directory.path().display(), cluster.program().display());
    let [first, second, third] = [1, 2, 3].map(Member::Node);
    let server = |name: &str, capabilities: &str, flags: &str| {
        format!(
            "setpriv --bounding-set=-all{capabilities} {program} apiserver --node-name {name} --data-dir {files}/{name} {flags}"
        )
    };
    let start = |member: &Member, line: String| cluster.start(member, &["sh", "-c", &format!("exec {line}")]);
    for (flags, refusal) in [
        ("--api-vip 203.0.113.200/24", "without a prefix length"),
        ("--api-vip 203.0.113.200", "add --listen 0.0.0.0:6443"),
        ("--api-vip 192.0.2.1 --listen 0.0.0.0:6443", "this server's own address"),
        ("--api-vip 10.43.0.9 --listen 0.0.0.0:6443", "is inside --service-cidr"),
    ] {
        let line = format!("! timeout 60 {} 2>&1", server("one", "", flags));
        contains(&shell(&cluster, &first, &line)?, refusal)?;
    }

    shell(&cluster, &first, "ip address add 203.0.113.1/24 dev eth1")?;
    let (mut client, mut accepted) = older_connection(&cluster, &first, VIP)?;
    cluster.run(&first, &["nft", FIREWALL])?;
    let config = format!("api-vip: {VIP}\ncluster-init: true\nlisten: 0.0.0.0:6443\n");
    std::fs::write(directory.path().join("config.yaml"), config)?;
    let one = start(&first, server("one", ",+net_admin,+net_raw", &format!("--config {files}/config.yaml")))?;
    let kubeconfig = directory.path().join("one/admin.kubeconfig");
    eventually("the API", || kubectl(&cluster, &kubeconfig, VIP, "get namespace default"))?;

    // Neither has the flag, nor an address in the VIP's subnet.
    let join = format!("https://{VIP}:6443 --token-file {files}/one");
    let _two = start(
        &second,
        server("two", ",+net_raw", &format!("--listen 0.0.0.0:6443 --server {join}/server-token")),
    )?;
    let agent =
        format!("{program} agent --node-name three --state-dir {files}/three --runtime none --mesh false");
    let _three = start(&third, format!("{agent} --join {join}/agent-token"))?;
    eventually("the node", || kubectl(&cluster, &kubeconfig, VIP, "get node three"))?;
    let by_vip = format!("--tls-server-name {VIP} get namespace default");
    eventually("the second certificate", || kubectl(&cluster, &kubeconfig, "192.0.2.2", &by_vip))?;

    let list = format!("{program} server list --server {join}/server-token");
    let listed =
        |text: &str| eventually("the list", || contains(&shell(&cluster, &Member::Outside, &list)?, text));
    listed("NoStandby: one holds it, two has no connected interface in its subnet")?;
    shell(&cluster, &second, "ip address add 203.0.113.2/24 dev eth1")?;
    listed(
        "ServerFailed: two cannot hold it: permission denied; run the server as root, or with CAP_NET_ADMIN",
    )?;

    the_filter_comes_back_after_a_flush(&cluster, &first, VIP)?;
    client.write_all(b"x")?;
    accepted.read_exact(&mut [0]).context("the connection that is older than the filter")?;

    one.terminate()?;
    ensure!(!shell(&cluster, &first, "nft list tables")?.contains(TABLE), "a stopped server left its table");
    ensure!(!has(&cluster, &first, VIP)?, "a stopped server left its address");
    cluster.passed()
}

/// Waits until each VIP is on one server that is not `lost`, and kubectl is served there. Returns the holders.
fn served(cluster: &Cluster, lost: &[&Member]) -> Result<Vec<Member>> {
    let holder = |vip: &str| {
        let mut holders = holders(cluster, vip)?;
        ensure!(matches!(&holders[..], [holder] if !lost.contains(&holder)), "{vip} is on {holders:?}");
        kubectl(cluster, &cluster.lab.kubeconfig(), vip, "get --raw /api/v1/namespaces/default")?;
        Ok(holders.swap_remove(0))
    };
    VIPS.into_iter().map(|vip| eventually("the API at its VIP", || holder(vip))).collect()
}

fn holders(cluster: &Cluster, vip: &str) -> Result<Vec<Member>> {
    let holder = |server: Member| has(cluster, &server, vip).map(|has| has.then_some(server)).transpose();
    SERVERS.into_iter().filter_map(holder).collect()
}

fn has(cluster: &Cluster, member: &Member, vip: &str) -> Result<bool> {
    Ok(!cluster.run(member, &["ip", "-oneline", "address", "show", "to", vip])?.is_empty())
}

/// Runs kubectl on the router. It verifies the server's certificate.
fn kubectl(cluster: &Cluster, kubeconfig: &Path, address: &str, arguments: &str) -> Result<String> {
    let (server, cache) = (SocketAddr::new(address.parse::<IpAddr>()?, 6443), tempfile::tempdir()?);
    let line = format!(
        "{} --kubeconfig {} --cache-dir {} --server https://{server} --request-timeout 5s {arguments}",
        tool("bin/kubectl")?.display(),
        kubeconfig.display(),
        cache.path().display()
    );
    shell(cluster, &Member::Outside, &line)
}

/// What a command prints about the lab's cluster, whatever its exit code.
fn printed(cluster: &Cluster, command: &str) -> Result<String> {
    let mut program = std::process::Command::new(cluster.program());
    program.args(command.split(' ')).env("KUBECONFIG", cluster.lab.kubeconfig());
    Ok(String::from_utf8(program.output()?.stdout)?)
}

fn shell(cluster: &Cluster, member: &Member, line: &str) -> Result<String> {
    cluster.run(member, &["sh", "-fc", line])
}

fn contains(text: &str, part: &str) -> Result<()> {
    ensure!(text.contains(part), "no {part:?} in:\n{text}");
    Ok(())
}
