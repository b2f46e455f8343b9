//! Services with MetalLB's annotations share an address of each family, and none of them can interrupt the others.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, KernelWatch, eventually, nothing_in_force};
use litek8s_lab::{Member, Netns, Role, RunningPod};
use serde_json::{Value, json};

use super::manifests::{dual_config, list, long_network, network};

const VIPS: [&str; 2] = ["203.0.113.53", "2001:db8:113::53"];
const NODE_1: Member = Member::Node(1);
/// The time limit of an attempt that is repeated, and of one that is not.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(20);

fn sharer(name: &str, app: &str, protocol: &str, port: u16) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "annotations": {
            "metallb.io/loadBalancerIPs": VIPS.join(","), "metallb.universe.tf/allow-shared-ip": "dns",
        }},
        "spec": {
            "type": "LoadBalancer", "ipFamilyPolicy": "RequireDualStack", "selector": {"app": app},
            "ports": [{"protocol": protocol, "port": port}],
        },
    })
}

/// Waits until `kubectl get` prints these words.
fn await_words(cluster: &Cluster, arguments: &str, words: &str) -> Result<()> {
    eventually(&format!("{arguments} to show {words}"), || {
        let shown =
            cluster.kubectl.ok(&["get"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>())?;
        ensure!(shown.contains(words), "{shown}");
        Ok(())
    })
}

/// Both ends of a TCP connection.
struct Connection([TcpStream; 2]);

impl Connection {
    fn open(from: &Netns, address: &str, port: u16, to: &Netns) -> Result<Self> {
        let address = SocketAddr::new(address.parse()?, port);
        eventually(&format!("a connection to {address}"), || {
            let listener = to.run(|| TcpListener::bind(("::", port)))??;
            listener.set_nonblocking(true)?;
            let client = from.run(|| TcpStream::connect_timeout(&address, ATTEMPT_TIMEOUT))??;
            Ok(Self([client, eventually("its other end", || Ok(listener.accept()?.0))?]))
        })
    }

    /// The server sends first: only an entry of conntrack that has survived brings that to the client.
    fn verify(&self) -> Result<()> {
        let [client, server] = &self.0;
        for (mut from, mut to) in [(server, client), (client, server)] {
            to.set_read_timeout(Some(TIMEOUT))?;
            from.write_all(b"x")?;
            to.read_exact(&mut [0])?;
        }
        Ok(())
    }
}

/// Waits until the Services `udp` and `web` answer at both VIPs, and returns the connections to `web`.
fn await_served(outside: &Netns, pod: &Netns) -> Result<Vec<Connection>> {
    for vip in VIPS {
        eventually("a reply by UDP", || {
            let client = outside.run(|| UdpSocket::bind(("::", 0)))??;
            let server = pod.run(|| UdpSocket::bind(("::", 53)))??;
            [&client, &server]
                .iter()
                .try_for_each(|socket| socket.set_read_timeout(Some(ATTEMPT_TIMEOUT)))?;
            client.connect((vip, 53))?;
            client.send(b"x")?;
            server.send_to(b"x", server.recv_from(&mut [0])?.1)?;
            Ok(client.recv(&mut [0])?)
        })?;
    }
    VIPS.iter().map(|vip| Connection::open(outside, vip, 443, pod)).collect()
}

#[tokio::test]
async fn sharers_come_and_go_under_open_connections_and_fail_over_together() -> Result<()> {
    let cluster = Cluster::up("sharing", 2).await?;
    let (lab, kubectl) = (&cluster.lab, &cluster.kubectl);
    let pods = [RunningPod::start(lab, &NODE_1, "near")?, RunningPod::start(lab, &Member::Node(2), "far")?];
    let (near, far) = (lab.namespace(&pods[0].member)?, lab.namespace(&pods[1].member)?);
    let outside = lab.namespace(&Member::Outside)?;
    another_namespace_needs_consent(&cluster)?;
    kubectl.apply(&list(&[sharer("udp", "far", "UDP", 53), sharer("web", "far", "TCP", 443)]))?;
    let to_web = await_served(&outside, &far)?;
    let to_tcp = Connection::open(&outside, VIPS[0], 53, &near)?;
    let egress = eventually("egress with the VIP", || {
        let connection = Connection::open(&near, "198.51.100.1", 9000, &outside)?;
        ensure!(connection.0[1].peer_addr()?.ip().to_canonical() == VIPS[0].parse::<IpAddr>()?);
        Ok(connection)
    })?;
    let watch = KernelWatch::start(&cluster, &NODE_1)?;

    kubectl.apply(&sharer("late", "near", "TCP", 443).to_string())?;
    await_words(&cluster, "service/late -ojson", "PortInUse, Service default/web already uses the address")?;
    await_words(&cluster, "events", "both Services use port TCP/443")?;
    for (command, words) in [
        (["doctor", "--no-probes"], ["2 shared", "PortInUse"]),
        (["vip", "explain"], ["shared with before/first", "PortInUse"]),
    ] {
        let output =
            Command::new(cluster.program()).args(command).env("KUBECONFIG", lab.kubeconfig()).output()?;
        let text = String::from_utf8(output.stdout)?;
        ensure!(words.iter().all(|word| text.contains(word)), "{text}");
    }
    kubectl.ok(&["delete", "service/late", "namespace/before"])?;
    await_words(&cluster, "vipaddresses/tcp-1 -ojsonpath={.status.endpoints}", "near")?;
    to_web.iter().chain([&to_tcp, &egress]).try_for_each(Connection::verify)?;

    kubectl.ok(&["set", "selector", "service/tcp", "app=none"])?;
    await_words(&cluster, "service/tcp -ojson", "NoReadyEndpoint")?;
    // So the garbage collector deletes the VipAddresses at once.
    kubectl.ok(&["delete", "service/tcp", "--cascade=foreground"])?;
    await_words(&cluster, "vipaddresses udp-1 udp-2 -ojsonpath={..successors[*].node}", "node-2 node-2")?;
    to_web.iter().try_for_each(Connection::verify)?;
    let touched = watch.touched(&VIPS)?;
    ensure!(!touched.iter().any(|line| line.starts_with("Deleted")), "{touched:#?}");

    a_successor_takes_over(&cluster, &outside, &far).await?;
    kubectl.ok(&["delete", "service", "udp", "web"])?;
    nothing_in_force(&cluster, &NODE_1)?;
    ensure!(!kubectl.ok(&["get", "events"])?.contains("VipReleaseUnanswered"));
    cluster.passed()
}

/// The addresses go to a Service of the namespace `before`, and `tcp` joins it.
fn another_namespace_needs_consent(cluster: &Cluster) -> Result<()> {
    let (mut first, mut tcp) = (sharer("first", "none", "TCP", 22), sharer("tcp", "near", "TCP", 53));
    first["metadata"]["namespace"] = json!("before");
    tcp["metadata"]["labels"] = json!({"netwrangler.dev/egress": "enabled"});
    for service in [&mut first, &mut tcp] {
        service["metadata"]["annotations"]["netwrangler.dev/other-ports"] = json!("closed");
    }
    cluster.kubectl.ok(&["create", "namespace", "before"])?;
    cluster.kubectl.apply(&list(&[dual_config(), network(), long_network(), first, tcp]))?;
    await_words(cluster, "service/tcp -ojson", "SharingNotAllowed")?;
    let consent = r#"{"spec": {"shareAcrossNamespaces": true}}"#;
    cluster.kubectl.ok(&["patch", "vipnetworks", "public", "public-ipv6", "--type=merge", "-p", consent])?;
    await_words(cluster, "service/tcp -ojson", "2/2 active on their nodes; shared with before/first")
}

/// The holder dies while there is no server. Once both are back, a drain returns the VIPs.
async fn a_successor_takes_over(cluster: &Cluster, outside: &Netns, pod: &Netns) -> Result<()> {
    cluster.lab.kill(Role::Apiserver, &Member::Server)?;
    cluster.lab.power_off(&NODE_1).await?;
    let connections = await_served(outside, pod)?;
    cluster.lab.revive_server().await?;
    await_words(cluster, "vipaddresses -ojsonpath={..spec.node}", "node-2 node-2")?;
    connections.iter().try_for_each(Connection::verify)?;
    cluster.lab.start(&NODE_1).await?;
    cluster.await_agent(&NODE_1)?;
    let mut drain = std::process::Command::new(cluster.program());
    let drained =
        drain.args(["vip", "drain", "node/node-2"]).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
    ensure!(drained.status.success(), "{drained:?}");
    await_words(cluster, "vipaddresses -ojsonpath={..spec.node}", "node-1 node-1")?;
    await_served(outside, pod).map(drop)
}
