//! k3s' `registries.yaml`: where to ask for an image, and with which certificates and credentials.

mod unknown_keys;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use reqwest::Url;
use serde::Deserialize;

use crate::Reference;
use crate::credential::{Login, LoginFields, canonical_host};
use crate::reference::{DOCKER_HUB, is_repository};

const DOCKER_HUB_API: &str = "registry-1.docker.io";
/// The key for all registries that have no entry of their own.
const WILDCARD: &str = "*";

/// Every key may be present without a value. Unknown keys are accepted, as by k3s, and reported.
#[derive(Default, Deserialize)]
pub(super) struct Registries {
    #[serde(skip)]
    path: PathBuf,
    /// A message about the unknown keys.
    #[serde(skip)]
    pub(super) warning: Option<String>,
    mirrors: Option<BTreeMap<String, Option<Mirror>>>,
    configs: Option<BTreeMap<String, Option<HostConfig>>>,
}

#[derive(Clone, Default, Deserialize)]
struct Mirror {
    endpoint: Option<Vec<String>>,
    /// Regular expressions on the repository, and their replacements.
    rewrite: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Default, Deserialize)]
struct HostConfig {
    auth: Option<LoginFields>,
    tls: Option<Tls>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Tls {
    pub(super) ca_file: Option<PathBuf>,
    pub(super) cert_file: Option<PathBuf>,
    pub(super) key_file: Option<PathBuf>,
    #[serde(deserialize_with = "litek8s_daemon::yaml::null_as_default")]
    pub(super) insecure_skip_verify: bool,
}

/// One place to ask for a repository.
pub(super) struct Endpoint {
    /// The root of the API, usually `https://HOST/v2`.
    pub(super) base: Url,
    /// With its port, unless that is the scheme's.
    pub(super) host: String,
    pub(super) host_and_port: String,
    pub(super) repository: String,
    /// The registry that a mirror stands in for.
    namespace: Option<String>,
    pub(super) tls: Tls,
    /// Whether plain HTTP would be taken too, so that there is no point in verifying its certificate.
    pub(super) is_tls_optional: bool,
    /// The node's own.
    pub(super) login: Option<Login>,
}

pub(super) fn is_loopback(url: &Url) -> bool {
    url.host_str().is_some_and(litek8s_http::is_loopback)
}

impl Endpoint {
    /// The URL of a manifest or a blob.
    pub(super) fn url(&self, kind: &str, name: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{}/{kind}/{name}", self.base.path(), self.repository));
        if let Some(namespace) = &self.namespace {
            url.query_pairs_mut().append_pair("ns", namespace);
        }
        url
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.base, self.repository)
    }
}

impl Registries {
    pub(super) fn load(path: Option<&Path>) -> Result<Self, String> {
        let Some(path) = path else { return Ok(Self::default()) };
        let text = litek8s_daemon::text::read(path)
            .map_err(|e| format!("failed to read {}: {e}", path.display()))?;
        Self::parse(&text, path)
    }

    fn parse(text: &str, path: &Path) -> Result<Self, String> {
        // The parser's own message quotes the file, which holds passwords, and this one goes into a pod's events.
        let parsed: Option<Self> = litek8s_daemon::yaml::parse(text).map_err(|error| {
            format!("{}: {}; see docs/workloads/images.md", path.display(), error.redacted())
        })?;
        let warning =
            unknown_keys::find(text).map(|keys| format!("{}: ignored the unknown {keys}", path.display()));
        Ok(Self { path: path.to_owned(), warning, ..parsed.unwrap_or_default() })
    }

    /// The mirrors of the image's registry in their order, then the registry itself. A mistake in one spoils no other.
    pub(super) fn endpoints(
        &self,
        reference: &Reference,
        default_endpoint: bool,
    ) -> Result<Vec<Result<Endpoint, String>>, String> {
        let in_file = |problem| format!("{}: {problem}", self.path.display());
        let (registry, repository) = (reference.registry(), reference.repository());
        let mirror = entry(self.mirrors.as_ref(), &[registry]);
        let rewritten = rewrite(repository, &mirror.rewrite.unwrap_or_default()).map_err(in_file)?;
        let listed = mirror
            .endpoint
            .iter()
            .flatten()
            .flat_map(|address| self.endpoints_at(address, registry, &rewritten));
        let mut endpoints: Vec<_> = listed.map(|endpoint| endpoint.map_err(in_file)).collect();
        // Whoever lists the registry itself as http:// has said all about it.
        let is_own = |listed: &Endpoint| listed.namespace.is_none() && listed.repository == repository;
        if (default_endpoint || endpoints.is_empty()) && !endpoints.iter().flatten().any(is_own) {
            endpoints.extend(self.endpoints_at(registry, registry, repository));
        }
        Ok(endpoints)
    }

    /// An address without a scheme has TLS. On loopback plain HTTP is tried next, unless TLS is configured.
    fn endpoints_at(&self, address: &str, registry: &str, repository: &str) -> Vec<Result<Endpoint, String>> {
        let at = |scheme: &str| self.endpoint(&format!("{scheme}{address}"), registry, repository);
        if address.contains("://") {
            return vec![at("")];
        }
        match at("https://") {
            Ok(secure)
                if is_loopback(&secure.base)
                    && secure.tls.ca_file.is_none()
                    && secure.tls.cert_file.is_none() =>
            {
                vec![Ok(Endpoint { is_tls_optional: true, ..secure }), at("http://")]
            }
            secure => vec![secure],
        }
    }

    fn endpoint(&self, address: &str, registry: &str, repository: &str) -> Result<Endpoint, String> {
        let invalid = || format!("an endpoint of {registry} is not of the form http[s]://HOST[:PORT][/PATH]");
        let mut base = Url::parse(address).map_err(|_| invalid())?;
        let has_extras = !base.username().is_empty() || base.password().is_some() || base.query().is_some();
        if !matches!(base.scheme(), "http" | "https") || has_extras {
            return Err(invalid());
        }
        if canonical_host(base.authority()) == DOCKER_HUB {
            base.set_host(Some(DOCKER_HUB_API)).map_err(|_| invalid())?;
        }
        let path = base.path().trim_end_matches('/').to_owned();
        base.set_path(if path.is_empty() { "/v2" } else { &path });
        let host = base.authority().to_owned();
        let host_and_port =
            format!("{}:{}", base.host_str().unwrap_or_default(), base.port_or_known_default().unwrap_or(0));
        let names = [host_and_port.as_str(), host.as_str()];
        let config = entry(self.configs.as_ref(), &names);
        Ok(Endpoint {
            repository: repository.to_owned(),
            namespace: names.iter().all(|name| !is_same_host(name, registry)).then(|| registry.to_owned()),
            tls: config.tls.unwrap_or_default(),
            is_tls_optional: false,
            login: config.auth.unwrap_or_default().login().map_err(|problem| format!("{host}: {problem}"))?,
            base,
            host,
            host_and_port,
        })
    }
}

fn is_same_host(a: &str, b: &str) -> bool {
    canonical_host(a.trim_end_matches(":443"))
        .eq_ignore_ascii_case(canonical_host(b.trim_end_matches(":443")))
}

/// The entry for the first of a host's `names` that has one, else the wildcard's.
fn entry<T: Clone + Default>(map: Option<&BTreeMap<String, Option<T>>>, names: &[&str]) -> T {
    let own = names
        .iter()
        .find_map(|name| map?.iter().find(|(key, _)| is_same_host(key, name)))
        .map(|(_, entry)| entry);
    own.or_else(|| map?.get(WILDCARD)).cloned().flatten().unwrap_or_default()
}

/// Applies the first rule, in alphabetical order, that matches.
fn rewrite(repository: &str, rules: &BTreeMap<String, String>) -> Result<String, String> {
    for (pattern, replacement) in rules {
        let regex = regex::Regex::new(pattern)
            .map_err(|_| format!("rewrite {pattern:?} is not a valid regular expression"))?;
        if regex.is_match(repository) {
            let rewritten = regex.replace_all(repository, replacement.as_str()).into_owned();
            if !is_repository(&rewritten) {
                return Err(format!(
                    "rewrite {pattern:?} gives {rewritten:?}, which is not a valid repository name"
                ));
            }
            return Ok(rewritten);
        }
    }
    Ok(repository.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
mirrors:
  docker.io:
    endpoint: ["http://cache.lan:5000", "harbor.lan/v2/hub/"]
    rewrite:
      "^library/(.*)": "mirrored/$1"
  plain.lan:
    endpoint: ["http://plain.lan"]
  direct.lan:
  "*":
    endpoint: ["https://all.lan"]
configs:
  docker.io:
    auth: {username: u, password: 1234}
"#;

    fn urls(text: &str, image: &str, default_endpoint: bool) -> Result<Vec<String>, String> {
        let endpoints = Registries::parse(text, Path::new("r.yaml"))?
            .endpoints(&image.parse().unwrap(), default_endpoint)?;
        endpoints
            .into_iter()
            .map(|endpoint| endpoint.map(|it| it.url("manifests", "1").to_string()))
            .collect()
    }

    #[test]
    fn mirrors_come_first_and_only_they_get_rewritten_names() {
        let expected = [
            "http://cache.lan:5000/v2/mirrored/nginx/manifests/1?ns=docker.io",
            "https://harbor.lan/v2/hub/mirrored/nginx/manifests/1?ns=docker.io",
            "https://registry-1.docker.io/v2/library/nginx/manifests/1",
        ];
        assert_eq!(urls(FILE, "nginx", true).unwrap(), expected);
        assert_eq!(urls(FILE, "nginx", false).unwrap(), expected[..2]);
        assert_eq!(urls(FILE, "plain.lan/a", true).unwrap(), ["http://plain.lan/v2/a/manifests/1"]);
        assert_eq!(urls(FILE, "direct.lan/a", false).unwrap(), ["https://direct.lan/v2/a/manifests/1"]);
        assert_eq!(urls(FILE, "ghcr.io/a", false).unwrap(), ["https://all.lan/v2/a/manifests/1?ns=ghcr.io"]);
        for empty in ["", "# nothing yet\n", "mirrors:\nconfigs:\n"] {
            assert_eq!(urls(empty, "nginx", true).unwrap(), expected[2..]);
        }
    }

    #[test]
    fn the_nodes_login_goes_only_to_its_host() {
        let registries = Registries::parse(FILE, Path::new("r.yaml")).unwrap();
        let endpoints = registries.endpoints(&"nginx".parse().unwrap(), true).unwrap();
        let logins: Vec<_> = endpoints.into_iter().map(|endpoint| endpoint.unwrap().login).collect();
        assert!(
            logins == [None, None, Some(Login::Password { username: "u".into(), password: "1234".into() })]
        );
    }

    #[test]
    fn a_port_counts_although_it_is_the_schemes() {
        let text = "mirrors: {'a.io:80': {endpoint: ['http://a.io:80']}}\nconfigs: {'A.io:80': {auth: {username: u}}}";
        assert_eq!(urls(text, "a.io:80/b", true).unwrap(), ["http://a.io/v2/b/manifests/1"]);
        let endpoints = Registries::parse(text, Path::new("r.yaml"))
            .unwrap()
            .endpoints(&"a.io:80/b".parse().unwrap(), true);
        assert!(endpoints.unwrap().remove(0).unwrap().login.is_some());
    }

    #[test]
    fn plain_http_is_tried_unasked_only_on_loopback_without_certificates() {
        let is_tried =
            |text, image| urls(text, image, true).unwrap().iter().any(|url| url.starts_with("http:"));
        assert!(is_tried("", "localhost:5000/a") && !is_tried("", "a.lan:5000/a"));
        assert!(!is_tried("configs: {'localhost:5000': {tls: {ca_file: /ca}}}", "localhost:5000/a"));
    }

    #[test]
    fn a_mistake_is_located_but_not_quoted() {
        for (text, expected) in [
            ("configs:\n  a.io:\n    auth: hunter2\n", "r.yaml: it is not valid at line 3"),
            ("mirrors: {a.io: {endpoint: ['https://u:hunter2@b.io']}}", "r.yaml: an endpoint of a.io"),
            ("mirrors: {a.io: {rewrite: {'(': x}}}", "not a valid regular expression"),
            ("mirrors: {a.io: {rewrite: {'b': '../c'}}}", "not a valid repository name"),
            ("configs: {a.io: {auth: {auth: hunter2}}}", "a.io: `auth` must be"),
        ] {
            let error = urls(text, "a.io/b", true).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
