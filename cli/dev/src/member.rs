//! The names of a cluster's network namespaces.

use std::fmt;
use std::str::FromStr;

use crate::layout::{MOST_HOMES, MOST_NODES, MOST_SERVERS};

/// A network namespace of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Member {
    /// The namespace with the bridges that connect the others.
    Lan,
    /// The machine of the first API server.
    Server,
    /// The machine of a further API server, counted from 2.
    Peer(u8),
    /// The machine of the witness, the third voter of two servers.
    Witness,
    /// The default router, with the internet behind it.
    Outside,
    /// A node, counted from 1.
    Node(u8),
    /// The router of a home, counted from 1.
    Home(u8),
    /// A pod's namespace, connected to the bridge of a node.
    Pod(String),
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lan => f.write_str("lan"),
            Self::Server => f.write_str("server"),
            Self::Peer(number) => write!(f, "server-{number}"),
            Self::Witness => f.write_str("witness"),
            Self::Outside => f.write_str("outside"),
            Self::Node(number) => write!(f, "node-{number}"),
            Self::Home(number) => write!(f, "home-{number}"),
            Self::Pod(name) => write!(f, "pod-{name}"),
        }
    }
}

/// A text that names no member.
#[derive(Debug, thiserror::Error)]
#[error("{0}: expected node-1, node-2, …, outside, server, server-2, …, witness, home-1, …, lan or pod-NAME")]
pub struct UnknownMember(String);

impl FromStr for Member {
    type Err = UnknownMember;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |prefix: &str, least: u8, most: u8| {
            let number = text.strip_prefix(prefix)?.parse().ok();
            number.filter(|number| (least..=most).contains(number))
        };
        let pod = |name: &str| (!name.is_empty() && !name.contains('/')).then(|| Self::Pod(name.to_owned()));
        match text {
            "lan" => Some(Self::Lan),
            "server" => Some(Self::Server),
            "outside" => Some(Self::Outside),
            "witness" => Some(Self::Witness),
            _ => None
                .or_else(|| number("node-", 1, MOST_NODES).map(Self::Node))
                .or_else(|| number("server-", 2, MOST_SERVERS).map(Self::Peer))
                .or_else(|| number("home-", 1, MOST_HOMES).map(Self::Home))
                .or_else(|| text.strip_prefix("pod-").and_then(pod)),
        }
        .ok_or_else(|| UnknownMember(text.to_owned()))
    }
}
