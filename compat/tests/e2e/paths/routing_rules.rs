//! The routing rules of VPNs on a node. They are written by hand, and their interface leads nowhere.

use anyhow::{Result, ensure};
use litek8s_compat::eventually;
use litek8s_lab::Member;

use super::trusted_lan::{node_port, preserve, subnet};
use super::{HOME, ONE, TWO, neighbours};
use crate::homes::Mesh;

const LINK: &str = "ip link add vpn up type veth peer name nowhere; ip link set nowhere up
    ip addr add 100.64.0.7/32 dev vpn; ip route add default dev vpn table 52";
/// An exit node without access to the LAN, and an accepted route that contains the pod network.
const TAILSCALE: &str = "ip route add 10.0.0.0/8 dev vpn table 52
    ip rule add priority 5210 fwmark 0x80000/0xff0000 lookup main; ip rule add priority 5270 lookup 52";
/// Without a priority, the rules come before all others.
const WG_QUICK: &str = "ip rule add not fwmark 51820 table 52; ip rule add table main suppress_prefixlength 0
    nft 'table ip vpn { chain raw { type filter hook prerouting priority raw
        iifname != vpn ip daddr 100.64.0.7 fib saddr type != local drop; }; }'";

/// Waits until node-1 routes the packets of the mesh and the cluster as without a VPN, and then sends some.
fn the_cluster_works(mesh: &Mesh) -> Result<()> {
    let cluster = &mesh.cluster;
    let of_mesh = "ipproto udp sport 51820";
    for (packet, link) in [
        (format!("10.99.0.3 {of_mesh}"), "eth0"),
        (format!("192.0.2.254 {of_mesh}"), "eth0"),
        ("192.0.2.254 mark 0x100".to_owned(), "eth0"),
        (format!("100.64.0.8 {of_mesh}"), "vpn"),
        ("192.0.2.254".to_owned(), "vpn"),
        ("10.43.0.10".to_owned(), "litek8s-dns"),
    ] {
        eventually(&format!("{packet} to leave by {link}"), || {
            let route = cluster.run(&ONE, &["sh", "-c", &format!("ip route get {packet}")])?;
            ensure!(route.contains(&format!("dev {link} ")), "{route}");
            Ok(())
        })?;
    }
    mesh.all_ask()?;
    mesh.ask_by_services(&ONE, &TWO)?;
    for service in ["node-1", "node-2"] {
        let address = cluster.kubectl.ok(&["get", "service", service, "-o", "jsonpath={.spec.clusterIP}"])?;
        eventually("the node to reach a Service", || cluster.ask(&ONE, &format!("http://{address}/"), None))?;
    }
    let own_address = format!("{}1", subnet(mesh, &ONE)?);
    eventually("the server's ping", || cluster.run(&Member::Server, &["ping", "-nqc1", "-W1", &own_address]))
        .map(drop)
}

#[tokio::test]
async fn a_vpn_takes_neither_the_pod_network_nor_services_nor_the_mesh() -> Result<()> {
    let mesh = neighbours("pathrules").await?;
    let cluster = &mesh.cluster;
    let on_node = |script: &str| cluster.run(&ONE, &["sh", "-ec", script]);
    cluster.kubectl.ok(&["expose", "pod", "node-1", "--port=80"])?;
    let url = node_port(cluster)?;
    preserve(cluster)?;
    let keeps_its_address = || {
        eventually("the client's address", || {
            let seen = cluster.ask(&HOME, &url, None)?;
            ensure!(seen == "10.99.0.1", "{seen}");
            Ok(())
        })
    };
    keeps_its_address()?;
    mesh.goes(&ONE, &Member::Server, "direct")?;
    mesh.ask_by_services(&ONE, &TWO)?;
    let before = on_node("ip rule")?;
    let restored = || {
        eventually("the rules as before", || {
            let rules = on_node("ip rule")?;
            ensure!(rules == before, "{rules}");
            Ok(())
        })
    };

    on_node(LINK)?;
    // The agent keeps its server, as it would through a real VPN.
    let to_server = "ipproto tcp dport 6443 lookup main";
    on_node(&format!("ip rule add priority 5200 {to_server}; {TAILSCALE}"))?;
    the_cluster_works(&mesh)?;
    on_node("for priority in 5270 5210 5200; do ip rule del priority $priority; done")?;
    restored()?;

    on_node(&format!("{WG_QUICK}; ip rule add {to_server}"))?;
    the_cluster_works(&mesh)?;
    keeps_its_address()?;
    // As `wg-quick down` does it.
    on_node(
        "ip rule del table 52; ip rule del ipproto tcp dport 6443
        for _ in $(seq 100); do
            ip rule | grep -q 'from all lookup main suppress' || break; ip rule del table main suppress_prefixlength 0
        done",
    )?;
    restored()?;
    cluster.passed()
}
