//! Policies on the ways that packets take: Services, the outside, the node, gateways and relays.

use anyhow::{Context, Result, ensure};
use litek8s_compat::{eventually, within};
use litek8s_lab::Member;
use serde_json::json;

use super::CLIENTS_ONLY;
use super::network::{Network, OUTSIDE, TIMEOUT, pod, policy, tcp, udp};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/samples");

/// A policy for `near` with these egress rules.
fn egress(rules: &str) -> String {
    policy(
        "egress",
        &format!("{{podSelector: {{matchLabels: {{name: near}}}}, policyTypes: [Egress], egress: {rules}}}"),
    )
}

pub(super) fn apply_vip_samples(network: &Network<'_>) -> Result<()> {
    let (config, public) = (format!("{SAMPLES}/1-vipconfig.yaml"), format!("{SAMPLES}/2-vipnetwork.yaml"));
    network.cluster.kubectl.ok(&["apply", "-f", &config, "-f", &public]).map(drop)
}

/// Also when the backend is on the client's node (kubernetes/kubernetes#68055), or is the client.
pub(super) fn a_service_is_judged_by_its_backend(network: &Network<'_>) -> Result<()> {
    let kubectl = &network.cluster.kubectl;
    kubectl.ok(&["expose", "pod", "web", "--port=80", "--target-port=8080"])?;
    let address = kubectl.ok(&["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"])?;
    let from = |client| tcp(client, "web", 8080).via(&address, 80);
    network.expect(&["stranger", "alien"].map(from), &[])?;
    network.enforce(&[policy("clients", CLIENTS_ONLY)])?;
    network.require(&["near", "far", "web"].map(from), &["stranger", "alien"].map(from))?;

    network.enforce(&[egress(&format!("[{{to: [{{ipBlock: {{cidr: {address}/32}}}}]}}]"))])?;
    network.require(&[from("far")], &[from("near")])?;
    network
        .enforce(&[egress("[{to: [{podSelector: {matchLabels: {name: web}}}], ports: [{port: 8080}]}]")])?;
    network.require(&[from("near")], &[tcp("near", "api", 8080)])
}

pub(super) fn outside_clients_are_judged_by_their_own_address(network: &Network<'_>) -> Result<()> {
    let kubectl = &network.cluster.kubectl;
    let ports = |port: u16| json!([{"port": port, "targetPort": 8080}]);
    let service = |name: &str, labels, spec| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "labels": labels}, "spec": spec});
    let selector = json!({"name": "web"});
    let both = ["TCP", "UDP"].map(|protocol| {
        json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": 8443, "targetPort": 8080})
    });
    let balancer = json!({"type": "LoadBalancer", "selector": selector, "ports": both});
    kubectl.apply(&service("ports", json!({}), balancer).to_string())?;
    let from =
        |source: &str, address: &str, port| tcp("outside", "web", 8080).via(address, port).source(source);
    let block = |source: &str| {
        let from = format!("[{{from: [{{ipBlock: {{cidr: {source}/32}}}}]}}]");
        policy("outside", &format!("{{podSelector: {{matchLabels: {{role: server}}}}, ingress: {from}}}"))
    };
    let check = |address: &str, port, neighbour: &str| {
        network.enforce(&[block(neighbour)])?;
        network.require(&[from(neighbour, address, port)], &[from(OUTSIDE, address, port)])?;
        network.enforce(&[block(OUTSIDE)])?;
        network.require(&[from(OUTSIDE, address, port)], &[from(neighbour, address, port)])?;
        network.expect_source(&from(OUTSIDE, address, port), OUTSIDE)
    };
    check("192.0.2.1", 8443, "192.0.2.254").context("a LoadBalancer port")?;
    let datagram = |source: &str| udp("outside", "web", 8080).via("192.0.2.1", 8443).source(source);
    network.require(&[datagram(OUTSIDE)], &[datagram("192.0.2.254")]).context("a UDP LoadBalancer port")?;
    network.expect_source(&datagram(OUTSIDE), OUTSIDE)?;
    kubectl.ok(&["delete", "service", "ports"])?;

    apply_vip_samples(network)?;
    let vip = json!({"externalIPs": ["203.0.113.10"], "selector": selector, "ports": ports(80)});
    kubectl.apply(&service("vip", json!({"netwrangler.dev/ingress": "enabled"}), vip).to_string())?;
    eventually("the VIP", || network.cluster.holder("203.0.113.10"))?;
    check("203.0.113.10", 80, "203.0.113.254").context("a VIP")
}

pub(super) fn egress_covers_the_outside_and_the_node(network: &Network<'_>) -> Result<()> {
    let to = |server| tcp("near", server, 9000);
    let all =
        [to("outside"), to("node-1"), to("node-2"), to("stranger"), to("far"), udp("near", "node-1", 9000)];
    network.expect(&all, &[])?;
    network.enforce(&[egress("[]")])?;
    network.require(&[tcp("far", "near", 9000), tcp("stranger", "outside", 9000)], &all)?;
    network.enforce(&[egress(
        "[{to: [{ipBlock: {cidr: 198.51.100.0/24}}, {ipBlock: {cidr: 192.0.2.1/32}}]}]",
    )])?;
    network.require(&[to("outside"), to("node-1")], &[to("node-2"), to("stranger"), to("far")])
}

pub(super) fn the_usual_rule_allows_dns(network: &Network<'_>) -> Result<()> {
    let near = network.cluster.pod("near");
    let lookup = "timeout 2 nslookup -type=a kubernetes.default.svc.cluster.local | grep -c 'Address: 10.43.0.1$' || true";
    near.await_output(lookup, "1\n")?;
    network.enforce(&[egress("[{to: [{podSelector: {}}]}]")])?;
    ensure!(near.shell(lookup)? == "0\n", "DNS answers without a rule");
    for ports in ["[{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]", "[{port: dns, protocol: UDP}]"] {
        network.enforce(&[egress(&format!(
            "[{{ports: {ports}, to: [{{podSelector: {{matchLabels: {{k8s-app: kube-dns}}}}, \
             namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: kube-system}}}}}}]}}]"
        ))])?;
        near.await_output(lookup, "1\n")?;
    }
    network.require(&[], &[udp("near", "outside", 53), udp("near", "far", 53)])
}

/// aws/aws-network-policy-agent#56
pub(super) fn probes_pass_and_other_nodes_do_not(network: &Network<'_>) -> Result<()> {
    network.enforce(&[policy(
        "closed",
        "{podSelector: {matchLabels: {name: probed}}, policyTypes: [Ingress, Egress]}",
    )])?;
    let mut probed = pod("probed", 1, "none");
    let container = &mut probed["spec"]["containers"][0];
    container["startupProbe"] =
        json!({"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 90});
    container["readinessProbe"] = json!({"httpGet": {"port": 80, "path": "/passwd"}, "periodSeconds": 1});
    network.run_pods(&[probed])?;
    network.cluster.pod("probed").await_ready()?;
    let from = |client| tcp(client, "probed", 9000);
    network.require(&[from("node-1"), from("node-1").v6()], &[from("node-2"), from("stranger")])
}

pub(super) fn egress_through_a_gateway_is_judged_by_its_destination(network: &Network<'_>) -> Result<()> {
    let cluster = network.cluster;
    let mut edge = pod("edge", 2, "none");
    edge["metadata"]["labels"] = json!({"name": "edge", "app": "edge", "netwrangler.dev/gateway": "enabled"});
    network.run_pods(&[edge])?;
    // The gateway is its own far end: it has the destination address.
    let namespace = format!("--net={}", network.endpoint("edge")?.namespace);
    cluster.run(
        &Member::Outside,
        &["nsenter", &namespace, "ip", "address", "add", "172.30.0.1/24", "dev", "lo"],
    )?;
    apply_vip_samples(network)?;
    cluster.kubectl.apply(&crate::gateways::gateway("edge", "172.30.0.0/24").to_string())?;
    let from = |client, port| tcp(client, "edge", port).via("172.30.0.1", port);
    network.expect(&[from("near", 9000), from("far", 9000)], &[])?;

    network.enforce(&[egress("[{to: [{podSelector: {matchLabels: {name: edge}}}]}]")])?;
    network.require(&[tcp("near", "edge", 9000), from("stranger", 9000)], &[from("near", 9000)])?;
    network.enforce(&[egress("[{to: [{ipBlock: {cidr: 172.30.0.0/24}}], ports: [{port: 9000}]}]")])?;
    network.require(&[from("near", 9000)], &[from("near", 9001), tcp("near", "edge", 9000)])?;
    super::explain::says(
        cluster,
        "near 172.30.0.1 9000",
        &["allowed", "VipGateway edge, through pod default/edge"],
    )?;
    cluster.kubectl.ok(&["delete", "vipgateway", "edge"]).map(drop)
}

pub(super) fn plain_routing_changes_no_verdict(network: &Network<'_>) -> Result<()> {
    let cluster = network.cluster;
    let label = |label| cluster.kubectl.ok(&["label", "node", "node-1", "node-2", label]);
    network.enforce(&[policy("clients", CLIENTS_ONLY)])?;
    let held = network.hold(&tcp("far", "web", 8080))?;
    label("litek8s.dev/trusted-lan=true")?;
    super::explain::says(cluster, "near api 8080", &["allowed", "over their trusted LAN"])?;
    for (family, server) in [("-4", 0), ("-6", 1)] {
        let [to, from] =
            [network.endpoint("api")?, network.endpoint("near")?].map(|end| end.addresses[server].clone());
        eventually("a route via the LAN", || {
            let route = cluster.run(
                &Member::Node(1),
                &["ip", family, "route", "get", &to, "from", &from, "iif", "litek8s0"],
            )?;
            ensure!(route.contains("dev eth0"), "{route}");
            Ok(())
        })?;
    }
    network.require(
        &[tcp("far", "web", 8080), tcp("near", "api", 8080).v6()],
        &[tcp("alien", "web", 8080), tcp("stranger", "api", 8080).v6(), tcp("far", "web", 9000)],
    )?;
    network.expect_source(&tcp("near", "api", 8080).v6(), &network.endpoint("near")?.addresses[1])?;
    network.require_open(&held)?;
    label("litek8s.dev/trusted-lan-").map(drop)
}

/// The relay has isolated pods of its own, and must not judge what it only passes on.
pub(super) fn a_relay_changes_no_verdict(network: &Network<'_>) -> Result<()> {
    let cluster = network.cluster;
    cluster.kubectl.ok(&["label", "node", "node-3", "litek8s.dev/relay=true"])?;
    let closed = policy("closed, namespace: other", "{podSelector: {}, policyTypes: [Ingress, Egress]}");
    network.enforce(&[policy("clients", CLIENTS_ONLY), closed])?;
    let held = network.hold(&tcp("far", "web", 8080))?;
    let name = cluster.lab.topology().name().to_string();
    ensure!(crate::dev_cluster::dev(&name, &["cut", "node-1", "node-2"])?.status.success());
    within(TIMEOUT, "a way through the relay", || {
        let template = r"jsonpath={.metadata.annotations.litek8s\.dev/wireguard-routes}";
        let routes = cluster.kubectl.ok(&["get", "node", "node-1", "-o", template])?;
        ensure!(routes.contains("via node-3"), "{routes}");
        Ok(())
    })?;
    network.require(
        &[tcp("far", "web", 8080), tcp("near", "api", 8080).v6()],
        &[tcp("alien", "web", 8080), tcp("stranger", "api", 8080).v6(), tcp("far", "guest", 8080)],
    )?;
    super::explain::says(cluster, "near api 8080", &["allowed", "relay, from node-1 via node-3 to node-2"])?;
    network.require_open(&held)
}
