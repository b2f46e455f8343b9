//! `litek8s policy explain` says what the packets do.

use std::process::Command;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use serde_json::{Value, json};

use super::CLIENTS_ONLY;
use super::network::{Network, OUTSIDE, policy, tcp};

/// Runs the command with these arguments. Returns whether it succeeded, and what it printed.
fn explain(cluster: &Cluster, arguments: &str) -> Result<(bool, String)> {
    let mut command = Command::new(cluster.program());
    command.args(["policy", "explain", "--kubeconfig"]).arg(cluster.lab.kubeconfig());
    let output = command.args(arguments.split(' ')).output()?;
    let text = if output.status.success() { output.stdout } else { output.stderr };
    Ok((output.status.success(), String::from_utf8(text)?))
}

/// Waits until the answer has all these words.
pub(super) fn says(cluster: &Cluster, arguments: &str, words: &[&str]) -> Result<()> {
    eventually(&format!("explain {arguments} to say {words:?}"), || {
        let (succeeded, text) = explain(cluster, arguments)?;
        ensure!(succeeded && words.iter().all(|word| text.contains(word)), "{text}");
        Ok(())
    })
}

pub(super) fn the_answer_is_what_packets_do(network: &Network<'_>) -> Result<()> {
    let cluster = network.cluster;
    network.enforce(&[policy("clients", CLIENTS_ONLY)])?;
    let (mut allowed, mut denied) = (Vec::new(), Vec::new());
    for (from, name, port) in [
        ("far", "far", 8080),
        ("far", "default/far", 8000),
        ("stranger", "stranger", 8080),
        ("guest", "other/guest", 8080),
        ("node-1", "node/node-1", 8000),
    ] {
        let (succeeded, text) = explain(cluster, &format!("{name} web {port} -o json"))?;
        ensure!(succeeded, "{text}");
        let is_allowed = serde_json::from_str::<Value>(&text)?["allowed"] == true;
        if is_allowed { &mut allowed } else { &mut denied }.push(tcp(from, "web", port));
    }
    ensure!(allowed.len() == 2, "{allowed:?}");
    network.require(&allowed, &denied)?;

    let accepted = "accepted by NetworkPolicy default/clients, rule ingress[0]";
    says(cluster, "near web 8080", &["allowed: pod default/near", accepted, "same node (node-1)"])?;
    says(cluster, "near api http", &["8080/TCP", "direct, from node-1 to node-2 through the mesh"])?;
    says(cluster, &format!("{OUTSIDE} web 8080"), &["denied", "isolated by NetworkPolicy default/clients"])?;
    says(cluster, "near svc/kube-system/kube-dns 53/udp", &["allowed", "the cluster's DNS"])?;
    cluster.kubectl.ok(&["expose", "pod", "api", "--name=explained", "--port=80", "--target-port=http"])?;
    says(
        cluster,
        "near svc/explained 80",
        &["to pod default/api", "8080/TCP, by Service default/explained"],
    )?;
    cluster.kubectl.ok(&["delete", "service", "explained"])?;

    let (succeeded, text) = explain(cluster, "near nobody 80")?;
    ensure!(!succeeded && text.contains("there is no pod default/nobody"), "{text}");
    Ok(())
}

/// `web` runs on node-1. Each verdict and each source is compared with the packets.
pub(super) fn the_source_is_the_one_that_the_pod_sees(network: &Network<'_>) -> Result<()> {
    let kubectl = &network.cluster.kubectl;
    let check = |from: &'static str, to: &str, port: u16, allowed: bool| {
        let flow = tcp(from, "web", 8080).via(to, port);
        let (client, flow) = if from == "outside" {
            (OUTSIDE.to_owned(), flow.source(OUTSIDE))
        } else {
            (network.address(from)?, flow)
        };
        eventually(&format!("explain to agree with {flow}"), || {
            let (_, text) = explain(network.cluster, &format!("{client} {to} {port} -o json"))?;
            let answer: Value = serde_json::from_str(&text)?;
            ensure!(answer["allowed"] == allowed, "{text}");
            let source = answer["connections"][0]["source"]["address"].as_str().unwrap_or(&client);
            if allowed {
                network.expect_source(&flow, source)
            } else {
                network.expect(&[], std::slice::from_ref(&flow))
            }
        })
    };
    let patch = |change: Value| kubectl.ok(&["patch", "service", "entry", "-p", &change.to_string()]);
    let spec = json!({"type": "LoadBalancer", "selector": {"name": "web"},
        "ports": [{"port": 8444, "targetPort": 8080, "nodePort": 30444}]});
    kubectl.apply(
        &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "entry"}, "spec": spec})
            .to_string(),
    )?;
    check("outside", "192.0.2.2", 30444, true)?;
    check("far", "192.0.2.1", 30444, true)?;
    check("far", "192.0.2.3", 30444, true)?;
    check("far", "192.0.2.3", 8444, true)?;
    check("node-2", &network.address("web")?, 8080, true)?;

    let ingress = format!("[{{from: [{{ipBlock: {{cidr: {OUTSIDE}/32}}}}]}}]");
    network.enforce(&[policy("outside", &format!("{{podSelector: {{}}, ingress: {ingress}}}"))])?;
    check("outside", "192.0.2.1", 8444, true)?;
    check("outside", "192.0.2.2", 8444, false)?;
    patch(json!({"metadata": {"annotations": {"litek8s.dev/preserve-client-address": "true"}}}))?;
    check("outside", "192.0.2.2", 8444, true)?;
    patch(
        json!({"spec": {"externalTrafficPolicy": "Local", "loadBalancerSourceRanges": ["203.0.113.0/24"]}}),
    )?;
    check("outside", "192.0.2.2", 30444, false)?;
    check("outside", "192.0.2.1", 8444, false)?;
    check("outside", "192.0.2.1", 30444, true)?;
    kubectl.ok(&["delete", "networkpolicy", "outside"])?;
    check("node-2", "192.0.2.2", 30444, true)?;
    kubectl.ok(&["delete", "service", "entry"]).map(drop)
}
