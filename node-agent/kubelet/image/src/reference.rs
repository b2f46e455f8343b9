//! Image references, by the grammar and the defaults of Docker's `distribution/reference`.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use crate::Digest;

/// The registry of references that name none.
pub(crate) const DOCKER_HUB: &str = "docker.io";
const MAX_NAME: usize = 255;
const MAX_TAG: usize = 128;

/// The full name of an image: `nginx` is `docker.io/library/nginx:latest`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    registry: String,
    repository: String,
    version: Version,
}

/// A digest wins over a tag beside it, so only one is kept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Tag(String),
    Digest(Digest),
}

/// Why a text is not an image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid reference format: {0}")]
pub struct ReferenceError(&'static str);

impl Reference {
    /// The registry's host, with its port if the reference has one.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// The path within the registry.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// Whether both name an image of the same repository at the same registry.
    pub fn is_in_repository_of(&self, other: &Self) -> bool {
        (&self.registry, &self.repository) == (&other.registry, &other.repository)
    }

    /// The digest, if the reference has one.
    pub fn digest(&self) -> Option<Digest> {
        if let Version::Digest(digest) = self.version { Some(digest) } else { None }
    }

    /// The tag or digest, as a registry's URL has it.
    pub(crate) fn version(&self) -> String {
        match &self.version {
            Version::Tag(tag) => tag.clone(),
            Version::Digest(digest) => digest.to_string(),
        }
    }

    pub(crate) fn with_digest(&self, digest: Digest) -> Self {
        Self { version: Version::Digest(digest), ..self.clone() }
    }
}

impl FromStr for Reference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (text, digest) = match text.split_once('@') {
            Some((text, digest)) => (text, Some(digest.parse().map_err(ReferenceError)?)),
            None => (text, None),
        };
        let (name, tag) =
            text.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((text, "latest"));
        if !is_tag(tag) {
            return Err(ReferenceError("a tag is 1 to 128 letters, digits, '_', '.' and '-'"));
        }
        let is_only_in_hosts = |c: char| matches!(c, '.' | ':' | 'A'..='Z');
        let (registry, repository) = match name.split_once('/') {
            Some(("index.docker.io", path)) => (DOCKER_HUB, path),
            Some((host, path)) if host.contains(is_only_in_hosts) || host == "localhost" => (host, path),
            _ => (DOCKER_HUB, name),
        };
        if !is_host(registry) {
            return Err(ReferenceError("the registry must be HOST or HOST:PORT"));
        }
        if repository.contains(|c: char| c.is_ascii_uppercase()) {
            return Err(ReferenceError("repository name must be lowercase"));
        }
        if !is_repository(repository) {
            return Err(ReferenceError("a repository is letters and digits, joined by '/', '.', '_' or '-'"));
        }
        let library = if registry == DOCKER_HUB && !repository.contains('/') { "library/" } else { "" };
        let repository = format!("{library}{repository}");
        if registry.len() + 1 + repository.len() > MAX_NAME {
            return Err(ReferenceError("repository name must not be more than 255 characters"));
        }
        let version = digest.map_or_else(|| Version::Tag(tag.to_owned()), Version::Digest);
        Ok(Self { registry: registry.to_owned(), repository, version })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.digest().is_some() { '@' } else { ':' };
        write!(f, "{}/{}{separator}{}", self.registry, self.repository, self.version())
    }
}

fn is_tag(tag: &str) -> bool {
    (1..=MAX_TAG).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag.bytes().all(|c| c.is_ascii_alphanumeric() || b"_.-".contains(&c))
}

fn is_host(registry: &str) -> bool {
    let (host, port) =
        registry.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((registry, "1"));
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
    };
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.split('.').all(is_label),
    };
    is_valid && !port.starts_with('+') && port.parse::<u16>().is_ok()
}

/// Whether `path` is the path of a repository. Such a path is safe in a URL.
pub(crate) fn is_repository(path: &str) -> bool {
    let is_word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|c| c == b'-');
    path.split('/').all(|part| {
        part.starts_with(is_word) && part.ends_with(is_word) && part.split(is_word).all(is_separator)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_gets_dockers_defaults() {
        let digest = Digest::of(b"");
        for (text, full) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("bitnami/redis:7.0", "docker.io/bitnami/redis:7.0"),
            ("index.docker.io/nginx:1", "docker.io/library/nginx:1"),
            ("NAS/a", "NAS/a:latest"),
            ("localhost/a", "localhost/a:latest"),
            ("localhost:5000", "docker.io/library/localhost:5000"),
            ("registry:5000/a__b/c--d.e", "registry:5000/a__b/c--d.e:latest"),
            ("[::1]:5000/a:_V1", "[::1]:5000/a:_V1"),
            ("[::1]/a", "[::1]/a:latest"),
            (&format!("ghcr.io/a/b:1@{digest}"), &format!("ghcr.io/a/b@{digest}")),
        ] {
            assert_eq!(text.parse::<Reference>().unwrap().to_string(), full);
        }
    }

    #[test]
    fn what_is_no_reference_is_refused() {
        let long = "a".repeat(256);
        let texts =
            ["", " a", "Nginx", "a:", "a:-1", "a//b", "a/../b", "a..b", "a@sha256:12", "https://a.b/c"];
        for text in texts.into_iter().chain(["a.b:99999/c", "u:p@a.b/c", "a.b/c?d", "-a.b/c", &long]) {
            assert!(text.parse::<Reference>().is_err(), "{text}");
        }
    }
}
