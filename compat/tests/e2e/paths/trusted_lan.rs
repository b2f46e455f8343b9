//! Plain routing between two nodes of one home, and who may send with a pod's address.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role};

use super::{HOME, ONE, TWO, has_kind, neighbours, prints};
use crate::forwarding::make_router;
use crate::homes::{Mesh, pod};

const LABEL: &str = "litek8s.dev/trusted-lan";

fn trust(mesh: &Mesh, nodes: &[&str]) -> Result<()> {
    mesh.cluster.kubectl.ok(&[&["label", "node"], nodes, &[&format!("{LABEL}=true")]].concat()).map(drop)
}

/// Starts counting the packets that match at a hook of a member.
fn count(cluster: &Cluster, member: &Member, hook: &str, matches: &str) -> Result<()> {
    let table = format!(
        "add table inet seen; delete table inet seen; \
         table inet seen {{ chain counting {{ type filter hook {hook} priority -500; {matches} counter; }}; }}"
    );
    cluster.run(member, &["nft", &table]).map(drop)
}

fn counted(cluster: &Cluster, member: &Member) -> Result<u64> {
    let listing = cluster.run(member, &["nft", "list table inet seen"])?;
    Ok(listing
        .split_whitespace()
        .skip_while(|word| *word != "packets")
        .nth(1)
        .context("no counter")?
        .parse()?)
}

#[tokio::test]
async fn pods_are_routed_while_that_works_and_keep_their_connections() -> Result<()> {
    let mesh = neighbours("pathrouted").await?;
    let cluster = &mesh.cluster;
    for node in [ONE, TWO] {
        cluster.run(&node, &["sysctl", "-w", "net.ipv4.conf.all.rp_filter=1"])?;
        cluster.kubectl.ok(&["expose", "pod", &node.to_string(), "--port=80", "--type=NodePort"])?;
    }
    let pulse = mesh.pulse(&ONE, &TWO)?;
    count(cluster, &TWO, "prerouting", &format!("iifname eth0 ip saddr {}", mesh.address(&ONE)?))?;
    trust(&mesh, &["node-1", "server"])?;
    has_kind(&mesh, &ONE, &TWO, "lan")?;
    mesh.all_ask()?;
    ensure!(counted(cluster, &TWO)? == 0, "one label was enough");

    trust(&mesh, &["node-2"])?;
    has_kind(&mesh, &ONE, &TWO, "routed")?;
    has_kind(&mesh, &ONE, &Member::Server, "udp")?;
    prints(&mesh, "tree", "to node-2, routed on the LAN")?;
    count(cluster, &TWO, "prerouting", &format!("iifname litek8s-wg ip saddr {}", mesh.address(&ONE)?))?;
    mesh.all_ask()?;
    mesh.ask_by_services(&ONE, &TWO)?;
    let port = cluster.kubectl.ok(&["get", "service/node-2", "-o", "jsonpath={..nodePort}"])?;
    let url = format!("http://10.99.0.2:{port}/client");
    ensure!(cluster.answer(&HOME, &url)?.starts_with("10.42."));
    cluster.kubectl.ok(&["annotate", "service/node-2", "litek8s.dev/preserve-client-address=true"])?;
    eventually("the client's address", || {
        let seen = cluster.ask(&HOME, &url, None)?;
        ensure!(seen == "10.99.0.1", "{seen}");
        Ok(())
    })?;
    pulse.lives()?;
    ensure!(counted(cluster, &TWO)? == 0, "packets still take WireGuard");

    cluster.lab.kill(Role::Agent, &ONE)?;
    mesh.dev(&["start", "node-1"])?;
    cluster.await_agent(&ONE)?;
    has_kind(&mesh, &ONE, &TWO, "routed")?;

    // A switch that checks source addresses.
    let filter = "table inet switch { chain in { type filter hook prerouting priority -400; iifname eth0 ip saddr 10.42.0.0/16 drop; }; }";
    cluster.run(&TWO, &["nft", filter])?;
    has_kind(&mesh, &ONE, &TWO, "lan")?;
    pulse.lives()?;
    prints(&mesh, "doctor", "unencrypted probes get no answer")?;
    cluster.run(&TWO, &["nft", "delete table inet switch"])?;
    has_kind(&mesh, &ONE, &TWO, "routed")?;

    // A firewall that knows only the cluster's own links. Probes pass it.
    let firewall = "table inet host { chain through { type filter hook forward priority 0; iifname eth0 ct state new drop; }; }";
    cluster.run(&TWO, &["nft", firewall])?;
    mesh.all_ask()?;
    has_kind(&mesh, &ONE, &TWO, "lan")?;
    prints(&mesh, "tree", "the firewall of node-2 drops")?;
    pulse.lives()?;

    cluster.kubectl.ok(&["label", "node", "node-1", &format!("{LABEL}-")])?;
    eventually("the rules to go", || {
        let rules = cluster.run(&ONE, &["ip", "rule"])?;
        ensure!(!rules.contains("3270"), "{rules}");
        Ok(())
    })?;
    cluster.passed()
}

#[tokio::test]
async fn only_the_trusted_lan_may_send_with_a_neighbours_pod_addresses() -> Result<()> {
    let mesh = neighbours("pathforged").await?;
    let cluster = &mesh.cluster;
    // Otherwise the node would forward nothing of the device's, whatever its address.
    make_router(cluster, &TWO).await?;
    let (target, borrowed) = (mesh.address(&TWO)?.to_string(), mesh.address(&ONE)?.to_string());
    let device = cluster.lab.add_host("device", &HOME, 77).await?;
    let other_link = format!(
        "ip link add other type veth peer name other netns {} && ip addr add 172.31.0.1/24 dev other && ip link set other up",
        cluster.lab.topology().namespace(&device)
    );
    cluster.run(&TWO, &["sh", "-c", &format!("sysctl -qw net.ipv4.conf.all.rp_filter=0 && {other_link}")])?;
    let borrow = "ip addr add 172.31.0.2/24 dev other && ip link set other up && ip addr add $0/32 dev lo";
    cluster.run(&device, &["sh", "-c", borrow, &borrowed])?;
    // Whether a packet with the borrowed address reaches the pod, and one with the device's own address does.
    let arrives = |router: &str, own: &str| -> Result<[bool; 2]> {
        cluster.run(&device, &["ip", "route", "replace", &target, "via", router])?;
        let send = |source: &str| {
            count(cluster, &pod(&TWO), "input", &format!("ip saddr {source} icmp type echo-request"))?;
            cluster.run(&device, &["sh", "-c", "ping -nqc3 -i0.2 -W1 -I $0 $1 || true", source, &target])?;
            anyhow::Ok(counted(cluster, &pod(&TWO))? > 0)
        };
        Ok([send(&borrowed)?, send(own)?])
    };
    has_kind(&mesh, &ONE, &TWO, "lan")?;
    ensure!(arrives("10.99.0.3", "10.99.0.77")? == [false, true], "on a LAN that is not trusted");
    trust(&mesh, &["node-1", "node-2"])?;
    has_kind(&mesh, &ONE, &TWO, "routed")?;
    ensure!(arrives("172.31.0.1", "172.31.0.2")? == [false, true], "on another interface");
    ensure!(arrives("10.99.0.3", "10.99.0.77")? == [true, true], "this is what the label gives up");

    let as_node = ["--as=system:node:server", "--as-group=system:nodes"];
    let refused =
        cluster.kubectl.ok(&[&as_node[..], &["label", "node", "server", &format!("{LABEL}=true")]].concat());
    ensure!(refused.is_err_and(|error| format!("{error:#}").contains(LABEL)), "a node has labelled itself");
    cluster.passed()
}
