//! Lists the state of the operator suite on a node, and waits until there is none.

use anyhow::{Result, ensure};
use litek8s_lab::Member;
use serde_json::Value;

use crate::{Cluster, eventually};

/// The dev cluster's network for IPv6 VIPs, in which nodes have no addresses of their own.
const LONG: &str = "2001:db8:113:";

/// The VIPs on a node's interfaces, sorted. IPv4 VIPs are recognised by our label.
///
/// # Errors
/// When the node's addresses cannot be read.
pub fn vips_on(cluster: &Cluster, node: &Member) -> Result<Vec<String>> {
    let text = cluster.run(node, &["ip", "-o", "addr"])?;
    let ours = |word: &str| word.starts_with("vip:") || word.starts_with(LONG);
    let labelled = text.lines().filter(|line| line.split_whitespace().any(ours));
    let address = |line: &str| {
        let word = line.split_whitespace().nth(3).unwrap_or_default();
        word.split('/').next().unwrap_or_default().to_owned()
    };
    let mut found: Vec<String> = labelled.map(address).collect();
    found.sort();
    Ok(found)
}

/// Waits until the suite no longer affects any packet: it has no address, rule, route or map element left, and no VIP
/// has a tracked connection.
///
/// # Errors
/// The remaining state.
pub fn nothing_in_force(cluster: &Cluster, node: &Member) -> Result<()> {
    eventually("nothing to be in force", || {
        let mut left = vips_on(cluster, node)?;
        for family in ["-4", "-6"] {
            let rules = cluster.run(node, &["ip", family, "rule"])?;
            left.extend(rules.lines().filter(|rule| rule.contains("proto 110")).map(str::to_owned));
            for protocol in ["110", "116"] {
                let routes =
                    cluster.run(node, &["ip", family, "route", "show", "table", "all", "proto", protocol])?;
                left.extend(routes.lines().map(str::to_owned));
            }
        }
        left.extend(elements(cluster, node)?);
        left.extend(connections(cluster, node)?);
        ensure!(left.is_empty(), "{node} still has\n{}", left.join("\n"));
        Ok(())
    })
}

/// Waits until the suite's nftables table is gone as well.
///
/// # Errors
/// The remaining state.
pub fn nothing_left(cluster: &Cluster, node: &Member) -> Result<()> {
    nothing_in_force(cluster, node)?;
    let tables = cluster.run(node, &["nft", "list", "tables"])?;
    ensure!(!tables.contains("netwrangler"), "{node} still has {tables}");
    Ok(())
}

/// The elements of our maps and sets that name a VIP, a pod or a gateway's destination.
fn elements(cluster: &Cluster, node: &Member) -> Result<Vec<String>> {
    let listed: Value = serde_json::from_str(&cluster.run(node, &["nft", "-j", "list", "ruleset"])?)?;
    let mut found = Vec::new();
    for object in listed["nftables"].as_array().into_iter().flatten() {
        for kind in ["map", "set"] {
            let part = &object[kind];
            // The cluster's networks remain from the last configuration. On their own they affect no packet.
            let cluster = part["name"].as_str().is_some_and(|name| name.starts_with("cluster-networks"));
            if part["table"] == "netwrangler" && !cluster && !part["elem"].is_null() {
                found.push(format!("{kind} {}: {}", part["name"], part["elem"]));
            }
        }
    }
    Ok(found)
}

/// Tracked connections to a VIP, or with one as their source. Unanswered ones do not count, because hosts may still
/// send packets for the VIP.
fn connections(cluster: &Cluster, node: &Member) -> Result<Vec<String>> {
    let mut tracked = cluster.run(node, &["conntrack", "-L"])?;
    tracked.push_str(&cluster.run(node, &["conntrack", "-L", "-f", "ipv6"])?);
    let ours = |line: &&str| {
        line.split_whitespace().filter_map(|word| word.split_once('=')).any(|(_, address)| {
            (address.starts_with("203.0.113.") || address.starts_with(LONG)) && !address.ends_with("254")
        })
    };
    Ok(tracked.lines().filter(|line| !line.contains("[UNREPLIED]")).filter(ours).map(str::to_owned).collect())
}
