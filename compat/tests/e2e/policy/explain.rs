//! `litek8s policy explain` says what the packets do.

use std::process::Command;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use serde_json::Value;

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
