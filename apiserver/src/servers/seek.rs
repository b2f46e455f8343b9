//! Finds the other servers after all of them have changed their addresses. No server can reach another one then, so the
//! operator has to give the URL of one of them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use litek8s_cluster::introduction::introduce;
use litek8s_cluster::joining::told;
use tokio_util::sync::CancellationToken;

use crate::api::Api;

/// How often to check whether a leader is in contact.
const LOOK: Duration = Duration::from_secs(2);

/// Until `stop`, whenever no leader is in contact, asks the server at `url` for its Raft address and connects to it
/// there.
pub(crate) async fn seek(api: Arc<Api>, url: String, stop: CancellationToken) {
    let (mut said, mut is_introduced) = (String::new(), false);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(LOOK) => {}
        }
        let in_touch = api.replica.status().in_touch;
        // Also with a leader: a server that has moved cannot tell those behind NAT.
        if let Some(peers) = api.servers.peers()
            && peers.paths().len() + 1 < api.replica.members().len()
            && !(in_touch && is_introduced)
        {
            let (ca, identity) = (api.pki.trust().bundle.clone(), api.pki.member_identity());
            let introduced = stop.run_until_cancelled(introduce(peers, &url, &ca, identity.as_ref())).await;
            is_introduced = matches!(introduced, Some(Ok(())));
        }
        if in_touch || stop.is_cancelled() {
            continue;
        }
        let found = async {
            let identity = api.pki.member_identity();
            let address = told(&url, &api.pki.trust().bundle, identity.as_ref()).await?.raft_address;
            let found = api.replica.find(&address).await;
            found.with_context(|| format!("{url} is not another member of this cluster"))
        };
        let now = match found.await {
            Ok(peer) => format!("found {} at {}", peer.name, peer.address),
            Err(error) => format!("{error:#}; asked again"),
        };
        if now != said {
            tracing::info!(server = url, "looking for the others where --server says: {now}");
            said = now;
        }
    }
}
