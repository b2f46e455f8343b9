//! Finds out whether the removal of a member is in force, so that `litek8s server remove` reports only that.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use litek8s_raft::Peer;
use tokio::time::timeout;

use crate::api::Api;

/// How long a member may take to refuse a removed one, on a fast path. A removed leader has to hand over first.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The same on a slow path.
const ROUND_TRIPS: u32 = 12;

/// The names of the other `members` that have not confirmed that they refuse the member `removed`. Only those that are
/// `live` are waited for.
pub(super) async fn unconfirmed(
    api: &Api,
    removed: u64,
    members: &[Peer],
    live: &BTreeSet<String>,
) -> Vec<String> {
    let Some(peers) = api.servers.peers() else { return Vec::new() };
    let mut asked = Vec::new();
    for member in members.iter().filter(|member| member.id != removed) {
        asked.push(async move {
            let limit = peers.timeout(member.id, ROUND_TRIPS, TIMEOUT);
            let has_confirmed = live.contains(&member.name)
                && timeout(limit, peers.confirms_removal(member, removed)).await == Ok(true);
            (!has_confirmed).then(|| member.name.clone())
        });
    }
    join_all(asked).await.into_iter().flatten().collect()
}
