//! Which addresses are worth a probe, and what the answers mean. It has no effects.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;
use litek8s_doctor::inspect::is_public;

use crate::facts::Facts;
use crate::file::{Machine, Role};

const MAX_CANDIDATES: usize = 8;

/// What a machine has found at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Reached,
    /// Nothing answered, or another device did.
    Silent,
    /// The name has no address on that machine.
    Unresolved,
    /// The address is known there, but no connection was tried.
    Untested,
}

/// Addresses with their answers, in the order of preference.
pub(super) type Answers = Vec<(String, Answer)>;

/// Reads the output of the script's `probe`.
pub(super) fn parse(addresses: &[String], output: &str) -> Answers {
    let answer =
        |address: &str| match output.lines().find_map(|it| it.strip_prefix(address)?.strip_prefix(' ')) {
            Some("reached") => Answer::Reached,
            Some("silent") => Answer::Silent,
            // A machine without IPv6 does not resolve an IPv6 address.
            Some("unresolved") if address.parse::<IpAddr>().is_ok() => Answer::Silent,
            Some("unresolved") => Answer::Unresolved,
            _ => Answer::Untested,
        };
    addresses.iter().map(|address| (address.clone(), answer(address))).collect()
}

/// Where a server may be reached, beginning with the `expected` address. `resolved` is what that is on the owner's computer.
pub(super) fn candidates(
    server: &Machine,
    facts: &Facts,
    expected: &str,
    resolved: &[IpAddr],
) -> Vec<String> {
    let mut candidates = vec![expected.to_owned()];
    if server.address.is_some() {
        return candidates;
    }
    let listen = server.setting("listen").or_else(|| facts.server_setting("listen"));
    let only = listen
        .and_then(|it| it.parse::<SocketAddr>().ok())
        .map(|it| it.ip())
        .filter(|ip| !ip.is_unspecified());
    let own = facts.default_source.into_iter().chain(facts.lans.iter().map(Ipv4Net::addr)).map(IpAddr::V4);
    let is_usable = |ip: &IpAddr| {
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        !ip.is_loopback() && !is_link_local && only.is_none_or(|only| only == *ip)
    };
    for address in resolved.iter().copied().chain(own).filter(is_usable).map(|ip| ip.to_string()) {
        if !candidates.contains(&address) && candidates.len() < MAX_CANDIDATES {
            candidates.push(address);
        }
    }
    candidates
}

/// The first address that may work. Unless the probe `is_conclusive`, silence is not held against an address.
pub(super) fn choose(answers: &Answers, is_conclusive: bool) -> Option<&(String, Answer)> {
    answers.iter().find(|(_, answer)| match answer {
        Answer::Reached | Answer::Untested => true,
        Answer::Silent => !is_conclusive,
        Answer::Unresolved => false,
    })
}

/// The message for a machine that reaches its server nowhere.
pub(super) fn advice(server: &str, port: &str, answers: &Answers) -> String {
    let tried = Vec::from_iter(answers.iter().map(|(address, answer)| match *answer == Answer::Unresolved {
        true => format!("{address} (which it cannot resolve)"),
        false => address.clone(),
    }));
    format!(
        "it does not reach the server {server} at {}. Give {server} an `address` that this machine reaches, or open \
         TCP port {port}: at your provider, and in the server's own firewall with the setting `open-port: {port}/tcp`",
        tried.join(", ")
    )
}

/// A machine's address on the server's network, if its default route uses a private address on another one. The
/// machines of VirtualBox are like that, and all have the same address on their default route.
pub(super) fn other_lan(machine: &Machine, facts: &Facts, server_ips: &[IpAddr]) -> Option<Ipv4Net> {
    let is_chosen = ["node-ip", "advertise-address"].iter().any(|key| machine.setting(key).is_some());
    if is_chosen
        || machine.role == Role::Witness
        || facts.default_source.is_some_and(|it| is_public(it.into()))
    {
        return None;
    }
    let has_server =
        |lan: &Ipv4Net| server_ips.iter().any(|ip| matches!(ip, IpAddr::V4(ip) if lan.contains(ip)));
    facts
        .lans
        .iter()
        .copied()
        .find(|lan| has_server(lan) && facts.default_source.is_none_or(|it| !lan.contains(&it)))
}

/// Whether some machine has reached `address`, and none has reached another one.
pub(super) fn is_only_one_reached(answers: &Answers, address: Ipv4Addr) -> bool {
    let mut reached = answers.iter().filter(|(_, answer)| *answer == Answer::Reached).peekable();
    reached.peek().is_some() && reached.all(|(it, _)| it.parse() == Ok(address))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::file::ClusterFile;

    fn server(keys: &str) -> Machine {
        let text = format!("{{name: x, machines: [{{name: a, ssh: a, role: server, {keys}}}]}}");
        ClusterFile::parse(&text, Path::new("")).unwrap().machines.remove(0)
    }

    fn facts(default_source: &str, lans: &[&str]) -> Facts {
        let lans = lans.iter().map(|lan| lan.parse().unwrap()).collect();
        Facts { default_source: default_source.parse().ok(), lans, ..Facts::default() }
    }

    fn answers(output: &str) -> Answers {
        parse(&Vec::from_iter(output.lines().map(|it| it.split(' ').next().unwrap().to_owned())), output)
    }

    #[test]
    fn an_address_in_the_file_is_the_only_candidate() {
        let facts = facts("10.0.2.15", &["10.0.2.15/24", "192.168.56.2/24"]);
        let resolved = ["192.168.56.2", "fe80::1", "127.0.1.1"].map(|ip| ip.parse().unwrap());
        let of = |keys| candidates(&server(keys), &facts, "pi.local", &resolved);
        assert_eq!(of(""), ["pi.local", "192.168.56.2", "10.0.2.15"]);
        assert_eq!(of("settings: {listen: '10.0.2.15:6443'}"), ["pi.local", "10.0.2.15"]);
        assert_eq!(of("address: pi.local"), ["pi.local"]);
    }

    #[test]
    fn silence_counts_only_where_something_should_have_answered() {
        let tried = answers("pi.local unresolved\n10.0.0.1 silent\n10.0.0.11 reached");
        let chosen = [true, false].map(|is_conclusive| choose(&tried, is_conclusive).unwrap().0.as_str());
        assert_eq!(chosen, ["10.0.0.11", "10.0.0.1"]);
        assert!(choose(&answers("pi.local untested"), true).is_some());
        let tried = answers("pi.local unresolved\nfd00::1 unresolved");
        assert_eq!(choose(&tried, true), None);
        assert!(
            advice("pi", "6443", &tried)
                .contains("pi.local (which it cannot resolve), fd00::1. Give pi an `address`")
        );
    }

    #[test]
    fn a_node_keeps_its_default_address_unless_that_is_shown_to_be_useless() {
        let server_ips = ["192.168.56.1".parse().unwrap()];
        let lan = |keys, source, lan| other_lan(&server(keys), &facts(source, &[lan]), &server_ips).is_some();
        assert!(lan("", "10.0.2.15", "192.168.56.2/24") && lan("", "none", "192.168.56.2/24"));
        assert!(!lan("", "192.168.56.3", "192.168.56.2/24"), "cable and Wi-Fi");
        assert!(!lan("", "10.0.2.15", "172.17.0.1/16"), "Docker's bridge");
        assert!(!lan("", "203.0.113.5", "192.168.56.2/24"), "a public address");
        assert!(!lan("settings: {node-ip: 10.0.2.15}", "10.0.2.15", "192.168.56.2/24"));

        let wins = |output| is_only_one_reached(&answers(output), Ipv4Addr::new(192, 168, 56, 2));
        assert!(wins("10.0.2.15 silent\n192.168.56.2 reached"));
        assert!(
            !wins("10.0.2.15 reached\n192.168.56.2 reached")
                && !wins("10.0.2.15 silent\n192.168.56.2 silent")
        );
    }
}
