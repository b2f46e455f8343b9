//! Chooses the proxy as kubectl does: the kubeconfig's `proxy-url`, or else `HTTPS_PROXY`, unless the server is on this
//! machine or in `NO_PROXY`.

use anyhow::{Context, ensure};
use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use kube::config::Kubeconfig;
use litek8s_http::Proxies;

/// The `proxy-url` of the current context's cluster.
pub(super) fn declared(file: &Kubeconfig) -> Option<String> {
    let context =
        file.contexts.iter().find(|context| Some(&context.name) == file.current_context.as_ref())?;
    let name = &context.context.as_ref()?.cluster;
    let cluster = file.clusters.iter().find(|cluster| cluster.name == *name)?;
    cluster.cluster.as_ref()?.proxy_url.clone().filter(|url| !url.is_empty())
}

/// The proxy for `server`. `variable` reads the environment.
pub(super) fn select(
    server: &Uri,
    declared: Option<String>,
    variable: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<Option<Uri>> {
    // The URL may hold a password, so errors do not quote it.
    if let Some(url) = declared {
        return url.parse().map(Some).context("the kubeconfig's proxy-url is not a valid URL");
    }
    let proxies = Proxies::read(variable);
    let host = server.host().filter(|_| server.scheme_str() == Some("https"));
    let url = host.and_then(|host| proxies.select("https", host, server.port_u16()));
    url.map(str::parse).transpose().context("HTTPS_PROXY is not a valid URL")
}

/// The environment's proxy for `server`, unless it is unusable.
pub(super) fn fallback(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<Intercept> {
    parse(&select(server, None, variable).ok()??, server).ok()
}

/// The address and the credentials in a proxy's URL.
pub(super) fn parse(url: &Uri, server: &Uri) -> anyhow::Result<Intercept> {
    let scheme = url.scheme_str().unwrap_or("http");
    ensure!(
        scheme == "http",
        "{scheme}:// proxies are not supported: use an http:// proxy, or add the API server to NO_PROXY"
    );
    Matcher::builder()
        .all(url.to_string())
        .build_lossy()
        .intercept(server)
        .context("the proxy's URL is invalid")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_proxied(server: &str, exempt: &str) -> bool {
        let variable = |name: &str| match name {
            "https_proxy" => Some("http://proxy.example:3128".to_owned()),
            "NO_PROXY" => Some(exempt.to_owned()),
            _ => None,
        };
        select(&server.parse().unwrap(), None, variable).unwrap().is_some()
    }

    #[test]
    fn no_proxy_exempts_servers_and_not_proxies() {
        assert!(is_proxied("https://api.example:6443", ""));
        assert!(is_proxied("https://api.example:6443", "proxy.example,api.example:443"));
        assert!(is_proxied("https://192.0.2.1:6443", "198.51.100.0/24"));
        for exempt in ["api.example", ".example", "*.example", "other, api.example:6443", "*"] {
            assert!(!is_proxied("https://api.example:6443", exempt), "{exempt}");
        }
        assert!(!is_proxied("https://192.0.2.1:6443", "192.0.2.0/24"));
        assert!(!is_proxied("https://192.0.2.1:6443", "*"));
        assert!(!is_proxied("https://[2001:db8::1]:6443", "[2001:db8::1]:6443"));
        assert!(!is_proxied("https://127.0.0.1:6443", "") && !is_proxied("https://localhost", ""));
    }

    #[test]
    fn an_unsupported_proxy_is_refused_without_its_password() {
        let url = "socks5://user:secret@proxy.example".parse().unwrap();
        let error = parse(&url, &"https://api.example".parse().unwrap()).unwrap_err().to_string();
        assert!(error.starts_with("socks5:// proxies are not supported") && !error.contains("secret"));
    }
}
