//! Which proxy a request uses, by the rules of Go's `golang.org/x/net/http/httpproxy`. Pure.

use std::net::IpAddr;

use ipnet::IpNet;

/// The values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. It is not `Debug`, because a URL may have a password.
pub struct Proxies {
    pub(crate) http: Option<String>,
    pub(crate) https: Option<String>,
    exemptions: Vec<Exemption>,
}

/// An entry of `NO_PROXY`.
struct Exemption {
    hosts: Hosts,
    /// `None` for every port.
    port: Option<u16>,
}

enum Hosts {
    All,
    /// Only URLs with an address match. Names are not resolved.
    Network(IpNet),
    /// `example.org` is the domain and its subdomains.
    Domain(String),
    /// `.example.org` and `*.example.org` are only the subdomains.
    Subdomains(String),
}

impl Proxies {
    /// `variable` reads the environment. A name in lower case counts if the one in upper case is unset or empty.
    pub fn read(variable: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            let names = [name.to_owned(), name.to_lowercase()];
            names.iter().find_map(|name| variable(name).filter(|value| !value.is_empty()))
        };
        let with_scheme = |url: String| if url.contains("://") { url } else { format!("http://{url}") };
        let exemptions = read("NO_PROXY").unwrap_or_default().to_lowercase();
        Self {
            http: read("HTTP_PROXY").map(with_scheme),
            https: read("HTTPS_PROXY").map(with_scheme),
            exemptions: exemptions.split(',').filter_map(|entry| Exemption::parse(entry.trim())).collect(),
        }
    }

    /// The URL of the proxy for a server, which may be invalid. `None` for a direct connection.
    pub fn select(&self, scheme: &str, host: &str, port: Option<u16>) -> Option<&str> {
        let (proxy, port) = match scheme {
            "https" => (self.https.as_deref()?, port.unwrap_or(443)),
            "http" => (self.http.as_deref()?, port.unwrap_or(80)),
            _ => return None,
        };
        let host = host.to_lowercase();
        let is_exempt = is_loopback(&host) || self.exemptions.iter().any(|entry| entry.matches(&host, port));
        (!is_exempt).then_some(proxy)
    }
}

impl Exemption {
    /// `None` for an entry that can match nothing.
    fn parse(entry: &str) -> Option<Self> {
        let (host, port) = match entry.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => {
                (host, Some(port.parse().ok()?))
            }
            Some(_) | None => (entry, None),
        };
        let hosts = if entry == "*" {
            Hosts::All
        } else if let Some(network) = entry.parse().ok().or_else(|| address(host).map(IpNet::from)) {
            Hosts::Network(network)
        } else if let Some(domain) = host.strip_prefix("*.").or_else(|| host.strip_prefix('.')) {
            Hosts::Subdomains(domain.to_owned())
        } else {
            Hosts::Domain(host.to_owned())
        };
        (!host.is_empty()).then_some(Self { hosts, port })
    }

    fn matches(&self, host: &str, port: u16) -> bool {
        let is_below = |domain: &str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
        let is_listed = match (&self.hosts, address(host)) {
            (Hosts::All, _) => true,
            (Hosts::Network(network), Some(address)) => network.contains(&address),
            (Hosts::Domain(domain), None) => host == domain || is_below(domain),
            (Hosts::Subdomains(domain), None) => is_below(domain),
            (Hosts::Network(_), None) | (Hosts::Domain(_) | Hosts::Subdomains(_), Some(_)) => false,
        };
        is_listed && self.port.is_none_or(|listed| listed == port)
    }
}

/// Whether the host of a URL is this machine.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || address(host).is_some_and(|address| address.is_loopback())
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(variables: &[(&str, &str)], url: &str) -> Option<String> {
        let variable = |name: &str| variables.iter().find(|set| set.0 == name).map(|set| set.1.to_owned());
        let url = reqwest::Url::parse(url).unwrap();
        Proxies::read(variable).select(url.scheme(), url.host_str().unwrap(), url.port()).map(str::to_owned)
    }

    #[test]
    fn no_proxy_is_read_as_go_reads_it() {
        for (exempt, url, is_direct) in [
            ("", "https://nas.example", false),
            ("nas.example", "https://nas.example:5000", true),
            (" other , EXAMPLE ", "https://nas.example", true),
            ("ample", "https://nas.example", false),
            (".nas.example", "https://a.nas.example", true),
            (".nas.example", "https://nas.example", false),
            ("*.nas.example", "https://a.b.nas.example", true),
            ("*.nas.example", "https://nas.example", false),
            ("nas.example:5000", "https://nas.example:5000", true),
            ("nas.example:5000", "https://nas.example", false),
            ("*.example:443", "https://nas.example", true),
            ("192.0.2.0/24", "https://192.0.2.9:5000", true),
            ("192.0.2.0/24", "https://198.51.100.9", false),
            ("192.0.2.9:5000", "https://192.0.2.9:5000", true),
            ("192.0.2.9:5000", "https://192.0.2.9", false),
            (".2.9", "https://192.0.2.9", false),
            ("2001:db8::/32", "https://[2001:db8::9]", true),
            ("2001:db8::9", "https://[2001:db8::9]:5000", true),
            ("[2001:db8::9]:5000", "https://[2001:db8::9]:5000", true),
            ("[2001:db8::9]:5000", "https://[2001:db8::9]", false),
            ("other,*", "https://192.0.2.9", true),
            (",,:443,nas.example:port,*:,/", "https://nas.example", false),
            ("", "https://localhost:5000", true),
            ("", "https://127.0.0.2", true),
            ("", "https://[::1]", true),
        ] {
            let proxy = select(&[("HTTPS_PROXY", "http://proxy"), ("no_proxy", exempt)], url);
            assert_eq!(proxy.is_none(), is_direct, "{url} with {exempt:?}");
        }
    }

    #[test]
    fn each_scheme_has_its_own_variable() {
        let variables = [
            ("HTTP_PROXY", "upper:3128"),
            ("http_proxy", "lower"),
            ("HTTPS_PROXY", ""),
            ("ALL_PROXY", "all"),
        ];
        assert_eq!(select(&variables, "http://nas.example").as_deref(), Some("http://upper:3128"));
        assert_eq!(select(&variables, "https://nas.example"), None);
    }
}
