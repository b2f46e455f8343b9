//! k3s' ConfigMap `kube-system/coredns-custom`. Its `forward`, `hosts` and `rewrite name` are followed, and whatever else would change an
//! answer is reported. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{Servers, Settings, add_forwarder, add_host, add_rewrite, quoted};
use crate::index::Key;
use crate::name;
use crate::objects::Host;

pub(crate) const NAME: &str = "coredns-custom";
/// The server puts it on the Service `kube-dns` while the ConfigMap exists.
pub(crate) const ANNOTATION: &str = "litek8s.dev/coredns-custom";

/// Plugins, and options of `forward` and `hosts`, that do not decide what a name resolves to.
const TUNING: &str = "cache debug errors health loadbalance log loop prometheus ready reload \
                      expire health_check max_concurrent max_fails policy prefer_udp fallthrough no_reverse ttl";
const MAX_DEPTH: usize = 8;
const MAX_BLOCK_ZONES: usize = 32;
const MAX_REPORTED: usize = 5;

/// A line, with the block that it opens.
#[derive(Default)]
struct Directive<'a> {
    line: usize,
    name: &'a str,
    arguments: Vec<&'a str>,
    block: Vec<Self>,
}

#[derive(Default)]
struct Reader<'a> {
    domain: &'a str,
    own: &'a [IpAddr],
    key: &'a str,
    forwarders: BTreeMap<String, Servers>,
    hosts: BTreeMap<Key, Host>,
    rewrites: BTreeMap<String, String>,
    /// The zones that are forwarded to the node's resolvers, with their keys and lines.
    to_node: Vec<(String, &'a str, usize)>,
    skipped: Vec<String>,
}

/// What nodes would not follow of the data of a ConfigMap `coredns-custom`; `None` if they follow all of it.
pub fn check_coredns_custom(data: &BTreeMap<String, String>) -> Option<String> {
    parse(data, "cluster.local", &[]).1
}

/// What is followed, and a message about the rest.
pub(crate) fn parse(
    data: &BTreeMap<String, String>,
    domain: &str,
    own: &[IpAddr],
) -> (Settings, Option<String>) {
    let mut reader = Reader { domain, own, ..Reader::default() };
    for (key, text) in data {
        reader.key = key;
        match (key.rsplit('.').next(), directives(text)) {
            (Some("server"), Ok(blocks)) => blocks.iter().for_each(|block| reader.server(block)),
            (Some("override"), Ok(plugins)) => reader.plugins(&plugins, &[String::new()]),
            (Some("server" | "override"), Err(line)) => reader.skip(line, "the braces do not match"),
            _ => reader.skip(1, "only keys that end in .server or .override are read"),
        }
    }
    // The node's resolvers get only the names without a forwarder.
    for (zone, key, line) in std::mem::take(&mut reader.to_node) {
        if reader.forwarders.keys().any(|larger| contains(larger, &zone)) {
            reader.key = key;
            reader
                .skip(line, "another forwarder has this zone: write addresses in place of /etc/resolv.conf");
        }
    }
    let Reader { forwarders, hosts, rewrites, mut skipped, .. } = reader;
    if skipped.len() > MAX_REPORTED {
        let more = skipped.split_off(MAX_REPORTED).len();
        skipped.push(format!("and {more} more"));
    }
    (
        Settings { forwarders, hosts: hosts.into(), rewrites },
        (!skipped.is_empty()).then(|| skipped.join("; ")),
    )
}

/// The error is the line of a brace without its partner.
fn directives(text: &str) -> Result<Vec<Directive<'_>>, usize> {
    let (mut outer, mut current) = (Vec::<Vec<Directive<'_>>>::new(), Vec::<Directive<'_>>::new());
    for (text, line) in text.lines().zip(1..) {
        for word in text.split('#').next().unwrap_or_default().split_whitespace() {
            match (word, current.last_mut()) {
                ("{", Some(_)) if outer.len() < MAX_DEPTH => outer.push(std::mem::take(&mut current)),
                ("{", _) => return Err(line),
                ("}", _) => {
                    let block = std::mem::replace(&mut current, outer.pop().ok_or(line)?);
                    current.last_mut().ok_or(line)?.block = block;
                }
                (_, Some(last)) if last.line == line && last.block.is_empty() => last.arguments.push(word),
                _ => current.push(Directive { line, name: word, ..Directive::default() }),
            }
        }
    }
    match outer.last().and_then(|unclosed| unclosed.last()) {
        Some(unclosed) => Err(unclosed.line),
        None => Ok(current),
    }
}

/// The root is the empty text.
fn zone(text: &str) -> Result<String, String> {
    match text.trim_end_matches(',').trim_start_matches("dns://").trim_end_matches(":53") {
        "." | "" => Ok(String::new()),
        zone => name::normalize(zone).ok_or_else(|| format!("{} is not a zone on port 53", quoted(text))),
    }
}

fn contains(zone: &str, name: &str) -> bool {
    name::ancestors(name).any(|ancestor| ancestor == zone)
}

/// The name or wildcard that a regular expression stands for, if it is that simple.
fn name_of_regex(pattern: &str) -> Option<String> {
    let pattern =
        pattern.trim_start_matches('^').trim_end_matches('$').trim_end_matches("\\.?").replace("\\.", ".");
    match ["(.*).", "(.+).", ".*.", ".+."].into_iter().find_map(|prefix| pattern.strip_prefix(prefix)) {
        Some(domain) => name::normalize(domain).map(|domain| format!("*.{domain}")),
        None => name::normalize(&pattern),
    }
}

fn without_tuning<'a, 'b>(block: &'a [Directive<'b>]) -> impl Iterator<Item = &'a Directive<'b>> {
    block.iter().filter(|directive| !TUNING.split(' ').any(|name| name == directive.name))
}

impl Reader<'_> {
    fn skip(&mut self, line: usize, problem: &str) {
        self.skipped.push(format!("{}, line {line}: {problem}", self.key));
    }

    fn server(&mut self, server: &Directive<'_>) {
        let zones = std::iter::once(server.name).chain(server.arguments.iter().copied());
        match zones.map(zone).collect::<Result<Vec<_>, _>>() {
            Ok(zones) if server.block.is_empty() || zones.len() > MAX_BLOCK_ZONES => {
                self.skip(server.line, &format!("expected up to {MAX_BLOCK_ZONES} zones and a block"));
            }
            Ok(zones) => self.plugins(&server.block, &zones),
            Err(problem) => self.skip(server.line, &problem),
        }
    }

    fn plugins(&mut self, plugins: &[Directive<'_>], zones: &[String]) {
        for plugin in without_tuning(plugins) {
            let followed = match plugin.name {
                "forward" => self.forward(plugin, zones),
                "hosts" => self.hosts(plugin, zones),
                "rewrite" => self.rewrite(plugin, zones),
                other => Err(format!("the plugin {} is not supported", quoted(other))),
            };
            if let Err(problem) = followed {
                self.skip(plugin.line, &problem);
            }
        }
    }

    fn forward(&mut self, plugin: &Directive<'_>, zones: &[String]) -> Result<(), String> {
        if let Some(option) = without_tuning(&plugin.block).next() {
            return Err(format!("forward with {} is not supported", quoted(option.name)));
        }
        let (from, servers) = plugin.arguments.split_first().ok_or("expected `forward ZONE SERVER...`")?;
        let from = zone(from)?;
        let servers: Vec<&str> = servers.iter().map(|server| server.trim_start_matches("dns://")).collect();
        for zone in zones.iter().filter(|zone| contains(zone, &from) || contains(&from, zone)) {
            let smaller = if zone.len() > from.len() { zone } else { &from };
            if servers == ["/etc/resolv.conf"] {
                self.to_node.push((smaller.clone(), self.key, plugin.line));
            } else {
                add_forwarder(&mut self.forwarders, &format!("{smaller}."), &servers, self.domain, self.own)?;
            }
        }
        Ok(())
    }

    /// The rules for answers are not needed, because the answer is an alias.
    fn rewrite(&mut self, plugin: &Directive<'_>, zones: &[String]) -> Result<(), String> {
        let in_block = plugin
            .block
            .iter()
            .flat_map(|rule| [rule.name].into_iter().chain(rule.arguments.iter().copied()));
        let words = plugin
            .arguments
            .iter()
            .copied()
            .chain(in_block)
            .skip_while(|word| matches!(*word, "stop" | "continue"));
        let (name, target) = match words.take_while(|word| *word != "answer").collect::<Vec<_>>()[..] {
            ["name", name, target] | ["name", "exact", name, target] => (Some(name.to_owned()), target),
            ["name", "regex", pattern, target] if !target.contains('{') => (name_of_regex(pattern), target),
            _ => (None, ""),
        };
        let name = name.ok_or(
            "only `rewrite name NAME TARGET` and `rewrite name regex (.*)\\.DOMAIN TARGET` are supported",
        )?;
        if !zones.iter().any(|zone| contains(zone, &name.trim_end_matches('.').to_ascii_lowercase())) {
            return Err(format!("{} is not in the block's zone", quoted(&name)));
        }
        add_rewrite(&mut self.rewrites, &name, &[target], self.domain)
    }

    fn hosts(&mut self, plugin: &Directive<'_>, zones: &[String]) -> Result<(), String> {
        let is_served = |text: &&str| {
            name::normalize(text).is_none_or(|name| zones.iter().any(|zone| contains(zone, &name)))
        };
        for entry in without_tuning(&plugin.block) {
            let names: Vec<&str> = entry.arguments.iter().copied().filter(is_served).collect();
            if names.is_empty() {
                self.skip(entry.line, "expected an address and a name in the block's zone");
            } else if let Err(problem) = add_host(&mut self.hosts, entry.name, &names, self.domain) {
                self.skip(entry.line, &problem);
            }
        }
        // k3s writes the names of the nodes there, and those are answered anyway.
        match plugin.arguments.first().filter(|file| **file != "/etc/coredns/NodeHosts") {
            Some(file) => Err(format!("the file {} is not read", quoted(file))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect()
    }

    #[test]
    fn forward_and_hosts_mean_the_same_as_our_own_settings() {
        let home = "home.test:53, lan {\r\n errors\n cache 30\n hosts { # mine\n  192.0.2.7 nas.home.test other.example\n  \
                    fallthrough\n }\n forward . 192.0.2.1 dns://192.0.2.2:5335 { policy sequential }\n}";
        let custom = data(&[
            ("home.server", home),
            ("a.override", "forward corp.example fd00::1\nforward . 192.0.2.9"),
        ]);
        let forwarders = "home.test 192.0.2.1 192.0.2.2:5335\nlan 192.0.2.1 192.0.2.2:5335\ncorp.example fd00::1\n. 192.0.2.9";
        let own = data(&[("forwarders", forwarders), ("hosts", "192.0.2.7 nas.home.test")]);
        assert_eq!(
            parse(&custom, "cluster.local", &[]),
            (Settings::parse(&own, "cluster.local", &[]).unwrap(), None)
        );
    }

    #[test]
    fn the_usual_forms_of_rewrite_mean_the_same_as_our_own_settings() {
        let text = "rewrite name a.example web.ns.svc.cluster.local\nrewrite stop name exact B.example. b answer auto\n\
                    rewrite stop {\n name regex (.*)\\.c\\.example\\.$ c.\n answer auto\n}";
        let own = data(&[("rewrites", "a.example web.ns.svc.cluster.local\nb.example b\n*.c.example c")]);
        let expected = Settings::parse(&own, "cluster.local", &[]).unwrap();
        assert_eq!(parse(&data(&[("a.override", text)]), "cluster.local", &[]), (expected, None));
    }

    #[test]
    fn a_zone_of_the_nodes_resolvers_is_reported_if_a_forwarder_takes_it() {
        let lan = ("a.server", "lan {\nforward . /etc/resolv.conf\n}");
        assert_eq!(check_coredns_custom(&data(&[lan])), None);
        let skipped = check_coredns_custom(&data(&[lan, ("b.override", "forward . 192.0.2.9")])).unwrap();
        assert!(skipped.starts_with("a.server, line 2: another forwarder"), "{skipped}");
    }

    #[test]
    fn the_rest_is_named_with_its_line_and_not_followed() {
        for (key, text, expected) in [
            ("a.override", "log\ntemplate IN A", "a.override, line 2: the plugin \"template\""),
            ("a.override", "rewrite name suffix .a .b", "only `rewrite name NAME TARGET`"),
            ("a.override", "rewrite name regex (.*)\\.a {1}.b", "only `rewrite name NAME TARGET`"),
            ("a.override", "rewrite name regex (a|b)\\.c d", "only `rewrite name NAME TARGET`"),
            ("a.server", "lan {\nrewrite name a.example b\n}", "not in the block's zone"),
            ("a.override", "forward . tls://192.0.2.1", "is not a server"),
            ("a.override", "forward . 192.0.2.1 {\nexcept lan\n}", "forward with \"except\""),
            ("a.server", "lan:5353 {\nforward . 192.0.2.1\n}", "not a zone on port 53"),
            ("a.server", "lan {\nforward . 192.0.2.1", "line 1: the braces"),
            ("a.server", &"a { ".repeat(10_000), "the braces"),
            ("a.server", "forward . 192.0.2.1", "zones and a block"),
            ("a.override", &"file\n".repeat(100), "and 95 more"),
            ("Corefile", "", "only keys that end in"),
        ] {
            let (settings, skipped) = parse(&data(&[(key, text)]), "cluster.local", &[]);
            assert!(skipped.as_ref().unwrap().contains(expected), "{skipped:?}");
            assert_eq!(settings, Settings::default());
        }
    }
}
