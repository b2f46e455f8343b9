//! What members say about their connections, as JSON behind a prefix. No version of Raft's messages begins with that
//! prefix.

use std::io;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWrite;

use crate::wire;

const PREFIX: &[u8] = b"lk8s-link ";
/// The longest message that is parsed, in bytes.
const MAX_LENGTH: usize = 256 << 10;

/// One member of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster: u128,
    pub(crate) member: u64,
}

/// The answer to [`Opening::Hello`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Greeting {
    pub(super) cluster: u128,
    pub(super) member: u64,
    /// Always true. Without it, a member of 0.4.0 would not use [compact frames](super::framing).
    pub(super) compact: bool,
}

/// How two members are connected, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Path {
    /// One has dialled the other.
    Direct,
    /// One has dialled the other's node in the WireGuard mesh.
    Mesh,
    /// The member with this ID forwards their TLS connection.
    Via(u64),
}

impl Path {
    /// The member that forwards the connection.
    pub fn relay(self) -> Option<u64> {
        if let Self::Via(relay) = self { Some(relay) } else { None }
    }

    /// The word for it in metrics, logs and the list of members.
    pub fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Mesh => "mesh",
            Self::Via(_) => "relayed",
        }
    }
}

/// A port of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Port {
    /// That of the Kubernetes API.
    Api,
    /// That for other members.
    Raft,
}

/// The first messages of a connection, which say what it is for. Any other message is a call, as are all after it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Opening {
    /// Asks for the receiver's [`Greeting`] and changes nothing, so several paths can be tried at once.
    Hello,
    /// Calls follow, in both directions.
    Link {
        from: u64,
        path: Path,
        /// Always true, as in the [`Greeting`].
        compact: bool,
    },
    /// The bytes that follow are for this port of the receiver.
    Port(Port),
    /// The bytes that follow are for the Raft port of this member.
    Forward(u64),
    /// The connection that [`Call::DialBack`] asked for. Its receiver sends the next opening.
    Callback(u64),
}

/// The calls on a link that are not for the replica.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Call {
    /// Asks for the [`Path`] of each of the receiver's links.
    Paths,
    /// Asks for a connection to the member `to`. The answer is a `Result<(), String>`.
    DialBack { to: u64, request: u64 },
    /// Asks for the receiver's list of revoked members.
    RevocationList,
    /// Passes on an agent's heartbeat with this path. The answer is a `Result<bool, String>`.
    Heartbeat(String),
    /// Asks whether the receiver refuses the member with this ID. The answer is a `bool`.
    Refuses(u64),
    /// Asks for the receiver's metrics, as a delta from the base with this digest. The answer is bytes, or empty.
    Scrapes(u64),
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    [PREFIX, &serde_json::to_vec(message).unwrap_or_default()].concat().into()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes.strip_prefix(PREFIX).filter(|json| json.len() <= MAX_LENGTH)?).ok()
}

/// Bytes that are no JSON, behind the same prefix.
pub(super) fn encode_bytes(bytes: &[u8]) -> Bytes {
    [PREFIX, bytes].concat().into()
}

pub(super) fn decode_bytes(message: &Bytes) -> Option<Bytes> {
    message.strip_prefix(PREFIX).filter(|rest| rest.len() <= MAX_LENGTH).map(|rest| message.slice_ref(rest))
}

pub(super) async fn send(to: &mut (impl AsyncWrite + Unpin), opening: &Opening) -> io::Result<()> {
    wire::write(to, 0, &encode(opening)).await
}
