//! The requests of `litek8s token`. The API server keeps the tokens and answers.

use serde::{Deserialize, Serialize};

/// The path of the tokens below that of the servers. The colon keeps it apart from the names of servers.
pub const TOKENS: &str = ":tokens";
/// The path below [`TOKENS`] that replaces permanent tokens.
pub const ROTATE: &str = "rotate";

/// The body of a request to create a token.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Creation {
    /// 0 for a token that never expires.
    pub ttl_seconds: u64,
    /// A note on what the token is for.
    pub description: String,
}

/// The body of a request to rotate: which of the permanent tokens are replaced.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rotation {
    /// The token for servers.
    pub server: bool,
    /// The token for nodes.
    pub agent: bool,
}

impl Rotation {
    /// Replaces both tokens.
    pub const BOTH: Self = Self { server: true, agent: true };
}

/// The id in the secret of a created token.
pub fn id_of(secret: &str) -> &str {
    secret.split_once('.').map_or("", |(id, _)| id)
}
