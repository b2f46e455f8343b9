//! The mesh on less usual networks: IPv6 alone, homes with both families, routed private networks, slow lines, no UDP.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use litek8s_compat::within;
use litek8s_lab::{Home, Layout, Member, Nat, Part};
use serde_json::json;

use super::homes::{BEHIND_NAT, GUARD, Mesh, pod};

/// Waits for a direct path, and returns the endpoint at which one node reaches the other.
fn endpoint(mesh: &Mesh, from: &Member, to: &Member) -> Result<SocketAddr> {
    mesh.goes(from, to, "direct").with_context(|| format!("{from} and {to}"))?;
    within(GUARD, "an endpoint", || {
        let peers = mesh.says(from, "peers")?;
        Ok(peers[to.to_string()]["endpoint"].as_str().with_context(|| peers.to_string())?.parse()?)
    })
}

/// No machine has an IPv4 address: the servers replicate, the agents join and WireGuard runs over IPv6. Pods use IPv4.
#[tokio::test]
async fn a_cluster_needs_no_ipv4_between_its_machines() -> Result<()> {
    let [one, two] = [1, 2].map(Member::Node);
    let home = Home { nodes: 1, ipv6: true, ..Home::default() };
    let layout =
        Layout { servers: 2, witness: true, ipv6_only: true, homes: vec![home; 2], ..Layout::homes() };
    let mesh = Mesh::up("meshsix", layout, &[one.clone(), two.clone()]).await?;
    mesh.cluster.kubectl.ok(&["label", "node", "server-2", "litek8s.dev/relay=false"])?;
    let pulse = mesh.pulse(&one, &two)?;
    ensure!(endpoint(&mesh, &one, &two)?.is_ipv6());
    mesh.dev(&["cut", "home-1", "home-2"])?;
    mesh.goes(&one, &two, "via server")?;
    pulse.lives()?;
    mesh.dev(&["heal", "home-1", "home-2"])?;
    mesh.goes(&one, &two, "direct")?;
    pulse.lives()?;
    mesh.all_ask()?;
    mesh.cluster.passed()
}

/// Two homes whose NATs defeat hole punching meet by IPv6. They also reach the server by IPv6, and still have to learn
/// about their NATs for the third home, which has only IPv4.
#[tokio::test]
async fn each_pair_of_homes_uses_the_family_that_connects_it() -> Result<()> {
    let nodes = [1, 2, 3].map(Member::Node);
    let [one, two, three] = &nodes;
    let both = Home { nodes: 1, nat: Nat::Random, ipv6: true, ..Home::default() };
    let homes = vec![both.clone(), both, Home { nodes: 1, ..Home::default() }];
    let mesh = Mesh::up("meshdual", Layout { homes, ..Layout::homes() }, &nodes).await?;
    ensure!(endpoint(&mesh, one, two)?.is_ipv6());
    ensure!(endpoint(&mesh, one, three)?.is_ipv4());
    ensure!(endpoint(&mesh, two, three)?.is_ipv4());
    mesh.all_ask()?;
    mesh.cluster.passed()
}

/// Private addresses with a router between them, as in the subnets of a cloud's network or the VLANs of a site. There
/// is no relay, and no third node that could tell the two where it sees them.
#[tokio::test]
async fn nodes_of_a_routed_private_network_reach_each_other() -> Result<()> {
    let nodes = [1, 2].map(Member::Node);
    let layout = Layout { homes: vec![Home { nodes: 2, ..Home::default() }], ..Layout::default() };
    let mesh = Mesh::up("meshrouted", layout, &nodes).await?;
    for (node, address) in nodes.iter().zip(["10.99.0.2", "10.99.0.3"]) {
        mesh.switch_off(node)?;
        let alone = "ip -4 addr flush dev eth0 && ip addr add $0/32 dev eth0 &&
            ip route add default via 10.99.0.1 dev eth0 onlink";
        mesh.cluster.run(node, &["sh", "-c", alone, address])?;
    }
    for node in &nodes {
        mesh.dev(&["start", &node.to_string()])?;
    }
    mesh.all_ask()?;
    ensure!(endpoint(&mesh, &nodes[0], &nodes[1])?.to_string() == "10.99.0.3:51820");
    mesh.cluster.passed()
}

/// A new router gives two neighbours another subnet, twice. There is no relay, and no node outside their home.
#[tokio::test]
async fn neighbours_follow_their_home_into_another_subnet() -> Result<()> {
    let nodes = [1, 2].map(Member::Node);
    let [one, two] = &nodes;
    let layout = Layout { homes: vec![Home { nodes: 2, ..Home::default() }], ..Layout::default() };
    let mesh = Mesh::up("meshsubnet", layout, &nodes).await?;
    let renumber = |node: &Member, subnet: &str, host: &str| {
        let lease =
            "ip -4 addr flush dev eth0 && ip addr add $0.$1/24 dev eth0 && ip route add default via $0.1";
        mesh.cluster.run(node, &["sh", "-c", lease, subnet, host])
    };
    let offers_only = |node: &Member, address: &str| {
        within(GUARD, "the new address alone", || {
            let offered = mesh.says(node, "endpoint")?;
            ensure!(offered == json!([{"kind": "lan", "endpoint": format!("{address}:51820")}]), "{offered}");
            Ok(())
        })
    };
    for router in ["10.98.0.1/24", "10.97.0.1/24"] {
        mesh.cluster.run(&Member::Home(1), &["ip", "addr", "add", router, "dev", "eth1"])?;
    }
    mesh.goes(one, two, "direct")?;

    // The Node of a machine that is switched off goes on reporting its neighbour's former address.
    mesh.switch_off(two)?;
    renumber(one, "10.98.0", "2")?;
    offers_only(one, "10.98.0.2")?;
    renumber(two, "10.98.0", "3")?;
    mesh.dev(&["start", "node-2"])?;
    mesh.all_ask()?;

    // Now both agents keep running.
    renumber(one, "10.97.0", "2")?;
    renumber(two, "10.97.0", "3")?;
    mesh.all_ask()?;
    offers_only(one, "10.97.0.2")?;
    offers_only(two, "10.97.0.3")?;
    mesh.cluster.passed()
}

/// A home's line comes back from an outage with a round trip of three seconds, so every first answer is late.
#[tokio::test]
async fn a_slow_line_carries_direct_and_relayed_traffic() -> Result<()> {
    let nodes = [Member::Node(1), Member::Node(2), Member::Server];
    let [slow, peers @ ..] = &nodes;
    let homes = vec![Home { nodes: 1, nat: Nat::FullyRandom, ..Home::default() }; 2];
    let mesh = Mesh::up("meshslow", Layout { homes, ..Layout::homes() }, &nodes).await?;
    let await_view = |state: &str| {
        within(GUARD, state, || {
            for peer in peers {
                let path = format!("/api/v1/nodes/{peer}/proxy/metrics");
                let series = format!(r#"litek8s_peer_reachability{{peer="{slow}",state="{state}"}} 1"#);
                ensure!(mesh.cluster.api().raw(&path)?.contains(&series), "not at {peer}");
            }
            Ok(())
        })
    };
    mesh.goes(slow, &peers[0], "via server")?;
    await_view("reachable")?;
    mesh.dev(&["shape", "home-1", "--loss", "100"])?;
    await_view("unreachable")?;
    mesh.dev(&["shape", "home-1", "--delay", "1500"])?;
    await_view("reachable")?;
    let address = mesh.address(slow)?.to_string();
    for peer in peers {
        within(GUARD, "an echo", || {
            mesh.cluster.run(&pod(peer), &["ping", "-nqc1", "-W10", "-s1300", &address])
        })?;
    }
    mesh.cluster.passed()
}

/// A node whose UDP is dropped says so, and joins the mesh when that ends. Its peer is behind a full cone NAT.
#[tokio::test]
async fn a_node_without_udp_says_what_to_do() -> Result<()> {
    let nodes = [1, 2].map(Member::Node);
    let [blocked, cone] = &nodes;
    let home = Home { nodes: 1, ..Home::default() };
    let homes = vec![Home { drops: Some(Part::Udp), ..home.clone() }, Home { nat: Nat::FullCone, ..home }];
    let mesh = Mesh::up("meshnoudp", Layout { homes, ..Layout::homes() }, &nodes).await?;
    // Otherwise the server would relay over TLS.
    mesh.cluster.kubectl.ok(&["label", "node", "server", "litek8s.dev/relay=false"])?;
    mesh.is(blocked, BEHIND_NAT, "True", "UDPBlocked")?;
    mesh.is(cone, BEHIND_NAT, "False", "Open")?;
    mesh.goes(blocked, cone, "unreachable")?;
    mesh.is(blocked, "NetworkUnavailable", "True", "NoMeshPath")?;
    mesh.is(cone, "NetworkUnavailable", "False", "InMesh")?;
    mesh.cluster.run(&Member::Home(1), &["nft", "flush chain ip dev-home lossy"])?;
    mesh.goes(blocked, cone, "direct")?;
    mesh.is(blocked, "NetworkUnavailable", "False", "InMesh")?;
    mesh.is(blocked, BEHIND_NAT, "True", "EndpointIndependent")?;
    mesh.all_ask()?;
    mesh.cluster.passed()
}
