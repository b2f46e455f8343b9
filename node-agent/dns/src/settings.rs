//! The ConfigMap `kube-system/litek8s-dns`: forwarders by zone, static hosts, and rewrites. Pure.

pub(crate) mod corefile;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::index::{Index, Key};
use crate::name;
use crate::objects::Host;
use crate::sockets::PORT;

pub(crate) const NAMESPACE: &str = "kube-system";
pub(crate) const NAME: &str = "litek8s-dns";

const MAX_ZONES: usize = 256;
pub(crate) const MAX_SERVERS: usize = 8;
const MAX_HOSTS: usize = 10_000;
const MAX_REWRITES: usize = 1000;
const MAX_HOST_ADDRESSES: usize = 64;
/// The most characters of the user's text that an error repeats.
const MAX_QUOTED: usize = 80;

/// Name servers in the order in which they are asked.
pub(crate) type Servers = Arc<[SocketAddr]>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// By zone. Those of the root replace the host's resolvers.
    forwarders: BTreeMap<String, Servers>,
    pub(crate) hosts: Index<Host>,
    /// The name that answers for each of these names. `*.DOMAIN` stands for all names below a domain.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    rewrites: BTreeMap<String, String>,
}

/// The first mistake in the ConfigMap.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("unknown key {0}: the keys are \"forwarders\", \"hosts\" and \"rewrites\"")]
    UnknownKey(String),
    #[error("{key}, line {line}: {problem}")]
    Line { key: &'static str, line: usize, problem: String },
}

impl Settings {
    /// Reads the ConfigMap's data for a cluster with this domain, whose DNS is at `own`.
    pub(crate) fn parse(
        data: &BTreeMap<String, String>,
        domain: &str,
        own: &[IpAddr],
    ) -> Result<Self, SettingsError> {
        if let Some(key) =
            data.keys().find(|key| !matches!(key.as_str(), "forwarders" | "hosts" | "rewrites"))
        {
            return Err(SettingsError::UnknownKey(quoted(key)));
        }
        let (mut forwarders, mut hosts) = (BTreeMap::new(), BTreeMap::new());
        each_line(data, "forwarders", |zone, servers| {
            add_forwarder(&mut forwarders, zone, servers, domain, own)
        })?;
        each_line(data, "hosts", |address, names| add_host(&mut hosts, address, names, domain))?;
        let mut rewrites = BTreeMap::new();
        each_line(data, "rewrites", |name, targets| add_rewrite(&mut rewrites, name, targets, domain))?;
        Ok(Self { forwarders, hosts: hosts.into(), rewrites })
    }

    pub(crate) fn has_rewrites(&self) -> bool {
        !self.rewrites.is_empty()
    }

    /// The name that answers for `name`, here or else in `fallback`. The most specific entry counts.
    pub(crate) fn rewrite_of<'a>(&'a self, name: &str, fallback: &'a Self) -> Option<&'a str> {
        if !self.has_rewrites() && !fallback.has_rewrites() {
            return None;
        }
        let wildcards = name::ancestors(name).skip(1).map(|domain| format!("*.{domain}"));
        let mut keys = [name.to_owned()].into_iter().chain(wildcards);
        let target = keys.find_map(|key| self.rewrites.get(&key).or_else(|| fallback.rewrites.get(&key)));
        target.map(String::as_str).filter(|target| *target != name)
    }

    /// The forwarders of the smallest zone that contains the name, here or else in `fallback`.
    pub(crate) fn forwarders_of<'a>(&'a self, name: &str, fallback: &'a Self) -> Option<&'a Servers> {
        name::ancestors(name)
            .find_map(|zone| self.forwarders.get(zone).or_else(|| fallback.forwarders.get(zone)))
    }
}

/// Passes the first word and the other words of each line that is not empty or a comment.
fn each_line(
    data: &BTreeMap<String, String>,
    key: &'static str,
    mut read: impl FnMut(&str, &[&str]) -> Result<(), String>,
) -> Result<(), SettingsError> {
    for (text, line) in data.get(key).into_iter().flat_map(|text| text.lines()).zip(1..) {
        // dnsmasq and Pi-hole write a server's port as `ADDRESS#PORT`.
        let is_port = |at: &usize| {
            key == "forwarders"
                && text[..*at].ends_with(|before: char| !before.is_whitespace())
                && text[at + 1..].starts_with(|after: char| after.is_ascii_digit())
        };
        let comment = text.match_indices('#').map(|(at, _)| at).find(|at| !is_port(at));
        let words: Vec<&str> = text[..comment.unwrap_or(text.len())].split_whitespace().collect();
        if let [first, rest @ ..] = words.as_slice() {
            read(first, rest).map_err(|problem| SettingsError::Line { key, line, problem })?;
        }
    }
    Ok(())
}

fn add_forwarder(
    forwarders: &mut BTreeMap<String, Servers>,
    zone: &str,
    servers: &[&str],
    domain: &str,
    own: &[IpAddr],
) -> Result<(), String> {
    if !(1..=MAX_SERVERS).contains(&servers.len()) || zone.parse::<IpAddr>().is_ok() {
        return Err(format!(
            "write a zone and 1 to {MAX_SERVERS} servers, such as \"corp.example 192.0.2.53\""
        ));
    }
    let key = if zone == "." { String::new() } else { outside_name(zone, domain)? };
    let servers = servers.iter().map(|text| server(text, own)).collect::<Result<_, _>>()?;
    if forwarders.insert(key, servers).is_some() {
        return Err(format!("the zone {} is already listed: put all its servers on one line", quoted(zone)));
    }
    if forwarders.len() > MAX_ZONES {
        return Err(format!("there are more than {MAX_ZONES} zones"));
    }
    Ok(())
}

fn server(text: &str, own: &[IpAddr]) -> Result<SocketAddr, String> {
    let server = match text.split_once('#') {
        Some((address, port)) => {
            address.parse::<IpAddr>().ok().zip(port.parse::<u16>().ok()).map(SocketAddr::from)
        }
        None => text.parse().or_else(|_| text.parse().map(|address| SocketAddr::new(address, PORT))).ok(),
    };
    let usable = |server: &SocketAddr| {
        server.port() != 0 && !server.ip().is_unspecified() && !server.ip().is_multicast()
    };
    match server.filter(usable) {
        Some(server) if own.contains(&server.ip()) => {
            Err(format!("{server} is the cluster's DNS itself: queries would loop"))
        }
        Some(server) => Ok(server),
        None => Err(format!("{} is not a server: write ADDRESS, ADDRESS:PORT or [IPV6]:PORT", quoted(text))),
    }
}

fn add_host(
    hosts: &mut BTreeMap<Key, Host>,
    address: &str,
    names: &[&str],
    domain: &str,
) -> Result<(), String> {
    // The hosts file of macOS and block lists have `fe80::1%lo0`. No DNS record can name an interface.
    if address.split_once('%').is_some_and(|(address, _zone)| address.parse::<Ipv6Addr>().is_ok()) {
        return Ok(());
    }
    let address: IpAddr = match address.parse() {
        Ok(address) if !names.is_empty() => address,
        _ => return Err("write an address and its names, such as \"192.0.2.7 nas.example\"".to_owned()),
    };
    for name in names {
        let Host(addresses) = hosts.entry(outside_name(name, domain)?.into()).or_default();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
        if addresses.len() > MAX_HOST_ADDRESSES {
            return Err(format!("{} has more than {MAX_HOST_ADDRESSES} addresses", quoted(name)));
        }
        if hosts.len() > MAX_HOSTS {
            return Err(format!("there are more than {MAX_HOSTS} names"));
        }
    }
    Ok(())
}

fn add_rewrite(
    rewrites: &mut BTreeMap<String, String>,
    name: &str,
    targets: &[&str],
    domain: &str,
) -> Result<(), String> {
    let [target] = targets else {
        return Err(format!("write a name and its target, such as \"app.example web.shop.svc.{domain}\""));
    };
    let key = match name.strip_prefix("*.") {
        Some(parent) => format!("*.{}", outside_name(parent, domain)?),
        None => outside_name(name, domain)?,
    };
    let Some(target) = name::normalize(target).filter(|_| target.parse::<IpAddr>().is_err()) else {
        return Err(format!("{} is not a domain name: for an address, use \"hosts\"", quoted(target)));
    };
    if rewrites.contains_key(&key) {
        return Err(format!("{} is already rewritten", quoted(name)));
    }
    if rewrites.len() == MAX_REWRITES {
        return Err(format!("there are more than {MAX_REWRITES} rewrites"));
    }
    rewrites.insert(key, target);
    Ok(())
}

fn outside_name(text: &str, domain: &str) -> Result<String, String> {
    match name::normalize(text) {
        Some(name) if name::relative(&name, domain).is_some() => {
            Err(format!("{} is in the cluster's zone {domain}, whose names come from Services", quoted(text)))
        }
        Some(name) => Ok(name),
        None => Err(format!("{} is not a domain name: use letters, digits, '-', '_' and dots", quoted(text))),
    }
}

fn quoted(text: &str) -> String {
    format!("{:?}", &text[..text.floor_char_boundary(MAX_QUOTED)])
}

#[cfg(test)]
mod tests {
    use proptest::{prop_assert, proptest};

    use super::*;
    use crate::fixtures::seeded;

    fn parse(key: &str, text: &str) -> Result<Settings, SettingsError> {
        Settings::parse(
            &[(key.to_owned(), text.to_owned())].into(),
            "cluster.local",
            &[[10, 43, 0, 10].into()],
        )
    }

    #[test]
    fn the_smallest_zone_has_the_forwarders() {
        let text = "# zones\nCorp.Example. 192.0.2.1 [fd00::1]:5353 # two\n\nlab.corp.example fd00::2\n";
        let settings = parse("forwarders", text).unwrap();
        let fallback =
            parse("forwarders", "corp.example ::1\npi.corp.example 127.0.0.54#5335 ::1#54 #53").unwrap();
        let of = |name| settings.forwarders_of(name, &fallback).map(|servers| format!("{servers:?}"));
        assert_eq!(of("a.corp.example").unwrap(), "[192.0.2.1:53, [fd00::1]:5353]");
        assert_eq!(of("lab.corp.example").unwrap(), "[[fd00::2]:53]");
        assert_eq!(of("pi.corp.example").unwrap(), "[127.0.0.54:5335, [::1]:54]");
        assert_eq!(of("mycorp.example"), None);
        assert!(
            parse("forwarders", ". 192.0.2.1").unwrap().forwarders_of("any.example", &fallback).is_some()
        );
    }

    #[test]
    fn an_address_of_one_interface_is_left_out() {
        let pasted = parse("hosts", "fe80::1%lo0 localhost\n192.0.2.7 nas").unwrap();
        assert_eq!(pasted, parse("hosts", "192.0.2.7 nas").unwrap());
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        let many: String = (0..=MAX_HOSTS).map(|number| format!("192.0.2.1 host-{number}\n")).collect();
        let cases = [
            ("Corefile", "", "unknown key \"Corefile\""),
            ("forwarders", "\ncorp.example", "forwarders, line 2: write a zone and 1 to 8 servers"),
            ("forwarders", "192.0.2.1 corp.example", "write a zone"),
            ("forwarders", "a dns.example", "\"dns.example\" is not a server"),
            ("forwarders", "a 192.0.2.1#99999", "is not a server"),
            ("forwarders", "a 0.0.0.0", "is not a server"),
            ("forwarders", "a 10.43.0.10", "the cluster's DNS itself"),
            ("forwarders", "a 192.0.2.1\nA. 192.0.2.2", "line 2: the zone \"A.\" is already listed"),
            ("forwarders", "svc.cluster.local 192.0.2.1", "is in the cluster's zone"),
            ("hosts", "nas 192.0.2.7", "hosts, line 1: write an address and its names"),
            ("hosts", "192.0.2.7 *.example", "\"*.example\" is not a domain name"),
            ("rewrites", "app.example", "rewrites, line 1: write a name and its target"),
            ("rewrites", "app.example 192.0.2.7", "for an address, use \"hosts\""),
            ("rewrites", "a.*.example b", "is not a domain name"),
            ("rewrites", "a b\nA. c", "line 2: \"A.\" is already rewritten"),
            ("hosts", &many, "line 10001: there are more than 10000 names"),
        ];
        for (key, text, expected) in cases {
            let error = parse(key, text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    proptest! {
        #![proptest_config(seeded(1000))]

        #[test]
        fn any_text_is_accepted_or_refused_briefly(
            key in "forwarders|hosts|rewrites",
            text in r"((192\.0\.2\.[0-9]{1,3}|\[?fd00::[0-9]\]?|[a-c.]{1,70}|\PC{0,99})(:[0-9]{1,6})?[ \n#]){0,6}",
        ) {
            match parse(&key, &text) {
                Ok(settings) => prop_assert!(
                    serde_json::from_str::<Settings>(&serde_json::to_string(&settings)?)? == settings
                ),
                Err(error) => prop_assert!(error.to_string().len() < 1024),
            }
        }
    }
}
