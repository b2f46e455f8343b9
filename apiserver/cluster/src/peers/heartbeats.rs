//! Passes an agent's heartbeat from a follower to the leader, unread.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::Peers;
use super::message::{self, Call};

/// Why the leader does not take a heartbeat.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{0}")]
pub struct HeartbeatRefusal(pub String);

/// Why a forwarded heartbeat is not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// There is no link to the leader, or it has ended.
    #[error("the leader is not reached: {0}")]
    Unreachable(std::io::Error),
    /// The leader has no [`HeartbeatHandler`].
    #[error("the leader does not support heartbeats")]
    Unsupported,
    /// The leader's handler has refused it.
    #[error(transparent)]
    Refused(#[from] HeartbeatRefusal),
}

/// Takes the path of a heartbeat. Returns whether it also renews the node's Lease, or why it is refused.
pub type HeartbeatHandler =
    Arc<dyn Fn(String) -> BoxFuture<'static, Result<bool, HeartbeatRefusal>> + Send + Sync>;

impl Peers {
    /// Sets who answers [`Self::forward_heartbeat`] at this member, once.
    pub fn set_heartbeat_handler(&self, handler: HeartbeatHandler) {
        self.heartbeats.get_or_init(|| handler);
    }

    /// What the [`HeartbeatHandler`] of `leader` returns for `path`.
    pub async fn forward_heartbeat(&self, leader: u64, path: String) -> Result<bool, ForwardError> {
        let call = message::encode(&Call::Heartbeat(path));
        let answer = async {
            let answer = self.current(leader)?.link.call(call);
            answer.await
        };
        let answer = answer.await.map_err(ForwardError::Unreachable)?;
        let answer: Result<bool, HeartbeatRefusal> =
            message::decode(&answer).ok_or(ForwardError::Unsupported)?;
        Ok(answer?)
    }

    pub(super) fn answer_heartbeat(&self, path: String) -> BoxFuture<'static, Bytes> {
        match self.heartbeats.get() {
            Some(handler) => handler(path).map(|answer| message::encode(&answer)).boxed(),
            None => std::future::ready(Bytes::new()).boxed(),
        }
    }
}
