//! What the rules of a policy mean. Most scenarios are kinds of bug that other engines have had.

use anyhow::{Result, ensure};
use serde_json::json;

use super::CLIENTS_ONLY;
use super::network::{Flow, Network, flow, pod, policy, tcp, udp};

/// A ClusterNetworkPolicy for the servers, with these fields besides.
pub(super) fn cluster_policy(name: &str, tier: &str, priority: &str, rules: &str) -> String {
    format!(
        "---\napiVersion: policy.networking.k8s.io/v1alpha2\nkind: ClusterNetworkPolicy\nmetadata: {{name: {name}}}\n\
         spec: {{tier: {tier}, priority: {priority}, {rules}, \
         subject: {{pods: {{namespaceSelector: {{}}, podSelector: {{matchLabels: {{role: server}}}}}}}}}}\n"
    )
}

/// A policy for the servers with these ingress rules.
fn servers(name: &str, ingress: &str) -> String {
    policy(name, &format!("{{podSelector: {{matchLabels: {{role: server}}}}, ingress: {ingress}}}"))
}

/// Within a node and across the mesh. IPv6 needs neighbour discovery, and echo is no exception (cilium/cilium#16285).
pub(super) fn peers_are_selected_in_both_families(network: &Network<'_>) -> Result<()> {
    let both =
        |flows: &[Flow]| -> Vec<Flow> { flows.iter().flat_map(|it| [it.clone(), it.clone().v6()]).collect() };
    let ping = |from, to| flow("icmp", from, to, 0);
    network.expect(&both(&[ping("near", "web"), ping("far", "web")]), &[])?;
    network.enforce(&[policy("clients", CLIENTS_ONLY)])?;
    for pod in ["web", "near"] {
        let namespace = format!("--net={}", network.endpoint(pod)?.namespace);
        let flush = ["nsenter", &namespace, "ip", "neighbour", "flush", "all"];
        network.cluster.run(&litek8s_lab::Member::Outside, &flush)?;
    }
    let allowed = [tcp("near", "web", 8080), tcp("far", "web", 8080), tcp("web", "alien", 9000)];
    let others = ["stranger", "alien", "guest", "api"].map(|from| tcp(from, "web", 8080));
    let ports = [tcp("near", "web", 9000), udp("far", "web", 8080), ping("near", "web"), ping("far", "web")];
    network.require(&both(&allowed), &both(&[&others[..], &ports[..]].concat()))?;

    for (from, verdict) in [("far", "allowed"), ("alien", "denied")] {
        let mut explain = std::process::Command::new(network.cluster.program());
        explain
            .args(["policy", "explain", from, "web", "8080", "--kubeconfig"])
            .arg(network.cluster.lab.kubeconfig());
        let output = explain.output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(text.starts_with(verdict) && text.contains("NetworkPolicy default/clients"), "{output:?}");
    }

    let guests = "[{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: other}}, \
        podSelector: {matchLabels: {role: client}}}]}]";
    network.enforce(&[servers("guests", guests)])?;
    network.require(&both(&[udp("guest", "web", 9000), ping("guest", "api")]), &[udp("far", "web", 9000)])?;

    let label = |role: &str| network.cluster.kubectl.ok(&["label", "--overwrite", "pod", "alien", role]);
    label("role=client")?;
    let admitted = network.expect(&[tcp("alien", "web", 8080)], &[]);
    label("role=none")?;
    admitted.and_then(|()| network.expect(&[tcp("far", "web", 8080)], &[tcp("alien", "web", 8080)]))
}

/// `http` is 8000 in `web` and 8080 in `api`, by TCP (cilium/cilium#24779).
pub(super) fn a_named_port_is_that_of_each_destination(network: &Network<'_>) -> Result<()> {
    let allowed = [tcp("near", "web", 8000), tcp("near", "api", 8080)];
    let denied = [tcp("near", "web", 8080), tcp("near", "api", 8000), udp("near", "web", 8000)];
    let ports = "[{ports: [{port: http}, {port: http, protocol: UDP}]}]";
    network.enforce(&[servers("named", ports)])?;
    network.require(&allowed, &denied)?;
    let egress =
        format!("{{podSelector: {{matchLabels: {{name: near}}}}, policyTypes: [Egress], egress: {ports}}}");
    network.enforce(&[policy("named", &egress)])?;
    network.require(&allowed, &denied)?;
    network.expect(&[tcp("far", "web", 8080)], &[tcp("near", "far", 8080)])
}

pub(super) fn protocols_and_ranges_are_told_apart(network: &Network<'_>) -> Result<()> {
    let sctp = |port| flow("sctp", "far", "web", port);
    network.enforce(&[servers("ports", "[{ports: [{protocol: SCTP, port: 7000}]}]")])?;
    network.require(&[sctp(7000)], &[sctp(7001), tcp("far", "web", 7000), udp("far", "web", 7000)])?;
    network.enforce(&[servers("ports", "[{ports: [{protocol: UDP, port: 7000, endPort: 7002}, {}]}]")])?;
    let datagram = |port| udp("far", "web", port);
    network.require(
        &[datagram(7000), datagram(7002), tcp("far", "web", 1)],
        &[datagram(6999), datagram(7003), sctp(7000)],
    )
}

/// `except` narrows its own rule, and another may allow a part of it again (kubernetes/kubernetes#83191).
pub(super) fn an_exception_denies_nothing(network: &Network<'_>) -> Result<()> {
    let far = network.address("far")?;
    let its_node = format!("{}.0/24", far.rsplit_once('.').map_or("", |(network, _)| network));
    let wide =
        servers("wide", &format!("[{{from: [{{ipBlock: {{cidr: 10.42.0.0/16, except: [{its_node}]}}}}]}}]"));
    let narrow = servers("narrow", &format!("[{{from: [{{ipBlock: {{cidr: {far}/32}}}}]}}]"));
    let from = |client| tcp(client, "web", 9000);
    network.enforce(&[wide, narrow])?;
    network.require(&[from("far"), from("guest")], &[from("alien"), from("guest").v6()])?;
    network.cluster.kubectl.ok(&["delete", "networkpolicy", "wide"])?;
    network.expect(&[from("far")], &[from("alien"), from("guest")])
}

/// A finished pod keeps an address in its status that another pod has by now (cloudnativelabs/kube-router#1056).
pub(super) fn finished_and_host_network_pods_lend_no_address(network: &Network<'_>) -> Result<()> {
    let kubectl = &network.cluster.kubectl;
    let (mut finished, mut on_host) = (pod("finished", 2, "client"), pod("on-host", 2, "client"));
    finished["metadata"]["annotations"] = json!({"litek8s.dev/external-runtime": "true"});
    on_host["spec"]["hostNetwork"] = json!(true);
    kubectl.apply(&finished.to_string())?;
    let address = network.address("alien")?;
    let status = json!({"status": {"phase": "Succeeded", "podIP": address, "podIPs": [{"ip": address}]}});
    kubectl.ok(&[
        "patch",
        "pod",
        "finished",
        "--subresource=status",
        "--type=merge",
        "-p",
        &status.to_string(),
    ])?;
    kubectl.apply(&on_host.to_string())?;
    network.cluster.pod("on-host").await_ready()?;
    network.enforce(&[policy("clients", CLIENTS_ONLY)])?;
    let denied = [tcp("alien", "web", 8080), tcp("node-2", "web", 8080)];
    let verdicts = network.require(&[tcp("far", "web", 8080), tcp("far", "alien", 9000)], &denied);
    kubectl.ok(&["delete", "pod", "finished", "on-host", "--force", "--grace-period=0"])?;
    verdicts
}

/// projectcalico/calico#2759 and cilium/cilium#2569.
pub(super) fn a_change_ends_the_connections_that_it_forbids_and_no_others(
    network: &Network<'_>,
) -> Result<()> {
    let hold = |client| network.hold(&tcp(client, "web", 8080));
    let (near, far, stranger, alien) = (hold("near")?, hold("far")?, hold("stranger")?, hold("alien")?);
    let outgoing = network.hold(&tcp("web", "alien", 9000))?;
    network.enforce(&[policy("clients", CLIENTS_ONLY)])?;
    [&stranger, &alien].into_iter().try_for_each(|connection| network.expect_reset(connection))?;
    [&near, &far, &outgoing].into_iter().try_for_each(|connection| network.require_open(connection))?;

    network.enforce(&[policy("clients", &CLIENTS_ONLY.replace("role: client", "name: far"))])?;
    network.expect_reset(&near)?;
    network.require_open(&far)?;
    network.cluster.kubectl.ok(&["delete", "networkpolicy", "clients"])?;
    network.expect(&[tcp("alien", "web", 8080)], &[])?;
    [&far, &outgoing].into_iter().try_for_each(|connection| network.require_open(connection))
}

/// The prober has all capabilities in the pod's network namespace, which is more than NET_ADMIN.
pub(super) fn a_pod_cannot_send_as_another(network: &Network<'_>) -> Result<()> {
    let rule = "[{from: [{podSelector: {matchLabels: {role: client}}}]}]";
    let mut forged = Vec::new();
    for (sender, victim) in [("stranger", "near"), ("stranger", "far"), ("alien", "far"), ("alien", "near")] {
        let [four, six] = network.endpoint(victim)?.addresses;
        forged.extend([udp(sender, "web", 9000).source(&four), udp(sender, "web", 9000).v6().source(&six)]);
    }
    network.enforce(&[servers("clients", rule)])?;
    let [four, six] = network.endpoint("near")?.addresses;
    network.require(
        &[udp("near", "web", 9000).source(&four), udp("near", "web", 9000).v6().source(&six)],
        &forged,
    )
}

pub(super) fn cluster_policies_are_asked_before_and_after(network: &Network<'_>) -> Result<()> {
    let rule = |action: &str, name: &str| {
        let peer =
            format!("{{pods: {{namespaceSelector: {{}}, podSelector: {{matchLabels: {{name: {name}}}}}}}}}");
        format!("{{action: {action}, from: [{peer}]}}")
    };
    let first = format!("ingress: [{}, {}]", rule("Accept", "alien"), rule("Pass", "far"));
    let second =
        format!("ingress: [{}, {}, {}]", rule("Deny", "alien"), rule("Deny", "far"), rule("Deny", "near"));
    let baseline = "ingress: [{action: Deny, from: [{namespaces: {}}]}], \
        egress: [{action: Deny, to: [{nodes: {}}, {networks: [198.51.100.0/24]}], \
        protocols: [{tcp: {destinationPort: {number: 9000}}}]}]";
    network.enforce(&[
        cluster_policy("z-first", "Admin", "1", &first),
        cluster_policy("a-second", "Admin", "2", &second),
        cluster_policy("baseline", "Baseline", "1", baseline),
        policy("web", &CLIENTS_ONLY.replace("role: server", "name: web")),
    ])?;
    network.cluster.kubectl.ok(&["wait", "--for=condition=Enforced", "cnp", "--all", "--timeout=60s"])?;
    network.require(
        &[
            tcp("alien", "web", 9000),
            tcp("alien", "api", 9000),
            tcp("far", "web", 8080),
            tcp("web", "outside", 9001),
        ],
        &[
            tcp("near", "web", 8080),
            tcp("far", "web", 9000),
            tcp("far", "api", 8080),
            tcp("guest", "api", 8080),
            tcp("web", "outside", 9000),
            tcp("web", "node-1", 9000),
            tcp("web", "node-2", 9000),
        ],
    )
}
