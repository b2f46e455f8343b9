//! The server of a remote repository, read from its location as restic reads it, and a node's answer to whether it reaches
//! that server.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// `POST` below `nodes/NAME/proxy/`, with a location as a JSON string: the answer is a [`Probe`]. No credential is needed.
pub const PROBE_PATH: &str = "backups/probe";

const AMAZON: &str = "amazonaws.com";

/// What a node has found when it connected to an [`Endpoint`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Probe {
    /// The handshake took so many milliseconds.
    Connected(u64),
    /// The node uses an HTTP proxy, so only restic can tell.
    Untested,
    /// A machine has answered that the port is closed.
    Refused(String),
    /// The node has no way there, or nothing has answered.
    Unreached(String),
}

/// The protocol at an [`Endpoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// SFTP.
    Ssh,
    /// REST or S3, without TLS.
    Http,
    /// REST or S3, with TLS.
    Https,
}

/// Where restic connects for a repository. `Display` gives `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The protocol.
    pub scheme: Scheme,
    /// The user in the location, if it has one.
    pub user: Option<String>,
    /// A name or an address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    bucket: Option<String>,
}

impl Endpoint {
    /// Returns `None` for a directory, a Unix socket, or a malformed location.
    #[must_use]
    pub fn of(location: &str) -> Option<Self> {
        let (kind, rest) = location.split_once(':')?;
        let (scheme, rest) = match (kind, rest.split_once("://")) {
            ("rest" | "s3", Some(("http", rest))) => (Scheme::Http, rest),
            ("rest" | "s3", Some(("https", rest))) => (Scheme::Https, rest),
            ("s3", None) => (Scheme::Https, rest.trim_start_matches("//")),
            ("sftp", _) => (Scheme::Ssh, rest),
            _ => return None,
        };
        let (authority, path) = match (scheme, rest.strip_prefix("//")) {
            (Scheme::Ssh, Some(url)) => url.split_once('/')?,
            (Scheme::Ssh, None) => rest.split_once(':')?,
            (Scheme::Http | Scheme::Https, _) => rest.split_once('/').unwrap_or((rest, "")),
        };
        let (user, address) = authority.rsplit_once('@').map_or((None, authority), |it| (Some(it.0), it.1));
        let (host, port) = match (address.rsplit_once(':').filter(|_| !address.ends_with(']')), scheme) {
            (Some((host, port)), _) => (host, port.parse().ok()?),
            (None, Scheme::Ssh) => (address, 22),
            (None, Scheme::Http) => (address, 80),
            (None, Scheme::Https) => (address, 443),
        };
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        // Both become arguments of other programs.
        let is_word = |text: &str| {
            !text.is_empty()
                && !text.starts_with('-')
                && text.chars().all(|it| it.is_ascii_alphanumeric() || "@.-_:".contains(it))
        };
        let is_valid = is_word(&host) && (scheme != Scheme::Ssh || user.is_none_or(is_word));
        let bucket = path.split('/').next().filter(|_| kind == "s3").map(str::to_owned);
        is_valid.then(|| Self { scheme, user: user.map(str::to_owned), host, port, bucket })
    }

    /// Whether the host means another server on each machine.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }

    /// The name that covers every host for which [`Self::with_host`] succeeds, as an entry of `NO_PROXY`.
    #[must_use]
    pub fn domain(&self) -> String {
        if is_amazon_s3(&self.host) { AMAZON.to_owned() } else { self.to_string() }
    }

    /// The same service under the name `host`, if restic has a reason to ask for that name. Its S3 client may put the bucket
    /// before the host, and at Amazon it turns to the bucket's region.
    #[must_use]
    pub fn with_host(&self, host: &str) -> Option<Self> {
        let host = host.to_ascii_lowercase();
        let of_bucket = self.bucket.as_ref().and_then(|bucket| host.strip_prefix(bucket)?.strip_prefix('.'));
        let is_service = |name: &str| {
            name == self.host || (self.bucket.is_some() && is_amazon_s3(&self.host) && is_amazon_s3(name))
        };
        (is_service(&host) || of_bucket.is_some_and(is_service)).then(|| Self { host, ..self.clone() })
    }
}

fn is_amazon_s3(host: &str) -> bool {
    let labels = Vec::from_iter(host.strip_suffix(AMAZON).unwrap_or_default().split('.'));
    matches!(labels[..], ["s3", ""] | ["s3", _, ""] | ["s3", "dualstack", _, ""])
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') {
            write!(formatter, "[{host}]:{port}")
        } else {
            write!(formatter, "{host}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_location_has_its_host_and_port() {
        for (location, expected) in [
            ("sftp:me@nas:/backups", Some("nas:22")),
            ("sftp://me@NAS:2222//backups", Some("nas:2222")),
            ("sftp://me@[::1]/backups", Some("[::1]:22")),
            ("sftp:me@my nas:/backups", None),
            ("sftp:-oOption:/backups", None),
            ("sftp:nas", None),
            ("rest:http://me@nas:8000/", Some("nas:8000")),
            ("rest:https://nas", Some("nas:443")),
            ("rest:http://nas:port/", None),
            ("rest:http+unix:///run/rest.socket:/", None),
            ("s3:s3.example/bucket/home", Some("s3.example:443")),
            ("s3://s3.example:9000/bucket", Some("s3.example:9000")),
            ("s3:http://[2001:db8::1]/bucket", Some("[2001:db8::1]:80")),
            ("/mnt/a:b", None),
        ] {
            assert_eq!(Endpoint::of(location).map(|it| it.to_string()).as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn only_the_names_of_the_same_service_are_accepted() {
        for (location, host, expected) in [
            ("rest:https://nas.example/home", "NAS.example", true),
            ("rest:https://nas.example/home", "home.nas.example", false),
            ("sftp:me@nas:/backups", "router", false),
            ("s3:s3.example/home", "home.s3.example", true),
            ("s3:s3.example/home", "other.s3.example", false),
            ("s3:s3.example/home", "s3.amazonaws.com", false),
            ("s3:s3.amazonaws.com/home", "home.s3.dualstack.eu-west-1.amazonaws.com", true),
            ("s3:s3.amazonaws.com/home", "s3.eu-west-1.amazonaws.com", true),
            ("s3:s3.amazonaws.com/home", "internal.eu-west-1.elb.amazonaws.com", false),
            ("s3:s3.amazonaws.com/home", "s3.notamazonaws.com", false),
        ] {
            assert_eq!(
                Endpoint::of(location).unwrap().with_host(host).is_some(),
                expected,
                "{location} {host}"
            );
        }
    }
}
