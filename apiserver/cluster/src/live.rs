//! Finds out which servers are alive: those whose Leases this server has recently seen change. This does not depend on
//! the clocks of the other servers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use litek8s_raft::Replica;
use litek8s_store::View;
use tokio::net::ToSocketAddrs;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api_vip::Report;
use crate::health::Health;
use crate::lease::{self, DURATION, Server};
use crate::peers::Peers;
use crate::protocol::Settings;
use crate::record::Record;

/// For each server behind NAT, by its name: the address and port of its API in the mesh.
pub const MESH_ADDRESSES: Record = Record("litek8s-mesh-addresses");

/// The timeout of a connection that checks whether a server listens.
const KNOCK: Duration = Duration::from_secs(2);

/// What this server has observed of the Leases of the others.
#[derive(Debug)]
pub struct Live {
    own: Server,
    /// The address at which the other servers reach this one.
    raft_address: String,
    /// The IP address that has replaced the one in these two since the start.
    moved_to: Mutex<Option<IpAddr>>,
    /// Whether its Raft port is open, so that others can join.
    clustered: bool,
    /// The settings that it runs with.
    settings: Settings,
    api_vips: watch::Sender<Vec<Report>>,
    health: watch::Sender<Health>,
    seen: Mutex<BTreeMap<String, Seen>>,
    peers: OnceLock<Arc<Peers>>,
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
        Self {
            own,
            raft_address,
            moved_to: Mutex::default(),
            clustered: true,
            settings: Settings::new(),
            api_vips: watch::Sender::default(),
            health: watch::Sender::default(),
            seen: Mutex::default(),
            peers: OnceLock::new(),
        }
    }

    /// Says how this server was started.
    pub fn started(self, clustered: bool, settings: Settings) -> Self {
        Self { clustered, settings, ..self }
    }

    /// Whether other servers can join this one.
    pub fn is_clustered(&self) -> bool {
        self.clustered
    }

    /// The settings that this server runs with.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// What this server observes of the API's VIPs.
    pub fn api_vips(&self) -> &watch::Sender<Vec<Report>> {
        &self.api_vips
    }

    /// What this server's tasks have found wrong with it.
    pub fn health(&self) -> &watch::Sender<Health> {
        &self.health
    }

    /// Sets the connections to the other members, once.
    pub fn set_peers(&self, peers: Arc<Peers>) {
        self.peers.get_or_init(|| peers);
    }

    /// The connections to the other members; `None` without a Raft port.
    pub fn peers(&self) -> Option<&Arc<Peers>> {
        self.peers.get()
    }

    /// This server, with the address that it had at its start.
    pub fn own(&self) -> &Server {
        &self.own
    }

    /// The address at which the other servers reached this one at its start.
    pub fn raft_address(&self) -> &str {
        &self.raft_address
    }

    /// Records that the machine has another address now.
    pub fn move_to(&self, address: IpAddr) {
        *self.moved_to.lock().unwrap_or_else(PoisonError::into_inner) = Some(address);
    }

    fn moved(&self, address: SocketAddr) -> Option<SocketAddr> {
        let moved_to = *self.moved_to.lock().unwrap_or_else(PoisonError::into_inner);
        moved_to.map(|ip| SocketAddr::new(ip, address.port()))
    }

    /// This server, with its present address.
    pub fn current(&self) -> Server {
        Server {
            name: self.own.name.clone(),
            address: self.moved(self.own.address).unwrap_or(self.own.address),
        }
    }

    /// The address at which the other servers reach this one now.
    pub fn current_raft_address(&self) -> String {
        let moved = self.raft_address.parse().ok().and_then(|address| self.moved(address));
        moved.map_or_else(|| self.raft_address.clone(), |address| address.to_string())
    }

    /// The live servers by name, including this one. The wall clock `wall` is used only for Leases that were never seen
    /// before.
    pub fn now(&self, view: &View, wall: Timestamp) -> Vec<Server> {
        self.at(lease::all(view), wall, Instant::now())
    }

    /// The time of the last renewal of each other live server, by its own clock. It is at most a Lease's duration old.
    pub fn clocks_of_others(&self, replica: &Replica, view: &View, wall: Timestamp) -> Vec<Timestamp> {
        if replica.members().len() < 2 {
            return Vec::new();
        }
        let live = self.now(view, wall);
        let others =
            lease::all(view).filter(|(server, _)| server.name != self.own.name && live.contains(server));
        others.map(|(_, renewed)| renewed).collect()
    }

    fn at(
        &self,
        leases: impl Iterator<Item = (Server, Timestamp)>,
        wall: Timestamp,
        now: Instant,
    ) -> Vec<Server> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = BTreeMap::new();
        let mut live = BTreeMap::from([(self.own.name.clone(), self.current())]);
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

/// The servers' addresses that nodes and pods are told. On another machine, loopback leads to the wrong place, so it is
/// left out unless the whole cluster is on one machine.
pub fn publishable(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let (local, others): (Vec<_>, Vec<_>) = addresses.partition(|address| address.ip().is_loopback());
    if others.is_empty() { local } else { others }
}

/// The content of [`MESH_ADDRESSES`].
pub fn mesh_addresses(view: &View) -> BTreeMap<String, SocketAddr> {
    MESH_ADDRESSES
        .read(view)
        .into_iter()
        .filter_map(|(name, address)| Some((name, address.parse().ok()?)))
        .collect()
}

fn is_fresh(renewed: Timestamp, wall: Timestamp) -> bool {
    let age = wall.duration_since(renewed).abs();
    SignedDuration::try_from(DURATION).is_ok_and(|duration| age <= duration)
}

/// Whether the address accepts a connection.
pub async fn listens(address: impl ToSocketAddrs) -> bool {
    let knock = tokio::time::timeout(KNOCK, tokio::net::TcpStream::connect(address));
    matches!(knock.await, Ok(Ok(_)))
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
