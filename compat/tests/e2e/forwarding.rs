//! Forwarding on a machine that nobody has prepared, and beside a firewall.

#[path = "forwarding/long.rs"]
mod long;

use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role, RunningPod};

const NODE: Member = Member::Node(1);
const OUTSIDE: &str = "http://192.0.2.254:8080/client";

/// Restarts a node's agent so that it finds forwarding on, as on a machine that is a router.
pub(crate) async fn make_router(cluster: &Cluster, node: &Member) -> Result<()> {
    let await_filter = |exists: bool| {
        eventually("the filter for neighbours to come or go", || {
            let tables = cluster.run(node, &["nft", "list", "tables"])?;
            ensure!(tables.contains("litek8s-forwarding") == exists, "{tables}");
            Ok(())
        })
    };
    await_filter(true)?;
    restart_agent(cluster, node, || {
        Ok(std::fs::remove_file(cluster.lab.state_dir(node).join("forwarding.json"))?)
    })
    .await?;
    await_filter(false)
}

async fn restart_agent(
    cluster: &Cluster,
    node: &Member,
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let agent = cluster.lab.process(Role::Agent, node)?;
    cluster.lab.kill(Role::Agent, node)?;
    eventually("the agent to end", || (!agent.alive()).then_some(()).context("it runs"))?;
    meanwhile()?;
    cluster.lab.revive().await?;
    cluster.await_agent(node)
}

#[tokio::test]
async fn a_node_routes_for_a_neighbour_only_if_it_was_a_router_before() -> Result<()> {
    const BEHIND: &str = "172.29.0.2";
    let mut cluster = Cluster::up("router", 1).await?;
    let _outside = cluster.responder(&Member::Outside, 8080)?;
    // A guest of another program, which has a bridge and masquerades.
    cluster.lab.add_pod(&NODE, "guest").await?;
    let guest = Member::Pod("guest".to_owned());
    let pod = RunningPod::start(&cluster.lab, &NODE, "client")?;
    let shell = |member: &Member, script: &str| cluster.run(member, &["sh", "-ec", script]);
    // The guest's namespace also stands for a second LAN of the node.
    let namespace = cluster.lab.topology().namespace(&guest);
    shell(&NODE, &format!("ip link add lan2 up type veth peer name lan2 netns {namespace}"))?;
    shell(&NODE, "ip address add 172.29.0.1/24 dev lan2")?;
    let nat = "type nat hook postrouting priority srcnat; ip saddr 10.44.0.0/16 masquerade;";
    shell(&NODE, &format!("nft 'table ip theirs {{ chain out {{ {nat} }}; }}'"))?;
    shell(&guest, &format!("ip link set lan2 up; ip address add {BEHIND}/24 dev lan2"))?;
    shell(
        &guest,
        &format!("ip route add default via 172.29.0.1 table 7; ip rule add from {BEHIND} table 7"),
    )?;
    let targets = [BEHIND.to_owned(), pod.address.to_string()];
    for target in &targets {
        shell(&Member::Outside, &format!("ip route add {target} via 192.0.2.1"))?;
    }
    let await_routing = |is_routed: bool| {
        eventually("the node to route or not", || {
            for target in &targets {
                shell(&NODE, &format!("ping -c1 -W1 {target}"))?;
                let answer = shell(&Member::Outside, &format!("ping -c1 -W1 {target}"));
                ensure!(answer.is_ok() == is_routed, "{target}: {answer:?}");
            }
            for client in [&guest, &pod.member] {
                ensure!(cluster.ask(client, OUTSIDE, None)? == "192.0.2.1");
            }
            Ok(())
        })
    };
    await_routing(false)?;
    restart_agent(&cluster, &NODE, || shell(&NODE, "nft delete table inet litek8s-forwarding").map(drop))
        .await?;
    await_routing(false).context("after a restart of the agent")?;
    make_router(&cluster, &NODE).await?;
    await_routing(true)?;
    cluster.passed()
}

#[tokio::test]
async fn a_node_forwards_by_itself_and_names_a_firewall_that_drops() -> Result<()> {
    let cluster = Cluster::up("forward", 1).await?;
    let _outside = cluster.responder(&Member::Outside, 8080)?;
    let pod = RunningPod::start(&cluster.lab, &NODE, "client")?;
    let answered = || eventually("an answer from outside", || cluster.ask(&pod.member, OUTSIDE, None));
    ensure!(answered()? == "192.0.2.1");

    // As `sysctl --system` does on a machine whose files say so. Router advertisements are still taken.
    let reset =
        "sysctl -qw net.ipv6.conf.eth0.accept_ra=1 net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0";
    cluster.run(&NODE, &["sh", "-c", reset])?;
    answered()?;
    eventually("IPv6 to be forwarded", || {
        let read = ["sysctl", "-n", "net.ipv6.conf.all.forwarding", "net.ipv6.conf.eth0.accept_ra"];
        let values = cluster.run(&NODE, &read)?;
        ensure!(values.split_whitespace().eq(["1", "2"]), "{values}");
        Ok(())
    })?;

    // Pings keep the counters moving, whether or not they are answered.
    let _pings = cluster.start(&pod.member, &["ping", "-q", "-i0.2", "-w300", "192.0.2.254"])?;
    let await_reason = |reason: &str| {
        eventually(reason, || {
            let path = "{.status.conditions[?(@.type=='litek8s.dev/FirewallDrops')]['reason','message']}";
            let said = cluster.api().value(&["node", "node-1"], path)?;
            ensure!(said.starts_with(reason), "{said}");
            Ok(said)
        })
    };
    await_reason("NoFirewall")?;

    cluster.run(&NODE, &["iptables", "-P", "FORWARD", "DROP"])?;
    let message = await_reason("ForwardingDropped")?;
    for command in [&["vip", "doctor"][..], &["tree"]] {
        let mut litek8s = Command::new(cluster.program());
        let output = litek8s.args(command).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(printed.contains("firewall: chain FORWARD"), "{command:?}: {printed}");
    }

    // The cure is typed as the Node gives it.
    let cure = message.split('`').nth(1).unwrap_or_default();
    cluster.run(&NODE, &["sh", "-ec", cure])?;
    answered()?;
    await_reason("NoDropsSeen")?;

    // What the mesh drops itself must not count as dropped by the firewall.
    let priority = |table: &str, chain: &str| -> Result<i64> {
        let listed = cluster.run(&NODE, &["nft", "-j", "list", "chain", "inet", table, chain])?;
        serde_json::from_str::<serde_json::Value>(&listed)?["nftables"][1]["chain"]["prio"]
            .as_i64()
            .context(listed)
    };
    ensure!(priority("litek8s-mesh", "forward")? < priority("litek8s-firewall-check", "before")?);
    cluster.passed()
}
