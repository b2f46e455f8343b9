//! Candidate endpoints, at which a node may be reached: the annotation
//! [`ANNOTATION_WIREGUARD_ENDPOINT`](crate::names::ANNOTATION_WIREGUARD_ENDPOINT).

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Unreadable, read, text};

/// The most candidates of a node.
const MAX_CANDIDATES: usize = 16;
/// The most characters of a DNS name (RFC 1035 §2.3.4), without the final dot.
const MAX_HOST: usize = 253;

/// How a candidate was found. Candidates are tried in the order of these kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CandidateKind {
    /// An administrator set it, by `--node-external-ip` or as a name.
    Announced,
    /// An address of an interface of the node.
    Lan,
    /// The address from which hosts on the internet see the node's packets, or a port mapping that its router granted.
    External,
    /// The endpoint that a peer's WireGuard learned from the node's packets.
    Learned,
    /// The address at which an agent connects to the API server, for the node of that server.
    Dialled,
}

/// An IP address or DNS name, with a port other than 0.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Endpoint {
    /// An IP address and port.
    Address(SocketAddr),
    /// A DNS name and port. The name is resolved again while the peer is silent.
    Name(String, u16),
}

/// One endpoint at which a node may be reached.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Candidate {
    /// How the candidate was found.
    pub kind: CandidateKind,
    /// The endpoint.
    pub endpoint: Endpoint,
}

/// All candidates of a node, sorted. A single announced one is written as `host:port` instead of JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Candidates(Vec<Candidate>);

impl Candidates {
    /// Sorts the candidates, keeps each endpoint once with its best kind, and cuts the list to the length that is read.
    pub fn new(candidates: impl IntoIterator<Item = Candidate>) -> Self {
        let mut sorted: Vec<Candidate> = candidates.into_iter().collect();
        sorted.sort();
        let mut kept: Vec<Candidate> = Vec::new();
        for candidate in sorted {
            if kept.len() < MAX_CANDIDATES && kept.iter().all(|other| other.endpoint != candidate.endpoint) {
                kept.push(candidate);
            }
        }
        Self(kept)
    }

    /// The candidates in the order in which they are tried.
    pub fn iter(&self) -> std::slice::Iter<'_, Candidate> {
        self.0.iter()
    }

    /// The addresses of one kind.
    pub fn addresses(&self, kind: CandidateKind) -> impl Iterator<Item = SocketAddr> {
        self.0.iter().filter(move |found| found.kind == kind).filter_map(|found| match found.endpoint {
            Endpoint::Address(address) => Some(address),
            Endpoint::Name(..) => None,
        })
    }

    /// The port of the first candidate. If the node announces an endpoint itself, this is its own port.
    pub fn port(&self) -> Option<u16> {
        self.0.first().map(|first| match &first.endpoint {
            Endpoint::Address(address) => address.port(),
            Endpoint::Name(_, port) => *port,
        })
    }

    /// Whether there are no candidates.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Candidates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [Candidate { kind: CandidateKind::Announced, endpoint }] => endpoint.fmt(f),
            all => f.write_str(&text(&all)),
        }
    }
}

impl FromStr for Candidates {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        if !text.starts_with('[') || text.parse::<SocketAddr>().is_ok() {
            let endpoint = text.parse::<Endpoint>().map_err(|error| Unreadable::new(error.to_string()))?;
            return Ok(Self(vec![Candidate { kind: CandidateKind::Announced, endpoint }]));
        }
        let listed: Vec<Candidate> = read(text)?;
        if listed.len() > MAX_CANDIDATES {
            return Err(Unreadable::new(format!(
                "{} candidates; the limit is {MAX_CANDIDATES}",
                listed.len()
            )));
        }
        Ok(Self::new(listed))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(host, port) => write!(f, "{host}:{port}"),
        }
    }
}

/// A text that is not an [`Endpoint`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:.80?} is not an address:port or name:port")]
pub struct InvalidEndpoint(String);

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, InvalidEndpoint> {
        let refused = || InvalidEndpoint(text.to_owned());
        if let Ok(address) = text.parse::<SocketAddr>() {
            let ip = address.ip();
            let usable = address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast();
            return if usable { Ok(Self::Address(address)) } else { Err(refused()) };
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(refused)?;
        let port = port.parse().ok().filter(|port: &u16| *port != 0).ok_or_else(refused)?;
        if !names_a_host(host) {
            return Err(refused());
        }
        Ok(Self::Name(host.to_ascii_lowercase(), port))
    }
}

/// Whether the text is a DNS name and could not be meant as an address.
fn names_a_host(host: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let last = host.rsplit('.').next().unwrap_or_default();
    host.len() <= MAX_HOST && host.split('.').all(label) && !last.bytes().all(|byte| byte.is_ascii_digit())
}

impl TryFrom<String> for Endpoint {
    type Error = InvalidEndpoint;

    fn try_from(text: String) -> Result<Self, InvalidEndpoint> {
        text.parse()
    }
}

impl From<Endpoint> for String {
    fn from(endpoint: Endpoint) -> Self {
        endpoint.to_string()
    }
}
