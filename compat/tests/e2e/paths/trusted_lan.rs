//! Plain routing between two nodes of one home, for pods, Services and gateways, and who may send with a pod's address.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role};
use serde_json::json;

use super::{HOME, ONE, TWO, has_kind, neighbours, prints};
use crate::forwarding::make_router;
use crate::gateways::gateway;
use crate::homes::{Mesh, pod};
use crate::manifests::{dual_config, list};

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
    let counts =
        listing.split("packets ").skip(1).filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok());
    counts.reduce(|sum, count| sum + count).context("no counter")
}

/// Waits until the pod of node-2 answers with this client address, and neither node gets TCP or VXLAN through WireGuard.
fn answers_on_the_lan(mesh: &Mesh, from: &Member, url: &str, client: &str) -> Result<()> {
    let cluster = &mesh.cluster;
    eventually(&format!("{url} to answer {client} without WireGuard"), || {
        let vxlan = "meta l4proto . th dport { udp . 8474, udp . 8475";
        count(cluster, &TWO, "prerouting", &format!("iifname litek8s-wg {vxlan}, tcp . 80 }}"))?;
        count(
            cluster,
            &ONE,
            "prerouting",
            &format!("iifname litek8s-wg {vxlan} }} counter; iifname litek8s-wg tcp sport 80"),
        )?;
        let seen = cluster.ask(from, url, None)?;
        ensure!(seen == client, "seen as {seen}");
        ensure!(counted(cluster, &ONE)? + counted(cluster, &TWO)? == 0, "through WireGuard");
        Ok(())
    })
}

/// The first three bytes of a node's pod network, with the last dot.
pub(super) fn subnet(mesh: &Mesh, node: &Member) -> Result<String> {
    Ok(mesh.address(node)?.to_string().trim_end_matches(|digit: char| digit.is_ascii_digit()).to_owned())
}

/// Publishes the pod of node-2, and returns the URL of its port on node-1.
pub(super) fn node_port(cluster: &Cluster) -> Result<String> {
    cluster.kubectl.ok(&["expose", "pod", "node-2", "--port=80", "--type=NodePort"])?;
    let port = cluster.kubectl.ok(&["get", "service/node-2", "-o", "jsonpath={..nodePort}"])?;
    Ok(format!("http://10.99.0.2:{port}/client"))
}

pub(super) fn preserve(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["annotate", "service/node-2", "litek8s.dev/preserve-client-address=true"]).map(drop)
}

/// The pod of node-2 leads to one network for all pods, and to another for selected clients.
fn gateways_are_reached_on_the_lan(mesh: &Mesh) -> Result<()> {
    let cluster = &mesh.cluster;
    cluster.run(
        &pod(&TWO),
        &["sh", "-ec", "ip addr add 172.30.0.1/24 dev lo; ip addr add 172.31.0.1/24 dev lo"],
    )?;
    cluster.kubectl.ok(&["label", "pod", "node-2", "role=edge", "netwrangler.dev/gateway=enabled"])?;
    let mut gateways = [gateway("all", "172.30.0.0/24"), gateway("some", "172.31.0.0/24")];
    gateways.iter_mut().for_each(|one| one["spec"]["podSelector"] = json!({"matchLabels": {"role": "edge"}}));
    let [all, mut some] = gateways;
    some["spec"]["routeTable"] = json!(201);
    some["spec"]["podNamespace"] = json!("default");
    some["spec"]["clients"] =
        json!({"namespaces": ["default"], "podSelector": {"matchLabels": {"role": "client"}}});
    cluster.kubectl.ok(&["label", "pod", "node-1", "role=client"])?;
    cluster.kubectl.apply(&list(&[dual_config(), all, some]))?;
    for url in ["http://172.30.0.1/client", "http://172.31.0.1/client"] {
        answers_on_the_lan(mesh, &pod(&ONE), url, &mesh.address(&ONE)?.to_string())?;
    }
    let of_node = cluster.answer(&ONE, "http://172.30.0.1/client")?;
    ensure!(of_node == format!("{}1", subnet(mesh, &ONE)?), "the node itself is seen as {of_node}");
    Ok(())
}

/// The VIP is on node-1, and its pod on node-2. The cluster must have a VipConfig.
fn a_vip_is_reached_on_the_lan(mesh: &Mesh) -> Result<()> {
    let kubectl = &mesh.cluster.kubectl;
    let network = json!({
        "apiVersion": "netwrangler.dev/v1", "kind": "VipNetwork", "metadata": {"name": "home"},
        "spec": {"pool": ["10.99.0.50/32"], "nodeSelector": {"matchLabels": {"kubernetes.io/hostname": "node-1"}}},
    });
    kubectl.apply(&network.to_string())?;
    kubectl.ok(&[
        "expose",
        "pod",
        "node-2",
        "--name=vip",
        "--port=80",
        "--type=LoadBalancer",
        "--load-balancer-ip=10.99.0.50",
    ])?;
    let url = "http://10.99.0.50/client";
    answers_on_the_lan(mesh, &HOME, url, &format!("{}0", subnet(mesh, &ONE)?))?;
    kubectl.ok(&["annotate", "service/vip", "litek8s.dev/preserve-client-address=true"])?;
    answers_on_the_lan(mesh, &HOME, url, "10.99.0.1")
}

#[tokio::test]
async fn pods_are_routed_while_that_works_and_keep_their_connections() -> Result<()> {
    let mesh = neighbours("pathrouted").await?;
    let cluster = &mesh.cluster;
    for node in [ONE, TWO] {
        cluster.run(&node, &["sysctl", "-w", "net.ipv4.conf.all.rp_filter=1"])?;
    }
    cluster.kubectl.ok(&["expose", "pod", "node-1", "--port=80"])?;
    let url = node_port(cluster)?;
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
    pulse.lives()?;
    ensure!(counted(cluster, &TWO)? == 0, "packets still take WireGuard");
    answers_on_the_lan(&mesh, &HOME, &url, &format!("{}0", subnet(&mesh, &ONE)?))?;
    preserve(cluster)?;
    answers_on_the_lan(&mesh, &HOME, &url, "10.99.0.1")?;
    gateways_are_reached_on_the_lan(&mesh)?;
    a_vip_is_reached_on_the_lan(&mesh)?;

    cluster.lab.kill(Role::Agent, &ONE)?;
    mesh.dev(&["start", "node-1"])?;
    cluster.await_agent(&ONE)?;
    has_kind(&mesh, &ONE, &TWO, "routed")?;

    // A switch that checks source addresses.
    let filter = "table inet switch { chain in { type filter hook prerouting priority -400; iifname eth0 ip saddr 10.42.0.0/16 drop; }; }";
    cluster.run(&TWO, &["nft", filter])?;
    has_kind(&mesh, &ONE, &TWO, "lan")?;
    pulse.lives()?;
    ensure!(cluster.answer(&HOME, &url)? == "10.99.0.1");
    cluster.answer(&pod(&ONE), "http://172.30.0.1/client")?;
    prints(&mesh, "doctor", "unencrypted probes get no answer")?;
    cluster.run(&TWO, &["nft", "delete table inet switch"])?;
    has_kind(&mesh, &ONE, &TWO, "routed")?;

    // A firewall that was written for 0.4.0 sends only the tunnels back to WireGuard.
    answers_on_the_lan(&mesh, &HOME, &url, "10.99.0.1")?;
    let ports = "table inet ports { chain in { type filter hook input priority 0; iifname eth0 udp dport 8475 drop; }; }";
    cluster.run(&TWO, &["nft", ports])?;
    eventually("the tunnel to return to WireGuard", || cluster.ask(&HOME, &url, None))?;
    prints(&mesh, "tree", "stay in WireGuard, because the firewall of node-2 drops")?;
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
        ensure!(!rules.contains("proto 119"), "{rules}");
        Ok(())
    })?;
    cluster.passed()
}

/// The device sends pings inside the tunnel for clients' addresses, in the name of node-1.
fn a_wrapped_packet_reaches_no_port_of_the_node(mesh: &Mesh, device: &Member) -> Result<()> {
    let cluster = &mesh.cluster;
    let url = node_port(cluster)?;
    preserve(cluster)?;
    answers_on_the_lan(mesh, &HOME, &url, "10.99.0.1")?;
    let [sender, node] = [subnet(mesh, &ONE)?, subnet(mesh, &TWO)?].map(|subnet| format!("{subnet}1"));
    let target = mesh.address(&TWO)?.to_string();
    let tunnel =
        "ip link add wrap up type vxlan external gpe dstport 8475 srcport 512 599; ip addr add $0/32 dev lo
        ip route add $1 via 10.99.0.3; ip rule add from 10.99.0.77 table 7
        for to in $1 $2; do ip route add $to encap ip id 1 src $0 dst $1 dev wrap table 7; done";
    cluster.run(device, &["sh", "-ec", tunnel, &sender, &node, &target])?;
    for (member, address, expected) in [(pod(&TWO), &target, true), (TWO, &node, false)] {
        count(cluster, &member, "output", "ip daddr 10.99.0.77 icmp type echo-reply")?;
        cluster.run(device, &["sh", "-c", "ping -nqc3 -i0.2 -W1 -I 10.99.0.77 $0 || true", address])?;
        ensure!((counted(cluster, &member)? > 0) == expected, "the answers of {member}");
    }
    Ok(())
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
    // Only a Service leads a stranger to the pods of the next node.
    make_router(cluster, &ONE).await?;
    ensure!(!arrives("10.99.0.2", "10.99.0.77")?[1], "through a neighbour");
    a_wrapped_packet_reaches_no_port_of_the_node(&mesh, &device)?;

    let as_node = ["--as=system:node:server", "--as-group=system:nodes"];
    let refused =
        cluster.kubectl.ok(&[&as_node[..], &["label", "node", "server", &format!("{LABEL}=true")]].concat());
    ensure!(refused.is_err_and(|error| format!("{error:#}").contains(LABEL)), "a node has labelled itself");
    cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_larger_mtu_on_one_node_leaves_the_lan_routed() -> Result<()> {
        let mesh = neighbours("pathjumbo").await?;
        let cluster = &mesh.cluster;
        cluster.run(&ONE, &["ip", "link", "set", "eth0", "mtu", "9000"])?;
        eventually("the mesh's MTU to follow", || {
            cluster.run(&ONE, &["sh", "-c", "ip link show litek8s-wg | grep 'mtu 8920'"])
        })?;
        trust(&mesh, &["node-1", "node-2"])?;
        has_kind(&mesh, &ONE, &TWO, "routed")?;
        let routes = cluster.run(&ONE, &["ip", "-4", "route", "show", "table", "all", "proto", "119"])?;
        ensure!(routes.lines().any(|route| route.contains("/24 via") && route.contains("mtu 1")), "{routes}");
        mesh.all_ask()?;
        cluster.passed()
    }
}
