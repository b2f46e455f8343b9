//! A pod's `/etc/resolv.conf`, by its `dnsPolicy` and `dnsConfig`.

use std::net::IpAddr;
use std::path::Path;

use k8s_openapi::api::core::v1::{Pod, PodDNSConfig};

use super::{PodContext, namespace, pod_spec};

/// `MAXNS` of glibc and musl.
const MAX_NAMESERVERS: usize = 3;
/// Upstream's bounds for the search list: domains, and bytes.
const MAX_SEARCHES: (usize, usize) = (32, 2048);

/// The resolver files of the host; empty if it has none.
pub(super) struct HostResolver {
    /// `/etc/resolv.conf`.
    own: String,
    /// The servers behind systemd-resolved's or NetworkManager's stub on loopback.
    upstream: String,
}

impl HostResolver {
    pub(super) fn read(resolv_conf: &Path) -> Self {
        let read = |path: &Path| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned());
        let upstream = read("/run/systemd/resolve/resolv.conf".as_ref())
            .or_else(|| read("/run/NetworkManager/no-stub-resolv.conf".as_ref()));
        Self { own: read(resolv_conf).unwrap_or_default(), upstream: upstream.unwrap_or_default() }
    }

    /// The host's settings as they work in a pod, whose loopback is its own. No public server is ever made up.
    fn for_pod(&self, host_network: bool) -> Resolver {
        let mut resolver = Resolver::parse(&self.own);
        let reachable =
            |server: &String| !server.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified());
        if !host_network {
            if !resolver.nameservers.iter().any(reachable) {
                resolver.nameservers = Resolver::parse(&self.upstream).nameservers;
            }
            resolver.nameservers.retain(reachable);
        }
        resolver
    }

    /// Whether the host has name servers, but a pod with a network of its own can reach none, as in a Docker container.
    fn is_out_of_reach(&self) -> bool {
        !self.for_pod(true).nameservers.is_empty() && self.for_pod(false).nameservers.is_empty()
    }
}

#[derive(Default)]
struct Resolver {
    nameservers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

impl Resolver {
    fn parse(text: &str) -> Self {
        let mut resolver = Self::default();
        for line in text.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
            match words.next() {
                Some("nameserver") => resolver.nameservers.extend(words.next().map(str::to_owned)),
                Some("search" | "domain") => {
                    let domains =
                        words.map(|domain| domain.trim_end_matches('.')).filter(|domain| !domain.is_empty());
                    resolver.searches = domains.map(str::to_owned).collect();
                }
                Some("options") => words.for_each(|option| resolver.set_option(option.to_owned())),
                _ => {}
            }
        }
        resolver
    }

    fn set_option(&mut self, option: String) {
        self.options.retain(|other| other.split(':').next() != option.split(':').next());
        self.options.push(option);
    }

    fn merge(&mut self, config: &PodDNSConfig) {
        self.nameservers.extend(config.nameservers.iter().flatten().cloned());
        self.searches.extend(config.searches.iter().flatten().cloned());
        for option in config.options.iter().flatten() {
            let name = option.name.clone().unwrap_or_default();
            let value = option.value.as_ref().filter(|value| !value.is_empty());
            self.set_option(value.map_or(name.clone(), |value| format!("{name}:{value}")));
        }
    }

    /// The file, and upstream's warning for each list that was cut.
    fn render(&self) -> (String, Vec<String>) {
        let mut length = 0;
        let searches = distinct(&self.searches).take(MAX_SEARCHES.0).take_while(|domain| {
            length += domain.len() + 1;
            length <= MAX_SEARCHES.1 + 1
        });
        let searches: Vec<_> = searches.collect();
        let servers: Vec<_> = distinct(&self.nameservers).take(MAX_NAMESERVERS).collect();
        let mut warnings = Vec::new();
        if servers.len() < distinct(&self.nameservers).count() {
            warnings.push(format!(
                "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
                servers.join(" ")
            ));
        }
        if searches.len() < distinct(&self.searches).count() {
            warnings.push(format!(
                "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
                searches.join(" ")
            ));
        }
        let line =
            |key, words: &str| if words.is_empty() { String::new() } else { format!("{key} {words}\n") };
        let mut text = line("search", &searches.join(" "));
        text.extend(servers.iter().map(|server| line("nameserver", server)));
        (text + &line("options", &self.options.join(" ")), warnings)
    }
}

fn distinct(words: &[String]) -> impl Iterator<Item = &str> {
    words
        .iter()
        .enumerate()
        .filter(|(index, word)| !words[..*index].contains(word))
        .map(|(_, word)| word.as_str())
}

/// Whether the pod's file names the cluster's DNS. With `dnsPolicy: Default` it does only if the host's servers are out
/// of the pod's reach, because the cluster's DNS can ask them from the host's network.
pub(crate) fn needs_cluster_dns(pod: &Pod, resolv_conf: &Path) -> bool {
    is_cluster_first(pod) || (inherits_name_servers(pod) && HostResolver::read(resolv_conf).is_out_of_reach())
}

fn inherits_name_servers(pod: &Pod) -> bool {
    let spec = pod_spec(pod);
    let has_own =
        spec.dns_config.iter().flat_map(|config| config.nameservers.iter().flatten()).next().is_some();
    spec.dns_policy.as_deref() == Some("Default") && spec.host_network != Some(true) && !has_own
}

fn is_cluster_first(pod: &Pod) -> bool {
    let spec = pod_spec(pod);
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    policy == "ClusterFirstWithHostNet" || (policy == "ClusterFirst" && spec.host_network != Some(true))
}

/// The file, and the messages of its `DNSConfigForming` events.
pub(super) fn resolv_conf(pod: &Pod, context: &PodContext, host: &HostResolver) -> (String, Vec<String>) {
    let spec = pod_spec(pod);
    let host_network = spec.host_network == Some(true);
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let mut resolver = if policy == "None" { Resolver::default() } else { host.for_pod(host_network) };
    if is_cluster_first(pod) && !context.cluster_dns.is_empty() {
        let zone = &context.cluster_domain;
        let searches = [format!("{}.svc.{zone}", namespace(pod)), format!("svc.{zone}"), zone.clone()];
        resolver = Resolver {
            nameservers: context.cluster_dns.iter().map(IpAddr::to_string).collect(),
            searches: searches.into_iter().filter(|_| !zone.is_empty()).chain(resolver.searches).collect(),
            options: vec!["ndots:5".to_owned()],
        };
    } else if inherits_name_servers(pod) && host.is_out_of_reach() {
        resolver.nameservers = context.cluster_dns.iter().map(IpAddr::to_string).collect();
    }
    if let Some(config) = &spec.dns_config {
        resolver.merge(config);
    }
    resolver.render()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{context, pod};

    const HOST: &str =
        "# comment\nnameserver 192.0.2.53 ; home\nsearch old\nsearch lan. .\noptions edns0 ndots:1\n";
    const DEFAULT: &str = "search lan\nnameserver 192.0.2.53\noptions edns0 ndots:1\n";
    const CLUSTER: &str = "search ns.svc.cluster.local svc.cluster.local cluster.local lan\nnameserver 10.43.0.10\noptions ndots:5\n";

    fn render(spec: Value, context: &PodContext, own: &str) -> String {
        resolv_conf(&pod(spec), context, &HostResolver { own: own.to_owned(), upstream: HOST.to_owned() }).0
    }

    #[test]
    fn the_policy_chooses_between_the_cluster_and_the_host() {
        let cases = [
            (json!({}), CLUSTER),
            (json!({"dnsPolicy": "Default"}), DEFAULT),
            (json!({"hostNetwork": true}), DEFAULT),
            (json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"}), CLUSTER),
            (
                json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["192.0.2.1"]}}),
                "nameserver 192.0.2.1\n",
            ),
        ];
        for (spec, expected) in cases {
            assert_eq!(render(spec, &context(), HOST), expected);
        }
        assert_eq!(render(json!({}), &PodContext::default(), HOST), DEFAULT, "no cluster DNS");
    }

    #[test]
    fn dns_config_adds_within_the_limits_and_replaces_options_by_name() {
        let config = json!({
            "nameservers": ["192.0.2.53", "192.0.2.2", "192.0.2.3", "192.0.2.4"],
            "searches": ["lan", "example.org"],
            "options": [{"name": "ndots", "value": "2"}, {"name": "rotate"}],
        });
        let servers = "nameserver 192.0.2.53\nnameserver 192.0.2.2\nnameserver 192.0.2.3\n";
        let expected = format!("search lan example.org\n{servers}options edns0 ndots:2 rotate\n");
        assert_eq!(render(json!({"dnsPolicy": "Default", "dnsConfig": config}), &context(), HOST), expected);
    }

    #[test]
    fn what_is_beyond_a_limit_is_dropped_with_a_warning() {
        let warnings = |servers: u8, searches: u8| {
            let servers: Vec<_> = (1..=servers).map(|number| format!("192.0.2.{number}")).collect();
            let searches: Vec<_> = (1..=searches).map(|number| format!("d{number}")).collect();
            let pod = pod(
                json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": servers, "searches": searches}}),
            );
            resolv_conf(&pod, &context(), &HostResolver { own: String::new(), upstream: String::new() })
                .1
                .join("\n")
        };
        assert_eq!(warnings(3, 32), "");
        assert!(warnings(4, 32).ends_with("the applied nameserver line is: 192.0.2.1 192.0.2.2 192.0.2.3"));
        assert!(warnings(3, 33).starts_with("Search Line limits") && warnings(3, 33).ends_with(" d31 d32"));
    }

    #[test]
    fn the_default_policy_gets_the_cluster_dns_only_in_place_of_unreachable_servers() {
        let render = |spec: Value, own: &str| {
            resolv_conf(
                &pod(spec),
                &context(),
                &HostResolver { own: own.to_owned(), upstream: String::new() },
            )
            .0
        };
        let (docker, default) = ("nameserver 127.0.0.11\noptions ndots:0\n", json!({"dnsPolicy": "Default"}));
        assert_eq!(render(default.clone(), docker), "nameserver 10.43.0.10\noptions ndots:0\n");
        assert_eq!(render(default, ""), "");
        assert_eq!(render(json!({"dnsPolicy": "Default", "hostNetwork": true}), docker), docker);
        let own = json!({"dnsPolicy": "Default", "dnsConfig": {"nameservers": ["192.0.2.1"]}});
        assert_eq!(render(own, docker), "nameserver 192.0.2.1\noptions ndots:0\n");
    }

    /// coredns/coredns#2087.
    #[test]
    fn only_the_host_network_gets_a_resolver_on_loopback() {
        let (stub, context) = ("nameserver 127.0.0.53\n", PodContext::default());
        assert_eq!(render(json!({}), &context, stub), "nameserver 192.0.2.53\n");
        assert_eq!(render(json!({"hostNetwork": true}), &context, stub), stub);
        let alone = HostResolver { own: "nameserver ::1".to_owned(), upstream: String::new() };
        assert_eq!(resolv_conf(&pod(json!({})), &context, &alone).0, "");
    }
}
