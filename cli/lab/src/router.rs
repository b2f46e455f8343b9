//! The nftables rules of a home's router: the common kinds of NAT, and port forwarding.

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, bail};
use litek8s_kernel::Netns;

use crate::{Home, Member, Nat, Topology, network};

/// The router's nftables table. `eth0` leads outside, and `eth1` into the home.
const TABLE: &str = "dev-home";

/// The rules in the syntax of `nft`.
pub(crate) fn rules(home: &Home) -> String {
    let mut text = format!("table ip {TABLE} {{\nmap forwards {{ type inet_service : ipv4_addr; }}\n");
    let mut chain = |name: &str, kind: &str, hook: &str, rules: &[&str]| {
        let rules = rules.join("\n");
        let _ = writeln!(text, "chain {name} {{ type {kind} hook {hook}; policy accept;\n{rules}\n}}");
    };
    chain(
        "forwarded",
        "nat",
        "prerouting priority dstnat",
        &["iifname eth0 fib daddr type local dnat to udp dport map @forwards"],
    );
    let masquerade = match home.nat {
        Nat::PortRestricted | Nat::FullCone => "oifname eth0 masquerade",
        Nat::Random => "oifname eth0 masquerade random",
        Nat::FullyRandom => "oifname eth0 masquerade fully-random",
        Nat::Firewall => "",
    };
    chain("leaving", "nat", "postrouting priority srcnat", &[masquerade]);
    // Connections from outside are only accepted on forwarded ports.
    chain(
        "inward",
        "filter",
        "forward priority filter",
        &["iifname eth0 ct state new ct status ! dnat drop"],
    );
    if !home.accepts_input {
        // A packet that is dropped here never gets a confirmed conntrack entry, so it does not occupy a port that a
        // node inside may need.
        chain("own", "filter", "input priority filter", &["iifname eth0 ct state new drop"]);
    }
    if let Some(part) = home.drops {
        chain("lossy", "filter", "forward priority filter - 1", &[&format!("{} drop", part.matches())]);
    }
    text.push('}');
    if home.nat == Nat::FullCone {
        text.push_str(&cone());
    }
    if home.ipv6 {
        text.push_str(&firewall_v6(home));
    }
    text
}

/// IPv6 is not translated, but connections from outside are dropped (RFC 6092).
fn firewall_v6(home: &Home) -> String {
    let lossy = home.drops.map(|part| format!("{} drop;", part.matches())).unwrap_or_default();
    format!(
        "\ntable ip6 {TABLE} {{
chain inward {{ type filter hook forward priority filter; {lossy} iifname eth0 ct state new drop; }}
}}"
    )
}

/// Full cone NAT: all packets to a port go to the node that first sent from it. Linux has no such NAT, so a map from
/// ports to nodes implements it.
fn cone() -> String {
    format!(
        "\ntable ip {TABLE} {{
map owners {{ type inet_service : ipv4_addr . inet_service; size 65535; flags dynamic; }}
chain noted {{ type nat hook postrouting priority srcnat - 1; oifname eth0 add @owners {{ udp sport : ip saddr . udp sport }}; }}
chain owned {{ type nat hook prerouting priority dstnat + 1; iifname eth0 fib daddr type local dnat to udp dport map @owners; }}
}}"
    )
}

/// Forwards a UDP port of the router's outer address to a node behind it. `None` removes the forwarding.
pub(crate) fn forward(topology: &Topology, home: &Member, port: u16, to: Option<Ipv4Addr>) -> Result<()> {
    let router = network::open(topology, home)?;
    let forwarded = nft(&router, &format!("get element ip {TABLE} forwards {{ {port} }}")).is_ok();
    if forwarded {
        nft(&router, &format!("delete element ip {TABLE} forwards {{ {port} }}"))?;
    }
    match to {
        Some(to) => nft(&router, &format!("add element ip {TABLE} forwards {{ {port} : {to} }}")),
        None => Ok(()),
    }
}

/// Runs `nft` in a namespace.
pub(crate) fn nft(namespace: &Netns, command: &str) -> Result<()> {
    let output = namespace.command("nft")?.arg(command).output().context("run nft (package nftables)")?;
    if output.status.success() {
        return Ok(());
    }
    bail!("nft {command}: {}", String::from_utf8_lossy(&output.stderr).trim())
}

#[cfg(test)]
mod tests;
