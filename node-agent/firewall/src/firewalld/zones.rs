//! What the owner's zones open, from the output of `firewall-cmd --list-all-zones`. Pure.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::rules::{TCP, UDP};
use crate::ssh::port_range;

/// Connections to the machine that are allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opening {
    /// An address or a network, or whatever else firewalld takes as a source; `None` for all.
    pub source: Option<String>,
    /// The number of the IP protocol, and the ports; `None` for everything.
    pub ports: Option<(u8, RangeInclusive<u16>)>,
}

impl Opening {
    pub(super) fn has_tcp_port(&self, port: u16) -> bool {
        self.ports.as_ref().is_none_or(|(protocol, ports)| *protocol == TCP && ports.contains(&port))
    }
}

/// The listing of one zone or service.
#[derive(Debug, Clone, Copy)]
pub(super) struct Listing<'a>(pub(super) &'a str);

impl<'a> Listing<'a> {
    /// The zones in a listing of all.
    pub(super) fn split(all: &'a str) -> impl Iterator<Item = Self> {
        all.split("\n\n").map(|zone| Self(zone.trim())).filter(|zone| !zone.0.is_empty())
    }

    pub(super) fn name(self) -> &'a str {
        self.0.split_whitespace().next().unwrap_or_default()
    }

    /// The words after `KEY:`.
    pub(super) fn field(self, key: &str) -> Vec<&'a str> {
        let value = self.0.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(':'));
        value.unwrap_or_default().split_whitespace().collect()
    }

    /// Whether the zone has any source, or an interface that is not ours.
    pub(super) fn is_used(self) -> bool {
        !self.field("sources").is_empty()
            || self.field("interfaces").iter().any(|name| !name.starts_with("litek8s"))
    }

    /// The names of the services that the zone's openings depend on.
    pub(super) fn services(self) -> BTreeSet<&'a str> {
        let of_rules = self.accepting_rules().filter_map(|rule| attribute(rule, "service name"));
        self.field("services").into_iter().chain(of_rules).collect()
    }

    /// `ports_of` returns a service's ports, such as `22/tcp`.
    pub(super) fn openings(self, ports_of: impl Fn(&str) -> Vec<String>) -> Vec<Opening> {
        if self.field("target") == ["ACCEPT"] {
            return vec![Opening { source: None, ports: None }];
        }
        let listed = self.field("ports").into_iter().map(str::to_owned);
        let listed = listed.chain(self.field("services").into_iter().flat_map(&ports_of));
        let mut openings: Vec<_> = listed.filter_map(|ports| opening(None, &ports)).collect();
        for rule in self.accepting_rules() {
            let source = attribute(rule, "source address").or(attribute(rule, "source ipset"));
            if let Some((port, protocol)) = attribute(rule, " port port").zip(attribute(rule, "protocol")) {
                openings.extend(opening(source, &format!("{port}/{protocol}")));
            } else if let Some(service) = attribute(rule, "service name") {
                openings.extend(ports_of(service).iter().filter_map(|ports| opening(source, ports)));
            } else if source.is_some() && !["protocol", "icmp", "-port"].iter().any(|it| rule.contains(it)) {
                openings.push(Opening { source: source.map(str::to_owned), ports: None });
            }
        }
        openings
    }

    /// The rich rules that accept, without those whose conditions an [`Opening`] cannot express.
    fn accepting_rules(self) -> impl Iterator<Item = &'a str> {
        self.0.lines().map(str::trim).filter(|line| {
            let has = |word: &str| line.split(' ').any(|found| found == word);
            line.starts_with("rule ") && has("accept") && !has("NOT") && !line.contains(" mac=")
        })
    }
}

/// The value of `NAME="VALUE"` in a rich rule.
fn attribute<'a>(rule: &'a str, name: &str) -> Option<&'a str> {
    rule.split_once(&format!("{name}=\""))?.1.split('"').next()
}

/// `ports` is like `22/tcp` or `60000-61000/udp`.
pub(super) fn opening(source: Option<&str>, ports: &str) -> Option<Opening> {
    let (range, name) = ports.split_once('/')?;
    let (_, protocol) =
        [("tcp", TCP), ("udp", UDP), ("sctp", 132)].into_iter().find(|(known, _)| *known == name)?;
    Some(Opening { source: source.map(str::to_owned), ports: Some((protocol, port_range(range, '-')?)) })
}
