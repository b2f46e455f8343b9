//! The leader's part of membership changes: changes the Raft membership to the wanted members, one server at a time.

use std::sync::Arc;
use std::time::Duration;

use litek8s_cluster::membership::{Step, Wanted, config_maps, key, next};
use litek8s_raft::Replica;
use litek8s_store::{Outcome, Rejection, Revision};
use tokio_util::sync::CancellationToken;

use crate::api::Api;

/// How long to wait before a failed change is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// Follows the wanted members until `over`. All writes are bound to `term`, so that they fail once another server
/// leads.
pub(crate) async fn converge(api: Arc<Api>, term: u64, over: CancellationToken) {
    let mut changes = api.replica.changes(&config_maps());
    // The revision of the object for which there was nothing left to do. Most changes of ConfigMaps are not of this
    // one.
    let mut settled = None;
    let mut said = String::new();
    loop {
        changes.borrow_and_update();
        let found = revision(&api);
        let stepped = if found.is_some() && found == settled {
            Ok(false)
        } else {
            tokio::select! {
                () = over.cancelled() => return,
                stepped = step(&api, term) => stepped,
                // The server that the step waits for may no longer be wanted. The next step sees what this one has
                // already changed.
                () = rewritten(&api, found) => continue,
            }
        };
        let pause = match stepped {
            Ok(true) => continue,
            Ok(false) => {
                settled = found;
                None
            }
            Err(error) => {
                // Logged once, not every second while a server is down.
                if error != said {
                    tracing::warn!(error, retry = true, "failed to change the Raft membership, retrying");
                    said = error;
                }
                Some(RETRY)
            }
        };
        tokio::select! {
            () = over.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = async { match pause {
                Some(pause) => tokio::time::sleep(pause).await,
                None => std::future::pending().await,
            } } => {}
        }
    }
}

fn revision(api: &Api) -> Option<Revision> {
    api.replica.view().get(&key()).map(|object| object.revision)
}

/// Waits until the object has a revision other than `found`.
async fn rewritten(api: &Api, found: Option<Revision>) {
    let mut changes = api.replica.changes(&config_maps());
    while revision(api) == found {
        if changes.changed().await.is_err() {
            // The replica has ended, and the term with it.
            std::future::pending::<()>().await;
        }
    }
}

/// Makes one change, and returns whether there was one to make.
async fn step(api: &Api, term: u64) -> Result<bool, String> {
    let (view, members) = (api.replica.view(), api.replica.members());
    let Some(wanted) = Wanted::read(&view).map_err(|error| error.to_string())? else {
        let command = Wanted::of(&members).write(&view, api.clock.now());
        return match api.replica.propose(command, Some(term)).await {
            Ok(Outcome::Rejected(Rejection::Fenced)) => Ok(false),
            Ok(_) => Ok(true),
            Err(error) => Err(error.to_string()),
        };
    };
    let own = api.replica.status().node;
    match next(&wanted, &members, &api.replica.voters(), own) {
        None => Ok(false),
        Some(step) => carry_out(&api.replica, step).await.map(|()| true),
    }
}

async fn carry_out(replica: &Replica, step: Step) -> Result<(), String> {
    match step {
        Step::Add(peers) => {
            let mut failed = Vec::new();
            // A server that is down does not delay the others.
            for peer in peers {
                let (name, address) = (peer.name.clone(), peer.address.clone());
                match replica.add_server(peer).await {
                    Ok(()) => {
                        tracing::info!(name, address, "took a server in");
                        return Ok(());
                    }
                    Err(error) => {
                        failed.push(format!(
                            "the server {name} at {address} cannot be added to the cluster: {error}"
                        ));
                    }
                }
            }
            Err(failed.join("; "))
        }
        Step::Remove(peer) => {
            tracing::info!(name = peer.name, "sending a server away");
            let removed = replica.remove_server(peer.id).await;
            removed.map_err(|error| {
                format!("the server {} cannot be removed from the cluster: {error}", peer.name)
            })
        }
        Step::HandOver => {
            let stepped = replica.transfer_leadership().await;
            stepped.map_err(|error| {
                format!("another server must become the leader before this server can be removed: {error}")
            })
        }
    }
}
