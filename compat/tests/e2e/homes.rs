//! Pods on different nodes reach each other at their pod IPs, whatever NATs and firewalls are between the nodes, and
//! stay connected while paths change.

use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually, tool, within};
use litek8s_lab::{Home, Layout, Member, Nat, Pulse, Role, RunningPod, Samples};
use serde_json::Value;

use super::dev_cluster::dev;

/// Timeout of every wait: ten times the longest target, which is 10 s for hole punching between two NATs.
pub(crate) const GUARD: Duration = Duration::from_secs(100);

/// The file in an agent's state directory that holds its WireGuard private key.
pub(crate) const KEY: &str = "wireguard.key";

/// The condition of a Node that describes its NAT.
pub(crate) const BEHIND_NAT: &str = "litek8s.dev/BehindNAT";

const SERVER: Member = Member::Server;

/// A cluster with a pod on some of its nodes. Each pod answers with its own name, which is that of its node.
pub(crate) struct Mesh {
    pub(crate) cluster: Cluster,
    pods: Vec<(Member, RunningPod)>,
}

impl Mesh {
    pub(crate) async fn up(name: &str, layout: Layout, nodes: &[Member]) -> Result<Self> {
        let mut mesh = Self { cluster: Cluster::with(name, layout).await?, pods: Vec::new() };
        for node in nodes {
            let pod = RunningPod::start(&mesh.cluster.lab, node, &node.to_string())?;
            mesh.pods.push((node.clone(), pod));
        }
        Ok(mesh)
    }

    pub(crate) fn address(&self, node: &Member) -> Result<IpAddr> {
        let pod = self.pods.iter().find(|(on, _)| on == node);
        pod.map(|(_, pod)| pod.address).with_context(|| format!("no pod on {node}"))
    }

    /// Sends one request from the pod of one node to that of another, and checks that the receiver sees the sender's
    /// pod IP.
    fn asks(&self, from: &Member, to: &Member) -> Result<()> {
        let url = format!("http://{}/client", self.address(to)?);
        let seen = within(GUARD, "an answer between pods", || self.cluster.ask(&pod(from), &url, None))?;
        ensure!(seen == self.address(from)?.to_string(), "{to} takes {from} for {seen}");
        Ok(())
    }

    /// The pods of two nodes ask each other by the Services that have their names, and see each other's pod IPs.
    pub(crate) fn ask_by_services(&self, one: &Member, other: &Member) -> Result<()> {
        for (from, to) in [(one, other), (other, one)] {
            let service = ["get", "service", &to.to_string(), "-o", "jsonpath={.spec.clusterIP}"];
            let url = format!("http://{}/client", self.cluster.kubectl.ok(&service)?);
            let seen = within(GUARD, "an answer by a Service", || self.cluster.ask(&pod(from), &url, None))?;
            ensure!(seen == self.address(from)?.to_string(), "{to} takes {from} for {seen}");
        }
        Ok(())
    }

    /// Every pod sends a request to every other.
    pub(crate) fn all_ask(&self) -> Result<()> {
        for (from, _) in &self.pods {
            for (to, _) in self.pods.iter().filter(|(to, _)| to != from) {
                self.asks(from, to).with_context(|| format!("{from} to {to}"))?;
            }
        }
        Ok(())
    }

    /// Continuous traffic between the pods of two nodes, including a TCP connection that is never reopened.
    pub(crate) fn pulse(&self, from: &Member, to: &Member) -> Result<Pulse> {
        let (lab, address) = (&self.cluster.lab, self.address(to)?);
        // Emulated, the kernel would spend most of the processors on 200 packets a second, and it precedes all programs.
        let interval =
            Duration::from_millis(if std::env::var_os("LITEK8S_IN_VM").is_some() { 100 } else { 5 });
        let mut pulse = Pulse::with_interval(lab, &pod(from), &pod(to), address, interval)?;
        pulse.answers_within(GUARD)?;
        pulse.connect(lab, &pod(from), address)?;
        Ok(pulse)
    }

    /// Sends 1400 bytes through the tunnel from one node to another, whether they arrive or not.
    pub(crate) fn send_large_packet(&self, from: &Member, to: &Member) -> Result<()> {
        let node = self.cluster.kubectl.json(&["get", "node", &to.to_string()])?;
        let network = node["spec"]["podCIDR"].as_str().and_then(|cidr| cidr.strip_suffix(".0/24"));
        let address = format!("{}.1", network.context("no pod network of IPv4")?);
        let mut ping = self.cluster.lab.command(from, "ping")?;
        let output = ping.args(["-nc1", "-W0.2", "-s1372", &address]).output()?;
        ensure!(String::from_utf8_lossy(&output.stdout).contains("1 packets transmitted"), "{output:?}");
        Ok(())
    }

    /// The value of the annotation `litek8s.dev/wireguard-{annotation}` of a node.
    pub(crate) fn says(&self, node: &Member, annotation: &str) -> Result<Value> {
        let node = self.cluster.api().get(&["node", &node.to_string()])?;
        let text = node["metadata"]["annotations"][format!("litek8s.dev/wireguard-{annotation}")].as_str();
        Ok(text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default())
    }

    /// Waits until both nodes' routes to each other are `way`. Without a relay a route is `direct` before anything is
    /// known, so that way must also be proven.
    pub(crate) fn goes(&self, one: &Member, other: &Member, way: &str) -> Result<()> {
        within(GUARD, way, || {
            for (from, to) in [(one, other), (other, one)] {
                let (peers, routes) = (self.says(from, "peers")?, self.says(from, "routes")?);
                let proven = way != "direct" || peers[to.to_string()]["endpoint"].is_string();
                ensure!(proven && routes[to.to_string()] == way, "{from}: {routes}; {peers}");
            }
            Ok(())
        })
    }

    /// Waits until a condition of a node has this status, and `words` in its reason or message.
    pub(crate) fn is(&self, node: &Member, kind: &str, status: &str, words: &str) -> Result<()> {
        self.cluster.api().within(GUARD).await_that(&["node", &node.to_string()], kind, |object| {
            let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
            let found = conditions.find(|condition| condition["type"] == kind).context("not there")?;
            let said = format!("{} {}", found["reason"], found["message"]);
            ensure!(found["status"] == status && said.contains(words), "{found}");
            Ok(())
        })
    }

    pub(crate) fn dev(&self, arguments: &[&str]) -> Result<()> {
        let output = dev(self.cluster.lab.topology().name().as_str(), arguments)?;
        ensure!(output.status.success(), "{arguments:?}: {output:?}");
        Ok(())
    }

    /// Powers a machine off: kills its processes and removes the kernel state that does not survive a reboot.
    pub(crate) fn switch_off(&self, node: &Member) -> Result<()> {
        self.cluster.lab.kill(Role::Agent, node)?;
        let netns = self.cluster.lab.topology().namespace(node);
        let off = "ip netns pids $0 | xargs -r kill -9; ip -n $0 link del litek8s-wg 2>/dev/null || true";
        ensure!(Command::new("sh").args(["-c", off, &netns]).status()?.success());
        Ok(())
    }

    /// The value of a metric of a node's agent.
    fn measures(&self, node: &Member, metric: &str) -> Result<f64> {
        let path = format!("/api/v1/nodes/{node}/proxy/metrics");
        Ok(Samples::parse(&self.cluster.api().raw(&path)?).sum(metric, &[]))
    }
}

/// The lab member that stands for a node's pod.
pub(crate) fn pod(node: &Member) -> Member {
    Member::Pod(node.to_string())
}

/// Runs a port mapping service on a home's router, as consumer routers have: UPnP IGD, and with `nat_pmp` also NAT-PMP.
/// It starts without mappings.
pub(super) fn map_ports(cluster: &Cluster, home: &Member, nat_pmp: bool) -> Result<Background> {
    let directory = cluster.lab.state_dir(home);
    std::fs::create_dir_all(&directory)?;
    let (configuration, process) = (directory.join("miniupnpd.conf"), directory.join("miniupnpd.pid"));
    // miniupnpd refuses to work with an external address from the documentation ranges, which the lab uses, so it is
    // given another one.
    let text = "ext_ifname=eth0\next_ip=9.9.9.9\nlistening_ip=eth1\nenable_upnp=yes\n\
                uuid=00000000-0000-0000-0000-000000000001\nupnp_table_name=upnp\nupnp_nat_table_name=upnp\n\
                upnp_forward_chain=forwarded\nupnp_nat_chain=mapped\nupnp_nat_postrouting_chain=left\n\
                allow 1024-65535 10.99.0.0/24 1024-65535\ndeny 0-65535 0.0.0.0/0 0-65535\n";
    std::fs::write(&configuration, format!("enable_natpmp={}\n{text}", if nat_pmp { "yes" } else { "no" }))?;
    let table = "add table inet upnp; delete table inet upnp; table inet upnp {
        chain forwarded { }
        chain mapped { }
        chain left { }
        chain forward { type filter hook forward priority 0; jump forwarded; }
        chain prerouting { type nat hook prerouting priority -100; jump mapped; }
        chain postrouting { type nat hook postrouting priority 100; jump left; }
    }";
    cluster.run(home, &["nft", table])?;
    let program = tool("bin/miniupnpd")?.display().to_string();
    let (configuration, process) = (configuration.display().to_string(), process.display().to_string());
    let running = cluster.start(home, &[&program, "-d", "-f", &configuration, "-P", &process])?;
    eventually("the router's service", || {
        let listening =
            cluster.run(home, &["ss", "-Hlun", "sport", "=", if nat_pmp { ":5351" } else { ":1900" }])?;
        ensure!(!listening.is_empty(), "nobody listens");
        Ok(())
    })?;
    Ok(running)
}

fn home(nat: Nat) -> Home {
    Home { nodes: 1, nat, ..Home::default() }
}

/// Two homes whose NATs defeat hole punching: traffic goes through the server until a port is forwarded.
#[tokio::test]
async fn homes_that_cannot_reach_each_other_are_relayed_until_they_can() -> Result<()> {
    let (one, other) = (Member::Node(1), Member::Node(2));
    let layout = Layout { homes: vec![home(Nat::Random), home(Nat::FullyRandom)], ..Layout::homes() };
    let mesh = Mesh::up("meshrelay", layout, &[one.clone(), other.clone(), SERVER]).await?;
    mesh.all_ask()?;
    mesh.goes(&one, &other, "via server")?;
    mesh.goes(&one, &SERVER, "direct")?;
    for name in ["node-1", "node-2"] {
        mesh.cluster.kubectl.ok(&["expose", "pod", name, "--port=80", "--type=NodePort"])?;
    }
    mesh.ask_by_services(&one, &other)?;
    let pulse = mesh.pulse(&one, &other)?;
    eventually("relayed bytes", || {
        ensure!(mesh.measures(&SERVER, "litek8s_overlay_relayed_bytes_total")? > 0.0);
        for name in
            ["receive_bytes_total", "transmit_bytes_total", "last_handshake_age_seconds", "direct", "relayed"]
        {
            ensure!(mesh.measures(&one, &format!("litek8s_overlay_peer_{name}"))? > 0.0, "{name}");
        }
        Ok(())
    })?;
    mesh.is(&one, BEHIND_NAT, "True", "does not preserve the port; no mapping")?;
    let tree = Command::new(mesh.cluster.program())
        .arg("tree")
        .env("KUBECONFIG", mesh.cluster.lab.kubeconfig())
        .output()?;
    ensure!(String::from_utf8_lossy(&tree.stdout).contains("to node-2 via server"), "{tree:?}");

    // M22: a node that forwards for a Service replaces the client's address by one that the other end allows.
    let port = mesh.cluster.kubectl.ok(&["get", "service/node-2", "-o", "jsonpath={..nodePort}"])?;
    ensure!(mesh.cluster.answer(&Member::Home(1), &format!("http://10.99.0.2:{port}/"))? == "node-2");

    // M17, M20: a relayed machine reboots and has lost its sessions. Nothing else is restarted.
    mesh.switch_off(&other)?;
    mesh.dev(&["start", "node-2"])?;
    pulse.answers_within(GUARD)?;

    mesh.dev(&["forward", "home-1"])?;
    mesh.goes(&one, &other, "direct")?;
    eventually("nothing to be relayed", || {
        ensure!(mesh.measures(&one, "litek8s_overlay_peer_relayed")? == 0.0);
        Ok(())
    })?;
    mesh.ask_by_services(&one, &other)?;
    pulse.lives()?;
    mesh.dev(&["cut", "home-1", "home-2"])?;
    pulse.answers_within(GUARD)?;
    mesh.goes(&one, &other, "via server")?;
    mesh.ask_by_services(&one, &other)?;
    pulse.lives()?;
    mesh.dev(&["heal", "home-1", "home-2"])?;
    mesh.goes(&one, &other, "direct")?;
    pulse.lives()?;

    // Without a relay, only a direct path is left, and that one is cut.
    mesh.dev(&["cut", "home-1", "home-2"])?;
    mesh.cluster.kubectl.ok(&["label", "node", "server", "litek8s.dev/relay=false"])?;
    mesh.goes(&one, &other, "unreachable")?;
    mesh.cluster.kubectl.ok(&["label", "node", "server", "litek8s.dev/relay-"])?;
    mesh.goes(&one, &other, "via server")?;
    pulse.lives()?;

    // The router was power-cycled: it lost its NAT state, and the provider assigned it another address.
    mesh.dev(&["forward", "home-1", "--off"])?;
    let renumber = "old=$(ip -4 -o addr show dev eth0 scope global | awk '{print $4}') &&
        ip addr add ${old%.*}.222/32 dev eth0 && ip addr del $old dev eth0";
    mesh.cluster.run(&Member::Home(1), &["sh", "-c", renumber])?;
    for home in [1, 2].map(Member::Home) {
        mesh.cluster.run(&home, &["conntrack", "-F"])?;
    }
    mesh.dev(&["heal", "home-1", "home-2"])?;
    pulse.answers_within(GUARD)?;
    pulse.lives()?;
    mesh.goes(&one, &other, "via server")?;
    // The router now offers port mappings, which an agent requests at its start.
    let _router = map_ports(&mesh.cluster, &Member::Home(1), true)?;
    mesh.cluster.lab.kill(Role::Agent, &one)?;
    mesh.dev(&["start", "node-1"])?;
    mesh.goes(&one, &other, "direct")?;
    // The status of the condition changes by itself, once the node has found that the mapping lets everybody in.
    eventually("the mapping to be reported", || {
        let conditions = &mesh.cluster.api().get(&["node", "node-1"])?["status"]["conditions"];
        ensure!(conditions.to_string().contains("the router mapped port"), "{conditions}");
        Ok(())
    })?;
    pulse.lives()?;
    mesh.all_ask()?;
    mesh.cluster.passed()
}

/// One router uses another port for each destination (symmetric NAT), the other one does not: one end opens many ports,
/// and the other one probes until it finds one of them.
#[tokio::test]
async fn a_home_whose_router_shows_everybody_another_port_is_reached_directly() -> Result<()> {
    let (one, other) = (Member::Node(1), Member::Node(2));
    let layout = Layout { homes: vec![home(Nat::Random), home(Nat::PortRestricted)], ..Layout::homes() };
    let mesh = Mesh::up("meshbirthday", layout, &[one.clone(), other.clone()]).await?;
    let pulse = mesh.pulse(&one, &other)?;
    mesh.goes(&one, &other, "direct")?;
    pulse.lives()?;
    mesh.is(&other, BEHIND_NAT, "True", "; port kept")?;
    // An agent that restarts continues to use the hole, as it knows through which port it was punched.
    mesh.cluster.lab.kill(Role::Agent, &one)?;
    mesh.dev(&["start", "node-1"])?;
    pulse.lives()?;
    mesh.goes(&one, &other, "direct")?;
    mesh.all_ask()?;
    mesh.cluster.passed()
}

mod long {
    use super::*;

    /// Usual consumer routers: hole punching connects every pair directly, without any forwarded port.
    #[tokio::test]
    async fn homes_behind_all_usual_routers_reach_each_other_directly() -> Result<()> {
        let accepting = |nodes| Home { nodes, accepts_input: true, ..Home::default() };
        let behind_provider = Home { behind: Some(4), ..home(Nat::PortRestricted) };
        let provider = Home { nodes: 0, ..Home::default() };
        let homes = vec![accepting(2), accepting(1), home(Nat::Firewall), provider, behind_provider];
        let nodes = [1, 2, 3, 4, 5].map(Member::Node);
        let mesh = Mesh::up("meshpunch", Layout { homes, ..Layout::homes() }, &nodes).await?;
        mesh.all_ask()?;
        for (place, one) in nodes.iter().enumerate() {
            for other in &nodes[place + 1..] {
                mesh.goes(one, other, "direct").with_context(|| format!("{one} and {other}"))?;
            }
        }
        mesh.all_ask()?;
        // Nodes behind the same router use their local network.
        let seen = mesh.says(&nodes[0], "peers")?;
        ensure!(seen["node-2"]["endpoint"] == "10.99.0.3:51820", "{seen}");
        // Agents never offer a pod IP or an address of the mesh as an endpoint.
        for node in nodes.iter().chain([&SERVER]) {
            let offered = mesh.says(node, "endpoint")?.to_string();
            ensure!(!offered.contains("10.42.") && !offered.contains("fd42:"), "{node}: {offered}");
        }
        mesh.cluster.passed()
    }

    /// Machines with public addresses: packet loss on one path makes that pair use a relay, and a machine that restarts
    /// with a new key is accepted by all others.
    #[tokio::test]
    async fn a_pair_that_loses_packets_is_relayed_and_a_node_comes_back_with_another_key() -> Result<()> {
        let [one, two, three] = [1, 2, 3].map(Member::Node);
        let mesh = Mesh::up("meshloss", Layout::lan(4), &[one.clone(), two.clone(), three.clone()]).await?;
        mesh.cluster.kubectl.ok(&["label", "node", "node-3", "litek8s.dev/relay=true"])?;
        mesh.goes(&one, &two, "direct")?;
        let (pair, bystander) = (mesh.pulse(&one, &two)?, mesh.pulse(&one, &three)?);
        // A path without large packets is probed with the full size only every two minutes.
        let ping = |from, to| {
            let address = mesh.address(to)?.to_string();
            mesh.cluster.start(&pod(from), &["ping", "-nq", "-i0.5", "-w900", "-s1372", &address])
        };
        let large_packets = [ping(&one, &two)?, ping(&two, &one)?];
        for cut in [&["--one-way"][..], &["--only", "payload"], &["--only", "large"]] {
            mesh.dev(&[&["cut", "node-1", "node-2"][..], cut].concat())?;
            mesh.goes(&one, &two, "via node-3").with_context(|| format!("{cut:?}"))?;
            pair.lives()?;
            mesh.dev(&["heal", "node-1", "node-2"])?;
            mesh.goes(&one, &two, "direct").with_context(|| format!("healed after {cut:?}"))?;
        }
        drop(large_packets);
        pair.lives()?;
        bystander.lives()?;

        // A pair keeps its working relay when another one appears.
        mesh.dev(&["cut", "node-1", "node-2"])?;
        mesh.goes(&one, &two, "via node-3")?;
        mesh.cluster.kubectl.ok(&["label", "node", "node-4", "litek8s.dev/relay=true"])?;
        pair.lives()?;
        mesh.goes(&one, &two, "via node-3")?;

        // Two ends that reach only different relays are connected through both.
        let apart = [["node-1", "node-4"], ["node-2", "node-3"], ["node-1", "node-2"]];
        for [near, far] in apart {
            mesh.dev(&["cut", near, far])?;
        }
        within(GUARD, "a way over two relays", || {
            let ways =
                [mesh.says(&one, "routes")?["node-2"].clone(), mesh.says(&two, "routes")?["node-1"].clone()];
            ensure!(ways == ["via node-3", "via node-4"], "{ways:?}");
            Ok(())
        })?;
        pair.answers_within(GUARD)?;
        for [near, far] in apart {
            mesh.dev(&["heal", near, far])?;
        }
        pair.lives()?;
        mesh.goes(&one, &two, "direct")?;

        let addresses = mesh
            .cluster
            .run(&pod(&two), &["ip", "-6", "-o", "addr", "show", "dev", "eth0", "scope", "global"])?;
        let address = addresses.split_whitespace().nth(3).and_then(|network| network.split('/').next());
        let address = address.with_context(|| format!("no IPv6 address of a pod: {addresses}"))?;
        eventually("an answer by IPv6", || {
            mesh.cluster.run(&pod(&one), &["ping", "-6", "-c1", "-W2", address])
        })?;

        // A machine is powered off and also loses its key. No other agent is restarted.
        let key = |node: &Member| -> Result<String> {
            let node = mesh.cluster.api().get(&["node", &node.to_string()])?;
            let key = node["metadata"]["annotations"]["litek8s.dev/wireguard-public-key"].as_str();
            Ok(key.unwrap_or_default().to_owned())
        };
        let old = key(&two)?;
        mesh.switch_off(&two)?;
        std::fs::remove_file(mesh.cluster.lab.state_dir(&two).join(KEY))?;
        mesh.dev(&["start", "node-2"])?;
        eventually("another key", || {
            ensure!(key(&two)? != old, "{old}");
            Ok(())
        })?;
        mesh.all_ask()?;
        bystander.lives()?;
        mesh.cluster.passed()
    }
}
