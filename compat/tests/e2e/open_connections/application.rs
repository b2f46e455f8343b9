//! A Service with a VIP of each family, and both ends of its open connections.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually, vips_on, within};
use litek8s_lab::{Cable, Member, Netns, Role, RunningPod, Segment};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::manifests::{dual_config, dual_service, list, long_network, network};
use crate::node_death::answered_neighbours;

pub(crate) const VIPS: [&str; 2] = ["2001:db8:113::10", "203.0.113.10"];
pub(crate) const NODES: [Member; 3] = [Member::Node(1), Member::Node(2), Member::Node(3)];
/// Longer than the wait for a silent node, and TCP's backoff after it.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Longer than the wait for a silent node, but shorter than the 40 s for which idle connections are kept.
const RESET_TIMEOUT: Duration = Duration::from_secs(20);
/// Drops the clients' segments that carry data, and so their retransmissions.
const NO_DATA: &str = "table inet no-data {
    chain output { type filter hook output priority 0; tcp dport 7 meta length > 100 drop; }
}";
/// More than one full segment.
const MESSAGE: [u8; 1500] = [7; 1500];

/// Both ends of a connection.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

/// A Service whose only pod is on the first node, and its client.
pub(crate) struct Application {
    outside: Netns,
    listener: TcpListener,
    connections: Vec<Connection>,
    _pod: RunningPod,
    pub(crate) cluster: Cluster,
}

impl Application {
    pub(crate) async fn start(name: &str) -> Result<Self> {
        Self::on(Cluster::up(name, 3).await?)
    }

    pub(crate) fn on(cluster: Cluster) -> Result<Self> {
        for node in &NODES {
            cluster.run(node, &["sh", "-c", "echo 2 >/proc/sys/net/ipv4/conf/eth1/rp_filter"])?;
        }
        let pod = RunningPod::start(&cluster.lab, &NODES[0], "web")?;
        let listener = listen(&cluster, &pod.member)?;
        let mut service = dual_service("web", &VIPS);
        (service["spec"]["selector"], service["spec"]["ports"]) =
            (json!({"app": "web"}), json!([{"port": 7}]));
        cluster.kubectl.apply(&list(&[dual_config(), network(), long_network(), service]))?;
        let outside = cluster.lab.namespace(&Member::Outside)?;
        Ok(Self { outside, listener, connections: Vec::new(), _pod: pod, cluster })
    }

    /// Opens a connection to each VIP, through its current holder.
    pub(crate) fn connect(&mut self) -> Result<()> {
        for vip in VIPS {
            // Until a move is announced, the client would send its SYN to the former holder, which serves it.
            self.cluster.run(&Member::Outside, &["ip", "neigh", "flush", "to", vip])?;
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

    pub(crate) fn send(&self) -> Result<()> {
        self.ends()
            .try_for_each(|mut end| end.write_all(&MESSAGE).with_context(|| format!("write to {end:?}")))
    }

    pub(crate) fn receive(&self) -> Result<()> {
        self.ends().try_for_each(|mut end| {
            end.read_exact(&mut [0; MESSAGE.len()]).with_context(|| format!("read from {end:?}"))
        })
    }

    pub(crate) fn exchange(&self) -> Result<()> {
        self.send().and_then(|()| self.receive())
    }

    /// Each client sends, and gets a reset.
    pub(crate) fn await_resets(&mut self) -> Result<()> {
        for Connection { mut client, server: _open } in self.connections.drain(..) {
            let answer = client.write_all(&MESSAGE).and_then(|()| client.read(&mut [0]));
            let error = answer.err().map(|error| error.kind());
            ensure!(error == Some(ErrorKind::ConnectionReset), "{client:?}: {error:?}");
        }
        Ok(())
    }

    /// Each client sends, and waits for an answer. On a busy machine, one may have been reset while it was idle.
    pub(crate) fn send_requests(&self) -> Result<()> {
        let clients = self.connections.iter().map(|connection| &connection.client);
        // Unlike a write, `peer_addr` leaves the socket's error for the next read.
        let mut open = clients.filter(|client| client.peer_addr().is_ok());
        open.try_for_each(|mut client| client.write_all(&MESSAGE).context("send a request"))
    }

    /// Each waiting client gets a reset, although none of its retransmissions arrives any more.
    pub(crate) fn await_resets_without_retransmissions(&mut self) -> Result<()> {
        self.cluster.run(&Member::Outside, &["nft", NO_DATA])?;
        for Connection { mut client, server: _open } in self.connections.drain(..) {
            client.set_read_timeout(Some(RESET_TIMEOUT))?;
            let error = client.read(&mut [0]).err().map(|error| error.kind());
            ensure!(error == Some(ErrorKind::ConnectionReset), "{client:?}: {error:?}");
        }
        self.cluster.run(&Member::Outside, &["nft", "delete table inet no-data"]).map(drop)
    }

    /// Each client's request reaches the server, or the client gets a reset. Returns the number of resets.
    pub(crate) fn await_requests_or_resets(&mut self) -> Result<usize> {
        let mut resets = 0;
        for Connection { client, server } in self.connections.drain(..) {
            server.set_nonblocking(true)?;
            resets += within(TIMEOUT, "the request or a reset", || match client.take_error()? {
                Some(error) if error.kind() == ErrorKind::ConnectionReset => Ok(1),
                Some(error) => Err(error.into()),
                None => server.peek(&mut [0]).map(|_| 0).context("the client hangs"),
            })?;
        }
        Ok(resets)
    }

    /// For this long, `holder` has the VIPs and no other node does.
    pub(crate) fn stays_only_holder(&self, holder: &Member, time: Duration) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < time {
            for node in &NODES {
                let vips = vips_on(&self.cluster, node)?;
                ensure!(if node == holder { vips == VIPS } else { vips.is_empty() }, "{node} has {vips:?}");
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Stops the holder's agent, and drains its node. The VIPs stay until the agent is back, and then move to `next`.
    pub(crate) async fn drain_stopped_agent(&self, holder: &Member, next: &Member) -> Result<()> {
        self.cluster.lab.signal(Role::Agent, holder, Signal::SIGTERM)?;
        let reasons = r#"-ojsonpath={.items[*].status.conditions[?(@.type=="Ready")].reason}"#;
        within(TIMEOUT, "the agent to count as silent", || {
            let reasons = self.cluster.kubectl.ok(&["get", "vipaddresses", reasons])?;
            ensure!(reasons == "NodeSilent NodeSilent", "{reasons}");
            Ok(())
        })?;
        self.drain_all_but(next)?;
        // Longer than the controller waits for a release.
        self.stays_only_holder(holder, Duration::from_secs(8))?;
        self.cluster.lab.revive().await?;
        self.move_to(next)
    }

    pub(crate) fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Accepts the next connections in another member than the pod.
    pub(crate) fn listen_in(&mut self, member: &Member) -> Result<()> {
        self.listener = listen(&self.cluster, member)?;
        Ok(())
    }

    pub(crate) fn drain_all_but(&self, node: &Member) -> Result<()> {
        let (kubectl, name) = (&self.cluster.kubectl, node.to_string());
        kubectl.ok(&["annotate", "node", &name, "netwrangler.dev/drain-"])?;
        let others = format!("--selector=kubernetes.io/hostname!={name}");
        kubectl.ok(&["annotate", "nodes", &others, "--overwrite", "netwrangler.dev/drain=true"]).map(drop)
    }

    /// Drains all nodes but one, and uses every connection until the VIPs are there and once more.
    pub(crate) fn move_to(&self, node: &Member) -> Result<()> {
        self.drain_all_but(node)?;
        eventually("the VIPs to move", || {
            let has_moved = vips_on(&self.cluster, node)? == VIPS;
            let exchanged = self.exchange();
            ensure!(has_moved || exchanged.is_err(), "they are not on {node}");
            Ok(exchanged)
        })?
    }

    pub(crate) fn await_vips(&self, node: &Member, vips: &[&str]) -> Result<()> {
        within(TIMEOUT, &format!("{node} to have {vips:?}"), || {
            ensure!(vips_on(&self.cluster, node)? == vips);
            Ok(())
        })
    }

    pub(crate) async fn set_silent(&self, nodes: &[Member], is_silent: bool) -> Result<()> {
        for (node, segment) in nodes.iter().flat_map(|node| [(node, Segment::Public), (node, Segment::Lan)]) {
            let cable = Cable { member: node.clone(), segment };
            match is_silent {
                true => self.cluster.lab.cut(&cable).await?,
                false => self.cluster.lab.heal(&cable).await?,
            }
        }
        Ok(())
    }

    /// Sets `failoverTimeoutSeconds` of both networks.
    pub(crate) fn set_failover_timeout(&self, timeout: Duration) -> Result<()> {
        let patch = json!({"spec": {"failoverTimeoutSeconds": timeout.as_secs()}}).to_string();
        let command = ["patch", "vipnetwork", "public", "public-ipv6", "--type=merge", "-p", &patch];
        self.cluster.kubectl.ok(&command).map(drop)
    }

    /// Lets every node take the VIPs.
    pub(crate) fn undrain(&self) -> Result<()> {
        self.cluster.kubectl.ok(&["annotate", "nodes", "--all", "netwrangler.dev/drain-"]).map(drop)
    }

    /// A node is only reported after it has answered its monitors.
    pub(crate) fn await_monitors(&self) -> Result<()> {
        VIPS.iter().try_for_each(|vip| answered_neighbours(&self.cluster, vip))
    }

    /// Silences these nodes for a time, at whose end all connections send.
    pub(crate) async fn outlive_silence(&self, nodes: &[Member], time: Duration) -> Result<()> {
        self.await_monitors()?;
        self.set_silent(nodes, true).await?;
        tokio::time::sleep(time).await;
        self.send()?;
        self.set_silent(nodes, false).await?;
        self.receive().with_context(|| format!("after a silence of {time:?}"))
    }

    /// Silences the holder until `next` has its VIPs.
    pub(crate) async fn fail_over(&self, holder: &Member, next: &Member) -> Result<()> {
        self.cluster.kubectl.ok(&["annotate", "node", &next.to_string(), "netwrangler.dev/drain-"])?;
        self.await_monitors()?;
        self.set_silent(std::slice::from_ref(holder), true).await?;
        self.await_vips(next, &VIPS)
    }

    pub(crate) fn await_no_handover(&self) -> Result<()> {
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

fn listen(cluster: &Cluster, member: &Member) -> Result<TcpListener> {
    let listener = cluster.lab.namespace(member)?.run(|| TcpListener::bind(("::", 7)))??;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
