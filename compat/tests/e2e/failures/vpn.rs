//! The pods that a gateway selects use its WireGuard tunnel or nothing. They send from their first moment, in both
//! families and by DNS, and the router counts each packet that reaches it outside the tunnel.

#[path = "vpn/provider.rs"]
mod provider;

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, Counters, within};
use litek8s_lab::{Layout, Member, Netns, Role};
use serde_json::json;

use super::{NODE_1, NODE_2, START_TIMEOUT, WEB_SERVER, get, service, start, web, web_template};
use crate::gateways::gateway;
use crate::manifests::{config, list, network};

const FAR: &str = "198.51.100.1/client";
const FAR_V6: &str = "[2001:db8:51::1]:80/client";
/// The addresses that the provider has given to the two gateways.
const RED: &str = "10.64.0.2";
const BLUE: &str = "10.64.0.3";
const CHATTER: &str = "
    for to in 198.51.100.1 2001:db8:51::1; do while :; do ping -q -i 0.05 $to; sleep 0.2; done & done
    while :; do timeout 1 nslookup -type=a $RANDOM.example; sleep 0.5; done >/dev/null &";
/// The cluster's resolver asks the far host, so what it forwards counts too.
const FORWARDER: &str =
    "{apiVersion: v1, kind: ConfigMap, metadata: {name: litek8s-dns, namespace: kube-system},
    data: {forwarders: . 198.51.100.1}}";
const LEAKS: [(&str, &str); 2] = [
    ("four", "iifname eth* ip daddr { 198.51.100.1, 10.64.0.0/24 }"),
    ("six", "iifname eth* ip6 daddr 2001:db8:51::1"),
];
const ECHO: &str = "
import socketserver
class Echo(socketserver.StreamRequestHandler):
    def handle(self): self.wfile.write(self.rfile.read())
socketserver.ThreadingTCPServer(('', 9), Echo).serve_forever()";
/// How long the clients send during a fault.
const FAULT: Duration = Duration::from_millis(1500);

#[tokio::test]
async fn selected_pods_use_their_vpn_or_nothing() -> Result<()> {
    let cluster = start("vpn", Layout::lan(3)).await?;
    let _far_host = cluster.responder(&Member::Outside, 80)?;
    cluster.kubectl.apply(&format!("---\n{FORWARDER}"))?;
    let wire = Counters::new(&cluster, &Member::Outside, "prerouting", &LEAKS)?;
    let leaks = || anyhow::Ok([wire.read(&cluster, "four")?, wire.read(&cluster, "six")?]);
    let check = |what: &'static str, result: Result<()>| {
        result.context(what)?;
        let count = leaks()?;
        ensure!(count == [0, 0], "{what}: {count:?} packets of IPv4 and IPv6 have leaked");
        Ok(())
    };

    let _provider = provider::start(&cluster, &[("red", NODE_2), ("blue", Member::Node(3))])?;
    check("two gateways", two_gateways(&cluster))?;
    check("the cluster", the_cluster_stays_reachable(&cluster))?;
    check("unsolicited packets", nothing_begins_behind_the_gateway(&cluster))?;
    check("IPv6", a_second_gateway_opens_ipv6(&cluster))?;
    check("source checks", source_checks_are_passed(&cluster))?;
    check("an overlap", a_network_of_the_node_in_the_destination_opens_nothing(&cluster))?;
    check("mistakes", mistakes_are_named(&cluster))?;
    check("without the agent", without_agent_and_server(&cluster).await)?;
    check("without the tunnel", without_tunnel_and_pod(&cluster))?;

    let other = network_of(&cluster, &NODE_1, "web-node-1")?;
    await_source(&other, FAR, "192.0.2.1")?;
    get(&other, FAR_V6)?;
    ensure!(!leaks()?.contains(&0), "the router does not count");
    older_connections_end(&cluster, &other).context("a pod that is selected later")?;

    cluster.kubectl.ok(&["delete", "vipgateways", "--all"])?;
    await_source(&network_of(&cluster, &NODE_1, "blue-1")?, FAR, "192.0.2.1")?;
    within(START_TIMEOUT, "everything to be removed", || {
        let all = cluster.run(
            &NODE_1,
            &["sh", "-c", "ip rule; ip -6 rule; ip route show table all; ip link; nft list tables"],
        )?;
        ensure!(!all.contains("proto 114") && !all.contains("litek8s-g"), "{all}");
        Ok(())
    })?;
    cluster.passed()
}

fn two_gateways(cluster: &Cluster) -> Result<()> {
    let clients =
        [("red-1", "red", NODE_1, RED), ("red-2", "red", NODE_2, RED), ("blue-1", "blue", NODE_1, BLUE)];
    for (name, gateway, node, _) in &clients {
        let mut pod = web_template(name);
        (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
        pod["metadata"]["name"] = json!(name);
        pod["metadata"]["labels"]["egress"] = json!(gateway);
        pod["spec"]["nodeName"] = json!(node.to_string());
        pod["spec"]["containers"][0]["args"][2] = json!(format!("{CHATTER}{WEB_SERVER}"));
        cluster.kubectl.apply(&pod.to_string())?;
    }
    web(cluster, "web", &[NODE_1])?;
    for (name, _, node, source) in &clients {
        let (pod, network) = (cluster.pod(name), network_of(cluster, node, name)?);
        await_source(&network, FAR, source)?;
        pod.wait("a name outside", || pod.shell("nslookup -type=a www.example | grep -w 192.0.2.9"))?;
        pod.wait("large packets", || pod.shell("ping -c 1 -W 1 -s 3000 198.51.100.1"))?;
        ensure!(get(&network, FAR_V6).is_err());
    }
    expect_output(cluster, "policy explain blue-1 198.51.100.1 80", "VipGateway blue, through pod")?;
    let _echo = cluster.start(&Member::Outside, &["python3", "-c", ECHO])?;
    cluster
        .pod("red-1")
        .await_output("head -c 500000 /dev/zero | timeout 60 nc 198.51.100.1 9 | wc -c", "500000\n")?;
    // Retransmissions hide a loss. One rejected frame is how the mesh learns that the kernel lacks an offload.
    for node in [NODE_1, NODE_2] {
        let links = cluster.run(&node, &["ip", "-json", "-s", "-s", "link", "show", "litek8s-wg"])?;
        let received = &serde_json::from_str::<serde_json::Value>(&links)?[0]["stats64"]["rx"];
        ensure!(matches!(received["frame_errors"].as_u64(), Some(0 | 1)), "{node} has received {received}");
    }
    await_condition(cluster, "red", "Enforced", "True FromFirstPacket the selected pods (2)")
}

fn the_cluster_stays_reachable(cluster: &Cluster) -> Result<()> {
    service(cluster, "web", "web", json!({}))?;
    for name in ["red-1", "red-2"] {
        let pod = cluster.pod(name);
        pod.await_output("wget -qO- web", "web-node-1\n")?;
        pod.shell("nc -w 10 kubernetes 443 -e true && nslookup -type=a vipgateway.cluster.local")?;
    }
    cluster.kubectl.apply(&list(&[config(), network()]))?;
    let spec = json!({"type": "NodePort", "externalTrafficPolicy": "Local", "externalIPs": ["203.0.113.10"],
        "ports": [{"port": 80, "nodePort": 30080}]});
    service(cluster, "red-1", "red-1", spec)?;
    cluster.kubectl.ok(&["label", "service", "red-1", "netwrangler.dev/egress=enabled"])?;
    let outside = cluster.lab.namespace(&Member::Outside)?;
    await_source(&outside, "192.0.2.1:30080/cgi-bin/client", "192.0.2.254")?;
    await_source(&outside, "203.0.113.10/cgi-bin/client", "203.0.113.254")?;
    service(
        cluster,
        "red-2",
        "red-2",
        json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30081}]}),
    )?;
    cluster.kubectl.ok(&["annotate", "service", "red-2", "litek8s.dev/preserve-client-address=true"])?;
    await_source(&outside, "192.0.2.3:30081/cgi-bin/client", "192.0.2.254")?;
    await_source(&network_of(cluster, &NODE_1, "red-1")?, FAR, RED)
}

/// The client would answer as it does to an inbound connection.
fn nothing_begins_behind_the_gateway(cluster: &Cluster) -> Result<()> {
    let client = cluster.pod("red-2").get("{.status.podIP}")?;
    let script = format!(
        "ip address add 10.64.0.99/32 dev lo; ping -c 1 -W 1 -I 10.64.0.99 {client} | grep '1 packets transmitted'"
    );
    cluster
        .kubectl
        .ok(&["exec", "--namespace=red", "deployment/wireguard", "--", "sh", "-c", &script])
        .map(drop)
}

fn a_second_gateway_opens_ipv6(cluster: &Cluster) -> Result<()> {
    let mut gateway = cluster.kubectl.json(&["get", "vipgateway", "blue"])?;
    gateway["metadata"] = json!({"name": "blue-six"});
    gateway["spec"]["destinationCIDR"] = json!("::/0");
    gateway["spec"]["clients"]["nameServers"] = json!([]);
    cluster.kubectl.apply(&gateway.to_string())?;
    await_source(&network_of(cluster, &NODE_1, "blue-1")?, FAR_V6, "fd64::3")
}

/// A strict `rp_filter` on every link, with and without marks, and a check of the pods' sources like Calico's.
fn source_checks_are_passed(cluster: &Cluster) -> Result<()> {
    let on_all = |script: &str| {
        (1..=3).try_for_each(|node| cluster.run(&Member::Node(node), &["sh", "-ec", script]).map(drop))
    };
    let outside = cluster.lab.namespace(&Member::Outside)?;
    on_all(
        "echo 1 | tee /proc/sys/net/ipv4/conf/*/rp_filter
         nft 'table inet check { chain raw { type filter hook prerouting priority raw
             iifname \"litek8s*\" iifname != { litek8s-wg, litek8s-gw, litek8s-dns } meta l4proto tcp fib saddr . mark . iif oif missing drop; }; }'",
    )?;
    for uses_mark in [0, 1] {
        on_all(&format!("sysctl net.ipv4.conf.all.src_valid_mark={uses_mark}"))?;
        for (name, node, to, source) in
            [("red-1", NODE_1, FAR, RED), ("red-2", NODE_2, FAR, RED), ("blue-1", NODE_1, FAR_V6, "fd64::3")]
        {
            let pod = cluster.pod(name);
            await_source(&network_of(cluster, &node, name)?, to, source).context(name)?;
            pod.wait("a name outside", || pod.shell("nslookup -type=a $RANDOM.example | grep -w 192.0.2.9"))?;
        }
        await_source(&outside, "192.0.2.1:30080/cgi-bin/client", "192.0.2.254")?;
        await_source(&outside, "203.0.113.10/cgi-bin/client", "203.0.113.254")?;
        an_exception_is_reached_directly(cluster).context("an exception")?;
    }
    on_all(
        "nft delete table inet check; sysctl net.ipv4.conf.all.rp_filter=2 net.ipv4.conf.all.src_valid_mark=0",
    )
}

/// The provider's name server lies in an exception too.
fn an_exception_is_reached_directly(cluster: &Cluster) -> Result<()> {
    const NAS: &str = "192.0.2.254/client";
    let except = |networks: &[&str]| {
        let patch = json!({"spec": {"clients": {"except": networks}}}).to_string();
        cluster.kubectl.ok(&["patch", "vipgateway", "red", "--type=merge", "-p", &patch])
    };
    let (pod, network) = (cluster.pod("red-1"), network_of(cluster, &NODE_1, "red-1")?);
    except(&["192.0.2.254/32", "10.0.0.0/8"])?;
    // As for other pods, the source is the VIP of a Service with egress, or else the node's address.
    await_source(&network, NAS, "203.0.113.10")?;
    await_source(&network_of(cluster, &NODE_2, "red-2")?, NAS, "192.0.2.2")?;
    await_source(&network, FAR, RED)?;
    await_source(&network_of(cluster, &NODE_1, "blue-1")?, NAS, BLUE)?;
    pod.wait("a name", || pod.shell("nslookup -type=a www.example 10.64.0.1 | grep -w 192.0.2.9"))?;
    except(&[])?;
    await_source(&network, NAS, RED)
}

/// The node refuses the gateway that is for everybody. That must not release the clients of the other one.
fn a_network_of_the_node_in_the_destination_opens_nothing(cluster: &Cluster) -> Result<()> {
    let bridge = "ip link add theirs up type bridge; ip address add 198.51.100.129/25 dev theirs";
    cluster.run(&NODE_1, &["sh", "-ec", bridge])?;
    let (for_all, mut for_web) = (gateway("all", "198.51.100.0/24"), gateway("web", "198.51.100.0/24"));
    for_web["spec"]["routeTable"] = json!(201);
    for_web["spec"]["podNamespace"] = json!("red");
    for_web["spec"]["clients"] =
        json!({"namespaces": ["default"], "podSelector": {"matchLabels": {"app": "web"}}});
    cluster.kubectl.apply(&list(&[for_all, for_web]))?;
    await_condition(cluster, "all", "Degraded", "True RefusedOnNodes node-1: overlaps theirs")?;
    await_condition(cluster, "web", "Enforced", "True FromFirstPacket the selected pods (1)")?;
    ensure!(get(&network_of(cluster, &NODE_1, "web-node-1")?, FAR).is_err());
    cluster.kubectl.ok(&["delete", "vipgateway", "all", "web"])?;
    cluster.run(&NODE_1, &["ip", "link", "delete", "theirs"]).map(drop)
}

fn mistakes_are_named(cluster: &Cluster) -> Result<()> {
    let patch = |spec| {
        cluster.kubectl.ok(&[
            "patch",
            "vipgateway",
            "red",
            "--type=merge",
            "-p",
            &json!({"spec": spec}).to_string(),
        ])
    };
    let refusal = patch(json!({"clients": null})).err().context("a default route for everyone")?;
    ensure!(format!("{refusal:#}").contains("cannot be a default route"), "{refusal:#}");
    // The pod of the other gateway has the same labels, in another namespace.
    await_condition(cluster, "red", "Ready", "True PodsReady 1 gateway pod")?;
    patch(json!({"clients": {"namespaces": ["default", "meida"]}}))?;
    await_row(cluster, "NamespaceMissing")?;
    expect_output(cluster, "doctor --no-probes", "do not exist (meida)")?;
    patch(json!({"clients": {"namespaces": ["default", "red"]}}))?;
    cluster.kubectl.ok(&["label", "--namespace=red", "pods", "--all", "egress=red"])?;
    await_condition(cluster, "red", "Degraded", "True SelectsItself")?;
    await_source(&network_of(cluster, &NODE_1, "red-1")?, FAR, RED)
}

async fn without_agent_and_server(cluster: &Cluster) -> Result<()> {
    let lab = &cluster.lab;
    // A label that a running pod got has to outlast the boot too.
    cluster.kubectl.ok(&["label", "--overwrite", "pod", "blue-1", "egress=red"])?;
    within(START_TIMEOUT, "the label to be saved", || {
        let saved = std::fs::read_to_string(lab.state_dir(&NODE_1).join("gateway-clients.json"))?;
        ensure!(!saved.contains(r#""blue""#), "{saved}");
        Ok(())
    })?;
    super::await_checkpoint(cluster, &NODE_1)?;
    lab.kill(Role::Apiserver, &Member::Server)?;
    lab.kill(Role::Agent, &NODE_1)?;
    await_source(&network_of(cluster, &NODE_1, "red-1")?, FAR, RED)?;
    cluster.run(&NODE_1, &["nft", "flush", "ruleset"])?;
    std::thread::sleep(FAULT);
    // The new agent finds the clients' queries in its sockets.
    lab.start(&NODE_1).await?;
    within(START_TIMEOUT, "the table", || {
        cluster.run(&NODE_1, &["nft", "list table inet litek8s-gateways"])
    })?;
    std::thread::sleep(FAULT);
    lab.reboot(&NODE_1).await?;
    await_source(&network_of(cluster, &NODE_1, "red-1")?, FAR, RED).context("after the boot")?;
    await_source(&network_of(cluster, &NODE_1, "blue-1")?, FAR, RED).context("after the boot")?;
    lab.revive_server().await
}

fn without_tunnel_and_pod(cluster: &Cluster) -> Result<()> {
    // The pod then sends its clients' packets back to the node.
    let break_it = [
        "exec",
        "--namespace=red",
        "deployment/wireguard",
        "--",
        "sh",
        "-c",
        "ip link delete wg0; nft flush ruleset",
    ];
    within(START_TIMEOUT, "the pod's streams", || cluster.kubectl.ok(&break_it))?;
    std::thread::sleep(FAULT);
    cluster.kubectl.ok(&["delete", "--namespace=red", "deployment", "wireguard"])?;
    await_condition(cluster, "red", "Ready", "False NoPod")?;
    expect_output(cluster, "doctor --no-probes", "VipGateway red: NoPod")?;
    expect_output(cluster, "policy explain red-1 198.51.100.1 80", "denied")?;
    std::thread::sleep(FAULT);
    ensure!(get(&network_of(cluster, &NODE_1, "red-1")?, FAR).is_err());
    cluster.pod("red-1").await_output("wget -qO- web", "web-node-1\n")?;
    await_source(&cluster.lab.namespace(&Member::Outside)?, "192.0.2.1:30080/cgi-bin/client", "192.0.2.254")
}

fn older_connections_end(cluster: &Cluster, pod: &Netns) -> Result<()> {
    const SERVER: &str = "198.51.100.1:7";
    let outside = cluster.lab.namespace(&Member::Outside)?;
    let (listener, far_udp) =
        (outside.run(|| TcpListener::bind(SERVER))??, outside.run(|| UdpSocket::bind(SERVER))??);
    let (mut tcp, udp) =
        (pod.run(|| TcpStream::connect(SERVER))??, pod.run(|| UdpSocket::bind("0.0.0.0:0"))??);
    let (mut far_tcp, _) = listener.accept()?;
    far_udp.set_read_timeout(Some(START_TIMEOUT))?;
    udp.send_to(b"1", SERVER)?;
    far_udp.send_to(b"2", far_udp.recv_from(&mut [0])?.1)?;

    cluster.kubectl.ok(&["label", "pod", "web-node-1", "egress=blue"])?;
    await_source(pod, FAR, BLUE)?;
    tcp.write_all(b"3")?;
    tcp.set_read_timeout(Some(START_TIMEOUT))?;
    ensure!(tcp.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::ConnectionReset));
    far_tcp.set_nonblocking(true)?;
    ensure!(far_tcp.read(&mut [0]).is_err(), "the old connection still carries data");

    far_udp.set_read_timeout(Some(Duration::from_secs(1)))?;
    udp.set_read_timeout(Some(Duration::from_secs(1)))?;
    udp.recv(&mut [0])?;
    let await_flow = |allowed: &[&str]| {
        within(START_TIMEOUT, "the UDP flow to continue", || {
            udp.send_to(b"4", SERVER)?;
            let (_, peer) = far_udp.recv_from(&mut [0])?;
            let source = peer.ip().to_string();
            assert!(allowed.contains(&source.as_str()), "a datagram from {source}");
            ensure!(source == allowed[0], "it is still from {source}");
            far_udp.send_to(b"5", peer)?;
            Ok(udp.recv(&mut [0]).map(drop)?)
        })
    };
    await_flow(&[BLUE])?;
    cluster.kubectl.ok(&["label", "pod", "web-node-1", "egress-"])?;
    await_flow(&["192.0.2.1", BLUE]).context("after its release")
}

fn expect_output(cluster: &Cluster, arguments: &str, wanted: &str) -> Result<()> {
    within(START_TIMEOUT, wanted, || {
        let mut command = std::process::Command::new(cluster.program());
        let output =
            command.args(arguments.split(' ')).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
        ensure!(String::from_utf8_lossy(&output.stdout).contains(wanted), "{output:?}");
        Ok(())
    })
}

fn network_of(cluster: &Cluster, node: &Member, pod: &str) -> Result<Netns> {
    within(START_TIMEOUT, "the pod to run", || cluster.lab.pod_network(node, pod))
}

/// Waits until a server says that it sees this source address.
fn await_source(from: &Netns, target: &str, source: &str) -> Result<()> {
    within(START_TIMEOUT, source, || {
        let seen = get(from, target)?;
        ensure!(seen == source, "{target} sees {seen}");
        Ok(())
    })
}

/// Waits until `kubectl get` shows this word for the gateway `red`.
fn await_row(cluster: &Cluster, word: &str) -> Result<()> {
    within(START_TIMEOUT, word, || {
        let table = cluster.kubectl.ok(&["get", "vipgateway", "red"])?;
        ensure!(table.contains(word), "{table}");
        Ok(())
    })
}

fn await_condition(cluster: &Cluster, gateway: &str, kind: &str, beginning: &str) -> Result<()> {
    let path = format!(r#"{{.status.conditions[?(@.type=="{kind}")]['status','reason','message']}}"#);
    cluster
        .api()
        .within(START_TIMEOUT)
        .await_text(&["vipgateway", gateway], &path, beginning, |condition| condition.starts_with(beginning))
        .map(drop)
}

mod long {
    use super::super::peers::exchange;
    use super::*;

    #[tokio::test]
    async fn files_that_are_older_than_the_kernel_release_no_client() -> Result<()> {
        const SERVER: &str = "198.51.100.1:7";
        let cluster = start("vpnstale", Layout::lan(1)).await?;
        let (lab, _far_host) = (&cluster.lab, cluster.responder(&Member::Outside, 80)?);
        let older = |name: &str| {
            let file = lab.state_dir(&NODE_1).join(name);
            within(START_TIMEOUT, name, || Ok((file.clone(), std::fs::read(&file)?)))
        };
        let before_the_gateway = older("last-known.json")?;
        let _provider = provider::start(&cluster, &[("red", NODE_1)])?;
        web(&cluster, "web", &[NODE_1])?;
        let before_the_label = older("gateway-clients.json")?;
        cluster.kubectl.ok(&["label", "pod", "web-node-1", "egress=red"])?;
        let pod = network_of(&cluster, &NODE_1, "web-node-1")?;
        await_source(&pod, FAR, RED)?;
        let listener = lab.namespace(&Member::Outside)?.run(|| TcpListener::bind(SERVER))??;
        let ends = [pod.run(|| TcpStream::connect(SERVER))??, listener.accept()?.0];
        let routes = || cluster.api().value(&["viproutes"], "{.items[*].metadata.uid}");
        let first_routes = routes()?;

        for (file, content) in [before_the_gateway, before_the_label] {
            lab.kill(Role::Apiserver, &Member::Server)?;
            lab.kill(Role::Agent, &NODE_1)?;
            std::fs::write(&file, content)?;
            lab.start(&NODE_1).await?;
            std::thread::sleep(4 * FAULT);
            let source = within(START_TIMEOUT, "an answer", || get(&pod, FAR))?;
            ensure!(source == RED, "an older {} has released the pod", file.display());
            exchange(&ends).with_context(|| file.display().to_string())?;
            lab.revive_server().await?;
            within(START_TIMEOUT, "the file to be replaced", || {
                ensure!(std::fs::read_to_string(&file)?.contains(r#""egress":"red""#));
                Ok(())
            })?;
            cluster.await_agent(&NODE_1)?;
            std::thread::sleep(FAULT);
            ensure!(routes()? == first_routes, "the gateway has lost its route");
        }
        exchange(&ends)?;

        // With current files, the next agent repairs the kernel without a server.
        lab.kill(Role::Apiserver, &Member::Server)?;
        std::thread::sleep(FAULT);
        lab.kill(Role::Agent, &NODE_1)?;
        cluster.run(&NODE_1, &["ip", "rule", "flush", "protocol", "114"])?;
        ensure!(get(&pod, FAR).is_err());
        lab.start(&NODE_1).await?;
        await_source(&pod, FAR, RED)?;
        cluster.passed()
    }

    #[tokio::test]
    async fn a_gateway_is_ready_while_its_provider_answers() -> Result<()> {
        /// Longer than the sample tolerates a silence.
        const IDLE: Duration = Duration::from_secs(40);
        let cluster = start("vpndown", Layout::lan(1)).await?;
        let _provider = provider::start(&cluster, &[("red", NODE_1)])?;
        let filter = |rule: &str| {
            let chain = format!("chain early {{ type filter hook prerouting priority 0; {rule}; }}");
            let script =
                format!("table inet fault; delete table inet fault; table inet fault {{ {chain}; }}");
            cluster.run(&Member::Outside, &["nft", &script])
        };
        filter("iifname wg0 drop")?;
        await_row(&cluster, "PodsReady")?;
        let ready = ["get", "vipgateway", "red", r#"-ojsonpath={.status.conditions[?(@.type=="Ready")]}"#];
        let before = cluster.kubectl.ok(&ready)?;
        std::thread::sleep(IDLE);
        ensure!(cluster.kubectl.ok(&ready)? == before, "an idle tunnel counts as down");

        filter("udp dport 51999 drop")?;
        std::thread::sleep(IDLE / 2);
        await_row(&cluster, "NoReadyPod")?;
        expect_output(&cluster, "doctor --no-probes", "VipGateway red: NoReadyPod")?;
        filter("accept")?;
        await_row(&cluster, "PodsReady")?;
        cluster.passed()
    }
}
