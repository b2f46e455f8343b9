//! Shows the other servers that this one is alive and where it is, and takes leave of them when it stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use litek8s_cluster::health::Health;
use litek8s_cluster::lease::{self, RENEWAL};
use litek8s_cluster::membership::Wanted;
use litek8s_cluster::succession::{self, former};
use litek8s_daemon::servers::{ServerUrl, ServersFile, merged};
use litek8s_raft::{Peer, ProposeError, leads_home};
use litek8s_store::{Command, Outcome, Precondition};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::mesh;
use crate::api::Api;

/// The interval of renewals of the Lease. One may fail.
const RENEW_INTERVAL: Duration = Duration::from_secs(7);
/// The same for the only member, which nobody could miss: kube-apiserver's interval.
const SOLE_RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping server tries to delete its Lease, and to transfer leadership.
const LEAVING: Duration = Duration::from_secs(2);
/// How long it may take to get a link to a witness.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest number of other servers that are kept in the file.
const KEPT: usize = 16;

/// The names of the live members: servers by their Leases, and witnesses, which have none, by whether there is a
/// link to them.
pub(super) async fn living(api: &Api, members: &[Peer]) -> BTreeSet<String> {
    let servers = api.servers.now(&api.replica.view(), api.clock.now());
    let mut living: BTreeSet<String> = servers.into_iter().map(|server| server.name).collect();
    for witness in members.iter().filter(|member| member.witness) {
        if let Some(peers) = api.servers.peers()
            && tokio::time::timeout(WITNESS_TIMEOUT, peers.reaches(witness)).await == Ok(true)
        {
            living.insert(witness.name.clone());
        }
    }
    living
}

fn own_health(api: &Api) -> Health {
    let mut health = api.servers.health().borrow().clone();
    health.disk_nearly_full = api.replica.disk_status().nearly_full;
    health
}

/// What a live server reports of itself. A server on a full disk may be unable to renew its Lease,
/// so this server answers for itself.
pub(super) fn health(api: &Api, name: &str) -> Health {
    if name == api.servers.own().name { own_health(api) } else { lease::health(&api.replica.view(), name) }
}

/// Renews this server's Lease until `stop`. It also keeps the addresses of the other live servers in a file, so that
/// this server can join them again if it loses its data.
pub(crate) async fn keep(api: Arc<Api>, known: ServersFile, stop: CancellationToken) {
    let (mut kept, mut publisher) = (known.load(), mesh::Publisher::default());
    let mut pace = tokio::time::interval(RENEWAL);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut next_renewal = Instant::now();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = pace.tick() => {}
            () = tokio::time::sleep_until(next_renewal) => {}
        }
        // Done here so that no read has to wait for it later, when the others may be down.
        tokio::select! {
            () = stop.cancelled() => return,
            _ = api.replica.caught_up(RENEWAL) => {}
        }
        let has_lease = api.replica.view().get(&lease::key(&api.servers.own().name)).is_some();
        if !has_lease || Instant::now() >= next_renewal {
            let is_sole = api.replica.members().len() == 1;
            next_renewal = Instant::now() + if is_sole { SOLE_RENEW_INTERVAL } else { RENEW_INTERVAL };
            match stop.run_until_cancelled(renew(&api)).await {
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::debug!(%error, "the server's Lease is not renewed"),
                None => return,
            }
        }
        if let Err(error) = announce(&api).await {
            tracing::debug!(error, "the other servers are not told of this one's address");
        }
        // An older state has older addresses than the saved ones.
        if api.replica.status().caught_up {
            mesh::locate_others(&api);
            if let Some(Err(status)) = stop.run_until_cancelled(publisher.pass(&api)).await {
                tracing::debug!(
                    error = status.message,
                    "failed to publish this server's address in the mesh"
                );
            }
        }
        let former = former(&api.replica.view(), api.replica.status().cluster);
        let left = former.keys().copied().map(succession::text).collect();
        api.replica.succeed(former);
        let live = api.servers.now(&api.replica.view(), api.clock.now());
        let others = live.iter().filter(|server| server.name != api.servers.own().name);
        let others: Vec<ServerUrl> =
            others.filter_map(|server| format!("https://{}", server.address).parse().ok()).collect();
        // Servers that were alive before stay in the list, because they may be back when the current ones are down.
        let mut others = merged(others.into_iter().chain(kept.iter().cloned()));
        // A server in another home may have the address of this one.
        let own = format!("https://{}", api.servers.current().address);
        others.retain(|other| other.to_string() != own);
        others.truncate(KEPT);
        if others != kept && !others.is_empty() {
            kept.clone_from(&others);
            let known = known.clone();
            let saved = tokio::task::spawn_blocking(move || known.save(&others, &left)).await;
            if !matches!(saved, Ok(Ok(()))) {
                tracing::warn!("failed to save the list of the other servers, continuing");
            }
        }
    }
}

/// Renews this server's Lease. If somebody else changed it in between, the next renewal overwrites that.
pub(super) async fn renew(api: &Api) -> Result<(), ProposeError> {
    let own = &api.servers.current();
    let view = api.replica.view();
    let api_vips = api.servers.api_vips().borrow().clone();
    let found = view.get(&lease::key(&own.name));
    let command = lease::renewal(found, own, &api_vips, &own_health(api), api.clock.now());
    if let Outcome::Rejected(rejection) = api.replica.propose(command, None).await? {
        tracing::debug!(%rejection, "the server's Lease was changed by somebody else");
    }
    Ok(())
}

/// Updates the wanted members when the name or address of this server, or the address of one that it has heard from,
/// has changed.
async fn announce(api: &Api) -> Result<(), String> {
    let view = api.replica.view();
    let Some(mut wanted) = Wanted::read(&view).map_err(|error| error.to_string())? else { return Ok(()) };
    let before = wanted.clone();
    let own = (api.replica.status().node, api.servers.current_raft_address());
    let mut moved = Vec::new();
    // The recorded address of another server may be outdated, so it is verified. Its own address this server knows
    // best.
    for peer in api.replica.moved().into_iter().filter(|peer| peer.id != own.0) {
        if api.replica.find(&peer.address).await.is_some_and(|found| found.id == peer.id) {
            moved.push((peer.id, peer.address));
        }
    }
    for (id, address) in moved.into_iter().chain([own]) {
        let id = id.to_string();
        let entry = wanted.0.values_mut().find(|entry| entry.id == id);
        // Without a network, a server has only a loopback address, which is of no use to others.
        if let Some(entry) = entry.filter(|entry| !leads_home(&address) || leads_home(&entry.address)) {
            entry.address = address;
        }
    }
    let former_name = wanted.rename(&api.replica.status().node.to_string(), &api.servers.own().name);
    if wanted == before {
        return Ok(());
    }
    let mut command = wanted.write(&view, api.clock.now());
    if let Some(key) = former_name.map(|name| lease::key(&name)).filter(|key| view.get(key).is_some()) {
        command =
            Command::Batch(vec![command, Command::Delete { key, precondition: Precondition::default() }]);
    }
    let written = api.replica.propose(command, None).await;
    written.map(drop).map_err(|error| error.to_string())
}

/// Transfers leadership to another server, so that no write has to wait for an election.
pub(crate) async fn hand_over(api: &Api) {
    if !api.replica.leadership().borrow().leader || api.replica.members().len() < 2 {
        return;
    }
    match tokio::time::timeout(LEAVING, api.replica.transfer_leadership()).await {
        Ok(Ok(())) => tracing::info!("another server leads now"),
        Ok(Err(error)) => {
            tracing::warn!(%error, "failed to transfer the leadership; the others will elect a leader")
        }
        Err(_) => tracing::warn!("failed to transfer the leadership in time; the others will elect a leader"),
    }
}

/// Deletes this server's Lease, so that clients are no longer sent here. The last server keeps its Lease.
pub(crate) async fn leave(api: &Api) {
    if api.servers.now(&api.replica.view(), api.clock.now()).len() < 2 {
        return;
    }
    let key = lease::key(&api.servers.own().name);
    let leaving = api.replica.propose(Command::Delete { key, precondition: Precondition::default() }, None);
    match tokio::time::timeout(LEAVING, leaving).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => tracing::info!(%error, "the server's Lease stays until it runs out"),
        Err(_) => tracing::info!("the server's Lease stays until it runs out"),
    }
}
