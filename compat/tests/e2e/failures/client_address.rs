//! Pods see the addresses of clients that have reached another node: in the cloud, on their LAN, or behind a relay.

#[path = "client_address/sockets.rs"]
mod sockets;

use std::net::UdpSocket;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Home, Layout, Member, Nat, Netns, Role};
use serde_json::{Value, json};

use super::{
    CLOUD, HOME, NODE_1, NODE_2, START_TIMEOUT, await_checkpoint, get, home_vip_network, service, start, web,
    web_template, workload,
};
use sockets::{Server, exchange};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/samples/client-address");
/// The node of the second home, which has the pod. Its network and address are those of [`NODE_1`].
const NODE_3: Member = Member::Node(3);
const POD: &str = "web-node-3";
const NODES: [Member; 4] = [CLOUD, NODE_1, NODE_2, NODE_3];
const PUBLIC: &str = "192.0.2.250";
const VIP: &str = "10.99.0.50";
const ROUTER: &str = "192.0.2.254";
const FAR_CLIENT: &str = "198.51.100.1";
const LAPTOP: &str = "10.99.0.200";
/// A host's firewall with the rules of `docs/networking/firewalls.md`, the reverse path filter of firewalld, and the
/// rule by which Tailscale restores its marks.
const FIREWALL: &str = r#"table inet host {
    chain forward {
        type filter hook forward priority 10; policy drop
        iifname "litek8s*" accept
        oifname "litek8s*" ct state established,related accept
        oifname "litek8s*" ct status dnat accept
    }
    chain mangle {
        type filter hook prerouting priority -150
        ct state established,related meta mark set ct mark & 0xff0000
    }
    chain prerouting {
        type filter hook prerouting priority 10
        icmpv6 type { nd-router-advert, nd-neighbor-solicit } accept
        meta nfproto ipv6 fib saddr . mark . iif oif missing drop
    }
}"#;

#[tokio::test]
async fn a_pod_sees_its_clients_by_way_of_any_node() -> Result<()> {
    let homes = [2, 1].map(|nodes| Home { nodes, nat: Nat::Random, ..Home::default() }).to_vec();
    let cluster = start("clients", Layout { servers_are_nodes: true, homes, ..Layout::default() }).await?;
    let lab = &cluster.lab;
    let (outside, laptop) =
        (lab.namespace(&Member::Outside)?, lab.namespace(&lab.add_host("laptop", &HOME, 200).await?)?);
    for node in &NODES {
        lab.namespace(node)?.write_sysctl("net/ipv4/conf/all/rp_filter", "1")?;
        cluster.run(node, &["nft", FIREWALL])?;
    }
    web(&cluster, "web", &[NODE_3])?;
    await_no_tunnel(&cluster)?;
    a_node_without_the_tunnel_is_named_and_served(&cluster, &outside)?;
    policy_judges_the_client(&cluster, &outside)?;
    streams_and_datagrams_return_by_their_entry(&cluster, &outside, &laptop).await?;
    only_nodes_send_into_the_tunnel(&cluster)?;
    pods_on_the_hosts_network_and_nodes_as_clients(&cluster, &outside, &laptop)?;
    a_boot_needs_no_server(&cluster, &outside).await?;
    a_report_of_an_earlier_boot_is_used(&cluster, &outside).await?;

    cluster.kubectl.ok(&["delete", "service", "echo", "host", "vip"])?;
    cluster.kubectl.ok(&["annotate", "service", "web", "local", "litek8s.dev/preserve-client-address-"])?;
    await_no_tunnel(&cluster)?;
    await_client(&outside, PUBLIC, &mesh_address(&cluster, &CLOUD)?)?;
    cluster.passed()
}

/// Applies a Service that asks for its clients' addresses.
pub(super) fn preserving_service(cluster: &Cluster, name: &str, app: &str, spec: Value) -> Result<()> {
    service(cluster, name, app, spec)?;
    let annotation = "litek8s.dev/preserve-client-address=true";
    cluster.kubectl.ok(&["annotate", "--overwrite", "service", name, annotation]).map(drop)
}

/// Waits until the Service's condition begins with this reason and message.
pub(super) fn await_condition(cluster: &Cluster, name: &str, wanted: &str) -> Result<()> {
    let path = r#"{..conditions[?(@.type=="litek8s.dev/ClientAddressPreserved")]['reason','message']}"#;
    cluster
        .api()
        .within(START_TIMEOUT)
        .await_text(&["service", name], path, wanted, |found| found.starts_with(wanted))
        .map(drop)
}

fn await_client(from: &Netns, target: &str, wanted: &str) -> Result<()> {
    within(START_TIMEOUT, &format!("{target} to see {wanted}"), || {
        let seen = get(from, &format!("{target}/cgi-bin/client"))?;
        ensure!(seen == wanted, "{seen}");
        Ok(())
    })
}

fn ensure_doctor_says(cluster: &Cluster, words: &str) -> Result<()> {
    let mut doctor = std::process::Command::new(cluster.program());
    let output =
        doctor.args(["doctor", "--no-probes"]).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
    ensure!(String::from_utf8_lossy(&output.stdout).contains(words), "{output:?}");
    Ok(())
}

fn mesh_address(cluster: &Cluster, node: &Member) -> Result<String> {
    let network = cluster.api().value(&["node", &node.to_string()], "{.spec.podCIDR}")?;
    Ok(network.replace(".0/24", ".1"))
}

fn await_no_tunnel(cluster: &Cluster) -> Result<()> {
    within(START_TIMEOUT, "nodes without a trace of the tunnel", || {
        let mut state = cluster.api().value(&["nodes"], "{..annotations}")?;
        for node in &NODES {
            state += &cluster.run(node, &["sh", "-ec", "ip link; ip rule; ip -6 rule; nft list tables"])?;
        }
        ensure!(
            ["litek8s-vx", "proto 113", "client-address"].iter().all(|word| !state.contains(word)),
            "{state}"
        );
        Ok(())
    })
}

fn a_node_without_the_tunnel_is_named_and_served(cluster: &Cluster, outside: &Netns) -> Result<()> {
    let program = cluster.lab.namespace(&NODE_3)?.run(|| UdpSocket::bind("0.0.0.0:8475"))??;
    let spec = json!({"type": "LoadBalancer", "ports": [{"name": "http", "port": 80}]});
    preserving_service(cluster, "web", "web", spec)?;
    await_condition(cluster, "web", "TunnelFailed node-3: another program uses UDP port 8475")?;
    await_client(outside, PUBLIC, &mesh_address(cluster, &CLOUD)?)?;
    ensure_doctor_says(cluster, "node-3: another program uses UDP port 8475")?;
    drop(program);
    await_condition(cluster, "web", "TunnelsReady")?;
    ensure_doctor_says(cluster, "1 preserving the client's source IP")?;
    await_client(outside, PUBLIC, ROUTER)?;

    cluster.run(
        &NODE_3,
        &["sh", "-ec", "ip link delete litek8s-vx; nft delete table inet litek8s-client-addresses"],
    )?;
    await_client(outside, PUBLIC, ROUTER)
}

fn policy_judges_the_client(cluster: &Cluster, outside: &Netns) -> Result<()> {
    cluster.kubectl.ok(&["apply", "-f", SAMPLE])?;
    within(START_TIMEOUT, "the ipBlock to admit one client of two", || {
        ensure!(get(outside, PUBLIC).is_err());
        ensure!(cluster.ask(&Member::Outside, &format!("http://{PUBLIC}/"), Some(FAR_CLIENT))? == POD);
        Ok(())
    })?;
    cluster.kubectl.ok(&["delete", "networkpolicy", "web"])?;
    await_client(outside, PUBLIC, ROUTER)
}

/// The pod's node has no route to the client of IPv6, and a wrong one to the laptop.
async fn streams_and_datagrams_return_by_their_entry(
    cluster: &Cluster,
    outside: &Netns,
    laptop: &Netns,
) -> Result<()> {
    let ports = json!([{"name": "tcp", "port": 7000}, {"name": "udp", "port": 7000, "protocol": "UDP"}]);
    let spec = json!({"type": "LoadBalancer", "ipFamilyPolicy": "RequireDualStack", "ports": ports});
    preserving_service(cluster, "echo", "web", spec)?;
    home_vip_network(cluster)?;
    preserving_service(cluster, "vip", "web", json!({"externalIPs": [VIP], "ports": ports}))?;
    let server = Server::bind(&cluster.lab.pod_network(&NODE_3, POD)?, 7000)?;
    let ways = [
        (outside, PUBLIC),
        (outside, "2001:db8:192::250"),
        (laptop, VIP),
        (laptop, "10.99.0.2"),
        (laptop, "10.99.0.3"),
    ];
    let mut open = Vec::new();
    for (from, entry) in ways {
        open.push(within(START_TIMEOUT, entry, || server.connect(from, entry))?);
    }
    // TCP must not depend on ICMP, which many networks drop.
    let filter = "table inet test { chain in { type filter hook input priority 0; \
                  icmp type destination-unreachable drop; icmpv6 type packet-too-big drop; }; }";
    cluster.run(&Member::Outside, &["nft", filter])?;
    open.iter().try_for_each(exchange)?;
    cluster.run(&Member::Outside, &["nft", "delete table inet test"])?;
    for (from, entry) in ways {
        for size in [1, 1380, 4000] {
            within(START_TIMEOUT, &format!("{size} bytes by way of {entry}"), || {
                server.echo(from, entry, size)
            })?;
        }
    }

    for node in [CLOUD, NODE_3] {
        cluster.lab.kill(Role::Agent, &node)?;
    }
    exchange(&server.connect(outside, PUBLIC)?)?;
    cluster.lab.revive().await?;
    [CLOUD, NODE_3].iter().try_for_each(|node| cluster.await_agent(node))?;
    open.iter().try_for_each(exchange)
}

fn only_nodes_send_into_the_tunnel(cluster: &Cluster) -> Result<()> {
    let lab = &cluster.lab;
    web(cluster, "other", &[CLOUD])?;
    let (pod, cloud) = (lab.pod_network(&NODE_3, POD)?, lab.namespace(&CLOUD)?);
    let address = cluster.kubectl.ok(&["get", "pod", POD, "-ojsonpath={.status.podIP}"])?.parse()?;
    let (server, node) = (Server::bind(&pod, 7001)?, mesh_address(cluster, &NODE_3)?);
    let send = |from: &Netns, port: u16, to: &str, client: &str, text: &str| -> Result<()> {
        let packet = server.vxlan_packet(client.parse()?, address, text)?;
        from.run(|| UdpSocket::bind(("0.0.0.0", port)))??.send_to(&packet, (to, 8475))?;
        Ok(())
    };
    let (neighbour, other_pod) = (lab.namespace(&Member::Home(2))?, lab.pod_network(&CLOUD, "other-server")?);
    let first = within(START_TIMEOUT, "a datagram from the tunnel", || {
        send(&neighbour, 512, "10.99.0.2", FAR_CLIENT, "a neighbour")?;
        send(&pod, 512, &node, FAR_CLIENT, "a pod here")?;
        send(&other_pod, 512, &node, FAR_CLIENT, "a pod elsewhere")?;
        send(&cloud, 0, &node, FAR_CLIENT, "a user of a node")?;
        send(&cloud, 512, &node, &mesh_address(cluster, &NODE_1)?, "an address of the cluster")?;
        send(&cloud, 512, &node, FAR_CLIENT, "a node")?;
        server.receive()
    })?;
    ensure!(first == "a node", "{first} passed");
    Ok(())
}

fn pods_on_the_hosts_network_and_nodes_as_clients(
    cluster: &Cluster,
    outside: &Netns,
    laptop: &Netns,
) -> Result<()> {
    let mut host = web_template("host");
    (host["spec"]["nodeName"], host["spec"]["hostNetwork"]) = (json!("node-2"), json!(true));
    host["spec"]["containers"][0]["env"] = json!([{"name": "PORT", "value": "8123"}]);
    workload(cluster, "Deployment", "host", 1, host)?;
    let spec = json!({"type": "NodePort", "ports": [{"port": 8123, "nodePort": 30001}]});
    preserving_service(cluster, "host", "host", spec)?;
    await_client(outside, "192.0.2.250:30001", ROUTER)?;
    await_client(laptop, "10.99.0.2:30001", LAPTOP)?;
    // This connection ends on the node that it has reached, so its replies stay out of the tunnel.
    let pod = cluster.kubectl.ok(&["get", "pod", POD, "-ojsonpath={.status.podIP}"])?;
    let target = format!("{}:30001", mesh_address(cluster, &NODE_2)?);
    await_client(&cluster.lab.pod_network(&NODE_3, POD)?, &target, &pod)?;

    let spec = json!({"type": "NodePort", "externalTrafficPolicy": "Local", "ports": [{"port": 80, "nodePort": 30002}]});
    preserving_service(cluster, "local", "web", spec)?;
    await_client(&cluster.lab.namespace(&NODE_2)?, "10.99.0.3:30002", "10.99.0.3")?;
    // The pod's node has this client's address itself.
    await_client(&cluster.lab.namespace(&NODE_1)?, "10.99.0.3", &mesh_address(cluster, &NODE_2)?)
}

async fn a_boot_needs_no_server(cluster: &Cluster, outside: &Netns) -> Result<()> {
    await_checkpoint(cluster, &NODE_3)?;
    cluster.lab.kill(Role::Apiserver, &CLOUD)?;
    cluster.lab.reboot(&NODE_3).await?;
    let first = within(START_TIMEOUT, "the pod", || get(outside, &format!("{PUBLIC}/cgi-bin/client")))?;
    ensure!(first == ROUTER, "{first}");
    cluster.lab.revive().await?;
    await_condition(cluster, "web", "TunnelsReady")
}

/// A node that loses the API just after its boot leaves its Node so. The report is removed first, so that the entry node
/// remembers none, as after a restart of its agent.
async fn a_report_of_an_earlier_boot_is_used(cluster: &Cluster, outside: &Netns) -> Result<()> {
    const KEY: &str = "litek8s.dev/client-address-tunnel";
    let (node, masqueraded) = (NODE_3.to_string(), mesh_address(cluster, &CLOUD)?);
    cluster.lab.kill(Role::Agent, &NODE_3)?;
    cluster.kubectl.ok(&["annotate", "node", &node, &format!("{KEY}-")])?;
    await_client(outside, PUBLIC, &masqueraded)?;
    cluster.kubectl.ok(&["annotate", "node", &node, &format!("{KEY}={}", json!({"bootID": "earlier"}))])?;
    await_client(outside, PUBLIC, ROUTER)?;
    cluster.lab.revive().await?;
    await_condition(cluster, "web", "TunnelsReady")
}
