//! Finds out which servers are alive: those whose Leases this server has recently seen change. This does not depend on
//! the clocks of the other servers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use litek8s_daemon::servers::{ServerUrl, ServersFile, merged};
use litek8s_raft::{Peer, ProposeError, leads_home};
use litek8s_store::{Command, Outcome, Precondition, View};
use tokio::net::ToSocketAddrs;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::lease::{self, DURATION, RENEWAL, Server};
use super::membership::Wanted;
use super::settings::Settings;
use super::succession::former;
use crate::api::Api;

/// How long a stopping server tries to delete its Lease, and to transfer leadership.
const LEAVING: Duration = Duration::from_secs(2);

/// The largest number of other servers that are kept in the file.
const KEPT: usize = 16;

/// The timeout of a connection that checks whether a server listens.
const KNOCK: Duration = Duration::from_secs(2);

/// What this server has observed of the Leases of the others.
#[derive(Debug)]
pub struct Live {
    own: Server,
    /// The address at which the other servers reach this one.
    raft_address: String,
    /// Whether its Raft port is open, so that others can join.
    clustered: bool,
    /// The settings that it runs with.
    settings: Settings,
    seen: Mutex<BTreeMap<String, Seen>>,
}

/// The `renewTime` of a Lease, and when this server first saw it; `None` if it was already too old then.
#[derive(Debug, Clone, Copy)]
struct Seen {
    renewed: Timestamp,
    at: Option<Instant>,
}

impl Live {
    /// For the server `name`, which serves the API at `address` and the other servers at `raft_address`.
    pub fn new(name: impl Into<String>, address: SocketAddr, raft_address: String) -> Self {
        let own = Server { name: name.into(), address };
        Self { own, raft_address, clustered: true, settings: Settings::new(), seen: Mutex::default() }
    }

    /// Says how this server was started.
    pub(crate) fn started(self, clustered: bool, settings: Settings) -> Self {
        Self { clustered, settings, ..self }
    }

    /// Whether other servers can join this one.
    pub(super) fn is_clustered(&self) -> bool {
        self.clustered
    }

    /// The settings that this server runs with.
    pub(super) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// This server.
    pub(crate) fn own(&self) -> &Server {
        &self.own
    }

    /// The address at which the other servers reach this one.
    pub(super) fn raft_address(&self) -> &str {
        &self.raft_address
    }

    /// The live servers by name, including this one. The wall clock `wall` is used only for Leases that were never seen
    /// before.
    pub(crate) fn now(&self, view: &View, wall: Timestamp) -> Vec<Server> {
        self.at(lease::all(view), wall, Instant::now())
    }

    fn at(
        &self,
        leases: impl Iterator<Item = (Server, Timestamp)>,
        wall: Timestamp,
        now: Instant,
    ) -> Vec<Server> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = BTreeMap::new();
        let mut live = BTreeMap::from([(self.own.name.clone(), self.own.clone())]);
        for (server, renewed) in leases {
            let at = match seen.get(&server.name) {
                Some(before) if before.renewed == renewed => before.at,
                Some(_) => Some(now),
                None => is_fresh(renewed, wall).then_some(now),
            };
            next.insert(server.name.clone(), Seen { renewed, at });
            if at.is_some_and(|at| now.duration_since(at) <= DURATION) {
                live.entry(server.name.clone()).or_insert(server);
            }
        }
        *seen = next;
        live.into_values().collect()
    }
}

fn is_fresh(renewed: Timestamp, wall: Timestamp) -> bool {
    let age = wall.duration_since(renewed).abs();
    SignedDuration::try_from(DURATION).is_ok_and(|duration| age <= duration)
}

/// The names of the live members: servers by their Leases, and witnesses, which have none, by whether their port
/// accepts a connection.
pub(super) async fn living(api: &Api, members: &[Peer]) -> BTreeSet<String> {
    let servers = api.servers.now(&api.replica.view(), api.clock.now());
    let mut living: BTreeSet<String> = servers.into_iter().map(|server| server.name).collect();
    for witness in members.iter().filter(|member| member.witness) {
        if listens(witness.address.as_str()).await {
            living.insert(witness.name.clone());
        }
    }
    living
}

/// Whether the address accepts a connection.
pub(super) async fn listens(address: impl ToSocketAddrs) -> bool {
    let knock = tokio::time::timeout(KNOCK, tokio::net::TcpStream::connect(address));
    matches!(knock.await, Ok(Ok(_)))
}

/// Renews this server's Lease until `stop`. It also keeps the addresses of the other live servers in a file, so that
/// this server can join them again if it loses its data.
pub(crate) async fn keep(api: Arc<Api>, known: ServersFile, stop: CancellationToken) {
    let mut kept = known.load();
    let mut pace = tokio::time::interval(RENEWAL);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = pace.tick() => {}
        }
        // Done here so that no read has to wait for it later, when the others may be down.
        tokio::select! {
            () = stop.cancelled() => return,
            _ = api.replica.caught_up(RENEWAL) => {}
        }
        let renewed = tokio::select! {
            () = stop.cancelled() => return,
            renewed = renew(&api) => renewed,
        };
        if let Err(error) = renewed {
            tracing::debug!(%error, "the server's Lease is not renewed");
        }
        if let Err(error) = announce(&api).await {
            tracing::debug!(error, "the other servers are not told of this one's address");
        }
        let former = former(&api.replica.view(), api.replica.status().cluster);
        let left = former.keys().copied().map(super::succession::text).collect();
        api.replica.succeed(former);
        let live = api.servers.now(&api.replica.view(), api.clock.now());
        let others = live.iter().filter(|server| server.name != api.servers.own().name);
        let others: Vec<ServerUrl> =
            others.filter_map(|server| format!("https://{}", server.address).parse().ok()).collect();
        // Servers that were alive before stay in the list, because they may be back when the current ones are down.
        let mut others = merged(others.into_iter().chain(kept.iter().cloned()));
        others.truncate(KEPT);
        if others != kept {
            kept.clone_from(&others);
            let known = known.clone();
            let saved = tokio::task::spawn_blocking(move || known.save(&others, &left)).await;
            if !matches!(saved, Ok(Ok(()))) {
                tracing::warn!("the list of the other servers cannot be written");
            }
        }
    }
}

/// Renews this server's Lease. If somebody else changed it in between, the next renewal overwrites that.
async fn renew(api: &Api) -> Result<(), ProposeError> {
    let own = api.servers.own();
    let view = api.replica.view();
    let command = lease::renewal(view.get(&lease::key(&own.name)), own, api.clock.now());
    if let Outcome::Rejected(rejection) = api.replica.propose(command, None).await? {
        tracing::debug!(%rejection, "the server's Lease was changed by somebody else");
    }
    Ok(())
}

/// Updates the wanted members when the name or address of this server, or the address of one that it has heard from,
/// has changed.
async fn announce(api: &Api) -> Result<(), String> {
    let view = api.replica.view();
    let Some(mut wanted) = Wanted::read(&view)? else { return Ok(()) };
    let before = wanted.clone();
    let own = (api.replica.status().node, api.servers.raft_address().to_owned());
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
        Ok(Err(error)) => tracing::warn!(%error, "the others have to elect a leader"),
        Err(_) => tracing::warn!("the others have to elect a leader: no server took over in time"),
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

#[cfg(test)]
mod tests {
    use super::*;

    fn server(name: &str) -> Server {
        Server { name: name.to_owned(), address: "192.0.2.1:6443".parse().unwrap() }
    }

    fn names(live: &Live, leases: &[(&str, i64)], wall: i64, now: Instant) -> Vec<String> {
        let at = |second| Timestamp::from_second(second).unwrap();
        let leases = leases.iter().map(|(name, renewed)| (server(name), at(*renewed)));
        live.at(leases, at(wall), now).into_iter().map(|server| server.name).collect()
    }

    #[test]
    fn a_server_lives_while_its_lease_changes() {
        let (live, start) =
            (Live::new("own", "192.0.2.9:6443".parse().unwrap(), String::new()), Instant::now());
        let after = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(names(&live, &[("a", 1000), ("old", 900)], 1001, start), ["a", "own"]);
        assert_eq!(names(&live, &[("a", 1000)], 9999, after(15)), ["a", "own"]);
        assert_eq!(names(&live, &[("a", 1000)], 1001, after(16)), ["own"]);
        assert_eq!(
            names(&live, &[("a", 1020)], 1, after(20)),
            ["a", "own"],
            "no matter whose clock is wrong"
        );
        assert_eq!(names(&live, &[], 1, after(21)), ["own"], "whoever left is gone at once");
    }
}
