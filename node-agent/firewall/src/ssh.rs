//! Finds the ports of the machine's SSH server, and whether the owner's rules let anybody connect to them. It errs
//! towards yes: the answer opens SSH only to servers, which have root on every node anyway.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use serde_json::Value;

use crate::host::Host;

const DEFAULT_PORT: u16 = 22;
const LOOPBACK: [&str; 4] = ["lo", "127.0.0.0/8", "127.0.0.1/32", "::1/128"];

/// The ports in sshd_config(5). `sshd -T` fails until a socket-activated sshd has had its first client.
pub(crate) fn ports(host: &dyn Host) -> BTreeSet<u16> {
    let included = fs::read_dir(host.file("/etc/ssh/sshd_config.d")).into_iter().flatten().flatten();
    let included =
        included.map(|entry| entry.path()).filter(|path| path.extension() == Some("conf".as_ref()));
    let files = included.chain([host.file("/etc/ssh/sshd_config")]);
    configured_ports(&files.filter_map(|file| fs::read_to_string(file).ok()).collect::<Vec<_>>().join("\n"))
}

fn configured_ports(configuration: &str) -> BTreeSet<u16> {
    let (mut ports, mut of_addresses) = (BTreeSet::new(), Vec::new());
    for line in configuration.lines() {
        let mut words = line.split([' ', '\t', '=']).filter(|word| !word.is_empty());
        let (Some(keyword), Some(value)) = (words.next(), words.next()) else { continue };
        if keyword.eq_ignore_ascii_case("Port") {
            ports.extend(value.parse::<u16>().ok());
        } else if keyword.eq_ignore_ascii_case("ListenAddress") {
            of_addresses.extend(value.parse::<SocketAddr>().ok().map(|address| address.port()));
        }
    }
    if ports.is_empty() {
        ports.insert(DEFAULT_PORT);
    }
    ports.extend(of_addresses);
    ports
}

/// What a rule does with some new TCP connections from other machines.
#[derive(Debug, Clone, Default)]
pub(crate) struct Passage {
    /// `None` for all ports, and for a set that is not listed.
    ports: Option<Vec<RangeInclusive<u16>>>,
    /// The chain in which they continue; `None` if they are accepted.
    pub(crate) target: Option<String>,
}

impl Passage {
    pub(crate) fn has_port(&self, port: u16) -> bool {
        self.ports.as_ref().is_none_or(|ranges| ranges.iter().any(|range| range.contains(&port)))
    }

    /// From the words of a rule of iptables; `None` if it matches no such connection, or has no target.
    pub(crate) fn of_iptables(words: &[String]) -> Option<Self> {
        let (mut words, mut ports) = (words.iter().map(String::as_str), None);
        while let Some(option) = words.next() {
            let is_possible = match option {
                // The value of a negated option is no option, and is skipped next.
                "!" | "--comment" => words.next().is_some(),
                "-i" | "-s" | "-d" => !LOOPBACK.contains(&words.next()?),
                "-p" => words.next()? == "tcp",
                "--state" | "--ctstate" => words.next()?.contains("NEW"),
                "--dport" | "--dports" => {
                    ports = words.next()?.split(',').map(|text| port_range(text, ':')).collect();
                    true
                }
                "-j" | "-g" => {
                    let target = Some(words.next()?).filter(|target| *target != "ACCEPT");
                    return Some(Self { ports, target: target.map(str::to_owned) });
                }
                _ => true,
            };
            if !is_possible {
                break;
            }
        }
        None
    }

    /// From the statements of a rule of nft. A verdict map has one for each element.
    pub(crate) fn of_nft(statements: &[Value]) -> Vec<Self> {
        let mut passage = Self::default();
        for statement in statements {
            if let Some(condition) = statement.get("match").filter(|condition| condition["op"] != "!=") {
                let Some(narrower) = passage.matching(&condition["left"], &condition["right"]) else { break };
                passage = narrower;
            } else if let Some(map) = statement.get("vmap") {
                let Some(elements) = map["data"]["set"].as_array() else { return vec![passage] };
                let of_element =
                    |element: &Value| passage.clone().matching(&map["key"], &element[0])?.ending(&element[1]);
                return elements.iter().filter_map(of_element).collect();
            } else if let Some(ended) = passage.clone().ending(statement) {
                return vec![ended];
            }
        }
        Vec::new()
    }

    /// `None` if no such connection has `right` as its `left`.
    fn matching(mut self, left: &Value, right: &Value) -> Option<Self> {
        let values = nft_values(right);
        let has = |name: &str| {
            values.iter().any(|value| value.as_str().is_none_or(|text| text == name || text.starts_with('@')))
        };
        let header = left["payload"]["protocol"].as_str();
        let key = [&left["payload"]["field"], &left["meta"]["key"], &left["ct"]["key"]];
        let is_possible = match key.into_iter().find_map(Value::as_str) {
            _ if header.is_some_and(|name| !["ether", "ip", "ip6", "tcp", "th"].contains(&name)) => false,
            Some("iif" | "iifname") => right != "lo",
            Some("l4proto" | "nexthdr") => has("tcp"),
            Some("protocol") if header == Some("ip") => has("tcp"),
            Some("state") => has("new"),
            Some("dport") => {
                self.ports = values.iter().map(nft_port_range).collect();
                true
            }
            _ => true,
        };
        is_possible.then_some(self)
    }

    /// `None` unless the statement accepts, or leads to a chain.
    fn ending(self, statement: &Value) -> Option<Self> {
        let target = statement.get("jump").or(statement.get("goto")).and_then(|to| to["target"].as_str());
        (target.is_some() || statement.get("accept").is_some())
            .then(|| Self { target: target.map(str::to_owned), ..self })
    }
}

/// `22`, or two numbers with this separator.
pub(crate) fn port_range(text: &str, separator: char) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once(separator).unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// The values on the right side of a match: one, a list of flags, or an anonymous set.
pub(crate) fn nft_values(right: &Value) -> &[Value] {
    right.get("set").unwrap_or(right).as_array().map_or(std::slice::from_ref(right), Vec::as_slice)
}

fn nft_port_range(value: &Value) -> Option<RangeInclusive<u16>> {
    let port = |value: &Value| u16::try_from(value.as_u64()?).ok();
    match value.get("range") {
        Some(ends) => Some(port(&ends[0])?..=port(&ends[1])?),
        None => port(value).map(|port| port..=port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_port_holds_until_a_line_names_another() {
        for (configuration, expected) in [
            ("", &[22][..]),
            ("#Port 2200\nListenAddress 0.0.0.0", &[22]),
            ("port\t2222\nPort=443", &[443, 2222]),
            ("ListenAddress [::]:2222", &[22, 2222]),
        ] {
            assert_eq!(Vec::from_iter(configured_ports(configuration)), expected, "{configuration}");
        }
    }
}
