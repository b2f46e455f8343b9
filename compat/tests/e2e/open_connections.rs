//! Clients' open TCP connections to a VIP of each family, through planned moves, false alarms and a real death.
//!
//! The nodes have no address on the VIPs' network, and filter by reverse path as systemd's defaults do.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, Counters, eventually, nothing_in_force, vips_on, within};
use litek8s_lab::{Cable, Member, Netns, Role, RunningPod, Segment};
use serde_json::json;

use super::manifests::{dual_config, dual_service, list, long_network, network};
use super::node_death::answered_neighbours;

const VIPS: [&str; 2] = ["2001:db8:113::10", "203.0.113.10"];
const NODES: [Member; 3] = [Member::Node(1), Member::Node(2), Member::Node(3)];
const PLANNED_MOVES: usize = 20;
/// Longer than the wait for a silent node, and TCP's backoff after it.
const TIMEOUT: Duration = Duration::from_secs(120);
/// More than one full segment.
const MESSAGE: [u8; 1500] = [7; 1500];

/// Both ends of a connection.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

/// A Service whose only pod is on the first node, and its client.
struct Application {
    outside: Netns,
    listener: TcpListener,
    connections: Vec<Connection>,
    _pod: RunningPod,
    cluster: Cluster,
}

impl Application {
    async fn start(name: &str) -> Result<Self> {
        let cluster = Cluster::up(name, 3).await?;
        for node in &NODES {
            cluster.run(node, &["sh", "-c", "echo 2 >/proc/sys/net/ipv4/conf/eth1/rp_filter"])?;
        }
        let pod = RunningPod::start(&cluster.lab, &NODES[0], "web")?;
        let listener = cluster.lab.namespace(&pod.member)?.run(|| TcpListener::bind(("::", 7)))??;
        listener.set_nonblocking(true)?;
        let mut service = dual_service("web", &VIPS);
        (service["spec"]["selector"], service["spec"]["ports"]) =
            (json!({"app": "web"}), json!([{"port": 7}]));
        cluster.kubectl.apply(&list(&[dual_config(), network(), long_network(), service]))?;
        let outside = cluster.lab.namespace(&Member::Outside)?;
        Ok(Self { outside, listener, connections: Vec::new(), _pod: pod, cluster })
    }

    /// Opens a connection to each VIP.
    fn connect(&mut self) -> Result<()> {
        for vip in VIPS {
            let address = SocketAddr::new(vip.parse()?, 7);
            let connect = || TcpStream::connect_timeout(&address, Duration::from_secs(5));
            let client = eventually("a connection", || Ok(self.outside.run(connect)??))?;
            let server = eventually("its other end", || Ok(self.listener.accept()?.0))?;
            [&client, &server].iter().try_for_each(|end| end.set_read_timeout(Some(TIMEOUT)))?;
            self.connections.push(Connection { client, server });
        }
        Ok(())
    }

    fn ends(&self) -> impl Iterator<Item = &TcpStream> {
        self.connections.iter().flat_map(|connection| [&connection.client, &connection.server])
    }

    fn send(&self) -> Result<()> {
        self.ends()
            .try_for_each(|mut end| end.write_all(&MESSAGE).with_context(|| format!("write to {end:?}")))
    }

    fn receive(&self) -> Result<()> {
        self.ends().try_for_each(|mut end| {
            end.read_exact(&mut [0; MESSAGE.len()]).with_context(|| format!("read from {end:?}"))
        })
    }

    /// Drains all nodes but one, and uses every connection until the VIPs are there and once more.
    fn move_to(&self, node: &Member) -> Result<()> {
        let (kubectl, name) = (&self.cluster.kubectl, node.to_string());
        kubectl.ok(&["annotate", "node", &name, "netwrangler.dev/drain-"])?;
        let others = format!("--selector=kubernetes.io/hostname!={name}");
        kubectl.ok(&["annotate", "nodes", &others, "--overwrite", "netwrangler.dev/drain=true"])?;
        eventually("the VIPs to move", || {
            let has_moved = vips_on(&self.cluster, node)? == VIPS;
            let exchanged = self.send().and_then(|()| self.receive());
            ensure!(has_moved || exchanged.is_err(), "they are not on {node}");
            Ok(exchanged)
        })?
    }

    fn await_vips(&self, node: &Member, vips: &[&str]) -> Result<()> {
        within(TIMEOUT, &format!("{node} to have {vips:?}"), || {
            ensure!(vips_on(&self.cluster, node)? == vips);
            Ok(())
        })
    }

    async fn set_silent(&self, nodes: &[Member], is_silent: bool) -> Result<()> {
        for (node, segment) in nodes.iter().flat_map(|node| [(node, Segment::Public), (node, Segment::Lan)]) {
            let cable = Cable { member: node.clone(), segment };
            match is_silent {
                true => self.cluster.lab.cut(&cable).await?,
                false => self.cluster.lab.heal(&cable).await?,
            }
        }
        Ok(())
    }

    /// Silences the holder until `next` has its VIPs.
    async fn fail_over(&self, holder: &Member, next: &Member) -> Result<()> {
        self.cluster.kubectl.ok(&["annotate", "node", &next.to_string(), "netwrangler.dev/drain-"])?;
        VIPS.iter().try_for_each(|vip| answered_neighbours(&self.cluster, vip))?;
        self.set_silent(std::slice::from_ref(holder), true).await?;
        self.await_vips(next, &VIPS)
    }

    fn await_no_handover(&self) -> Result<()> {
        let show =
            "nft list tables; ip address; for f in -4 -6; do ip $f rule; ip $f route show table all; done";
        within(TIMEOUT, "the handovers to end", || {
            for node in &NODES {
                let state = self.cluster.run(node, &["sh", "-c", show])?;
                ensure!(
                    !["handover", "proto 115", "192.0.0.8"].iter().any(|word| state.contains(word)),
                    "{node}: {state}"
                );
            }
            Ok(())
        })
    }
}

#[tokio::test]
async fn connections_outlive_planned_moves_restarts_and_a_false_alarm() -> Result<()> {
    let mut app = Application::start("vipconns").await?;
    let astray = [("astray", "iifname != eth1 tcp sport 7")];
    let counters = Counters::new(&app.cluster, &Member::Outside, "prerouting", &astray)?;
    // Each node gets connections, and the VIPs go on to a third node and come back.
    for (number, node) in NODES.iter().cycle().enumerate().take(1 + PLANNED_MOVES) {
        app.move_to(node).with_context(|| format!("move {number}"))?;
        if number < NODES.len() {
            app.connect()?;
        }
    }
    // Other programs list the whole ruleset, and must be able to read ours.
    let rules =
        app.cluster.run(&NODES[2], &["sh", "-c", "nft -j list ruleset >/dev/null && nft list ruleset"])?;
    ensure!(rules.contains("table netdev netwrangler-handover"), "{rules}");

    NODES[1..].iter().try_for_each(|node| app.cluster.lab.kill(Role::Agent, node))?;
    app.send().and_then(|()| app.receive()).context("without agents")?;
    app.cluster.lab.revive().await?;
    app.move_to(&NODES[2]).context("after the agents' restart")?;

    app.fail_over(&NODES[2], &NODES[1]).await?;
    app.send()?;
    app.set_silent(&NODES[2..], false).await?;
    app.receive().context("after a false alarm")?;
    ensure!(counters.read(&app.cluster, "astray")? == 0, "replies left by another interface");

    app.cluster.kubectl.ok(&["delete", "service", "web"])?;
    app.await_no_handover()?;
    NODES.iter().try_for_each(|node| nothing_in_force(&app.cluster, node))?;
    app.cluster.passed()
}

#[tokio::test]
async fn connections_outlive_a_silent_switch_and_those_of_a_dead_node_are_reset() -> Result<()> {
    let mut app = Application::start("vipreset").await?;
    app.move_to(&NODES[1])?;
    app.connect()?;
    VIPS.iter().try_for_each(|vip| answered_neighbours(&app.cluster, vip))?;
    app.set_silent(&NODES, true).await?;
    app.await_vips(&NODES[1], &[])?;
    app.send()?;
    app.set_silent(&NODES, false).await?;
    app.receive().context("after the switch's silence")?;

    app.fail_over(&NODES[1], &NODES[2]).await?;
    app.send()?;
    for Connection { client, .. } in &mut app.connections {
        let error = client.read(&mut [0]).err().map(|error| error.kind());
        ensure!(error == Some(ErrorKind::ConnectionReset), "{client:?}: {error:?}");
    }
    app.cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_handover_lasts_as_long_as_its_connections() -> Result<()> {
        let mut app = Application::start("vipidle").await?;
        app.move_to(&NODES[1])?;
        app.connect()?;
        app.move_to(&NODES[2])?;
        // Longer than every timeout but the drain's.
        tokio::time::sleep(Duration::from_secs(50)).await;
        app.send().and_then(|()| app.receive())?;
        app.connections.clear();
        app.await_no_handover()?;
        nothing_in_force(&app.cluster, &NODES[1])?;
        app.cluster.passed()
    }
}
