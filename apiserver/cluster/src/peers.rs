//! The connections between members, by member ID: addresses identify nobody, because two homes may use the same.
//!
//! Every member keeps a *link* to every other, which carries calls in both directions, whoever dialled. It is direct if
//! either end can dial the other, else it runs in the mesh, else inside a connection that a third member forwards.
//! Streams and long calls are never multiplexed with heartbeats: each gets a connection on the path of the link, and a
//! member that cannot be dialled is asked to dial back.

mod heartbeats;

mod accept;
mod addresses;
mod dial;
mod framing;
mod link;
mod maintain;
mod message;
mod remote;
mod revocable;
mod revocation;
mod scrapes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use litek8s_raft::{Peer, Replica};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::tls::PeerTls;
use addresses::AddressBook;
pub use heartbeats::{ForwardError, HeartbeatHandler, HeartbeatRefusal};
pub(crate) use link::Handler;
use link::within;
pub use link::{Io, Stream};
pub(crate) use message::Identity;
use message::{Call, Opening};
pub use message::{Path, Port};
use remote::Remote;
pub(crate) use revocable::Credential;

/// Requests up to this size in bytes use the link. Longer ones would delay heartbeats.
const MAX_SHORT_CALL: usize = 64 << 10;
/// The same on a slow path, where the handshakes and slow start of a second connection cost more than they save.
const MAX_SHORT_CALL_IF_SLOW: usize = 256 << 10;
/// The timeout of a round trip from which a path is slow.
const SLOW_PATH: Duration = Duration::from_millis(300);
/// How many streams this member forwards or passes to its own ports at a time.
const MAX_TUNNELS: usize = 1024;
/// How long a member may take to list its links, on a fast path.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Where this member keeps its files and listens.
#[derive(Debug, Default)]
pub struct Local {
    /// The data directory. Without it, addresses are forgotten at a restart.
    pub(crate) data_dir: Option<PathBuf>,
    /// The advertised address of the Raft port.
    pub(crate) advertised: Mutex<String>,
    /// The listen address of the API, which a witness lacks.
    pub api: Option<SocketAddr>,
    pub(crate) raft: Option<SocketAddr>,
}

impl Local {
    /// For a member with these files and addresses.
    pub fn new(data_dir: PathBuf, advertised: String, api: Option<SocketAddr>) -> Self {
        Self { data_dir: Some(data_dir), advertised: Mutex::new(advertised), api, raft: None }
    }
}

/// The other members, as this one reaches them.
pub struct Peers {
    identity: Identity,
    local: Local,
    tls: PeerTls,
    handler: Handler,
    refusal: Handler,
    heartbeats: OnceLock<HeartbeatHandler>,
    /// Raft's members, of which none is refused.
    members: Mutex<Vec<Peer>>,
    /// Those of the open connections.
    credentials: Mutex<Vec<Weak<Credential>>>,
    remotes: Mutex<BTreeMap<u64, Arc<Remote>>>,
    addresses: watch::Sender<AddressBook>,
    /// Those who wait for a member to dial back, by the number of their request.
    callbacks: Mutex<BTreeMap<u64, oneshot::Sender<Stream>>>,
    /// Numbers links and requests to dial back.
    serial: AtomicU64,
    tunnels: Arc<Semaphore>,
    scrapes: OnceLock<scrapes::Source>,
    runtime: Handle,
    stop: CancellationToken,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl Peers {
    /// Links run on the current runtime until `stop`. `handler` answers the calls of other members, and `refusal` those
    /// of former ones.
    pub(crate) fn new(
        identity: Identity,
        local: Local,
        tls: PeerTls,
        (handler, refusal): (Handler, Handler),
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            addresses: addresses::open(local.data_dir.as_deref(), stop.clone()),
            identity,
            local,
            tls,
            handler,
            refusal,
            heartbeats: OnceLock::new(),
            members: Mutex::default(),
            credentials: Mutex::default(),
            remotes: Mutex::default(),
            callbacks: Mutex::default(),
            serial: AtomicU64::default(),
            tunnels: Arc::new(Semaphore::new(MAX_TUNNELS)),
            scrapes: OnceLock::new(),
            runtime: Handle::current(),
            stop,
        })
    }

    /// Keeps links to the present members of `replica`, and forgets former ones.
    pub fn follow(self: &Arc<Self>, replica: &Replica) {
        *lock(&self.members) = replica.members();
        let members = replica.members().into_iter().chain(replica.moved());
        self.set_members(&members.map(|member| (member.id, member)).collect());
        for (id, remote) in lock(&self.remotes).iter() {
            *lock(&remote.round_trip_timeout) = replica.round_trip_timeout(*id);
        }
    }

    /// Advertises this member's Raft port at another address from now on.
    pub fn advertise(&self, replica: &Replica, address: String) {
        lock(&self.local.advertised).clone_from(&address);
        replica.set_address(address);
    }

    /// The time limit for so many round trips to a member, and at least `floor`.
    pub fn timeout(&self, member: u64, round_trips: u32, floor: Duration) -> Duration {
        let one = lock(&self.remotes).get(&member).map(|remote| *lock(&remote.round_trip_timeout));
        floor.max(one.unwrap_or_default() * round_trips)
    }

    fn set_members(self: &Arc<Self>, members: &BTreeMap<u64, Peer>) {
        for member in members.values().filter(|member| member.id != self.identity.member) {
            self.remote_at(member).set_member(true);
        }
        // A server that joins passes through old memberships, which may lack the only member that it can dial.
        if !members.contains_key(&self.identity.member) {
            return;
        }
        lock(&self.remotes).retain(|id, remote| members.contains_key(id) || !remote.retire());
        self.addresses.send_if_modified(|book| book.retain(|id| members.contains_key(&id)));
    }

    /// Says where else a member's Raft port may be: at the address of its API, and at that of its node in the mesh.
    /// `None` keeps what is known, because a stopped server has no Lease.
    pub fn set_addresses(self: &Arc<Self>, member: u64, api: Option<SocketAddr>, mesh: Option<SocketAddr>) {
        let changed = self.addresses.send_if_modified(|book| {
            book.update(member, |known| (known.api, known.mesh) = (api.or(known.api), mesh.or(known.mesh)))
        });
        if changed {
            self.remote(member).wake();
        }
    }

    /// Sends a request to a member and waits for the answer. If the caller stops waiting, the call still completes.
    pub(crate) async fn call(self: &Arc<Self>, to: &Peer, request: Bytes) -> io::Result<Bytes> {
        let remote = self.remote_at(to);
        let is_slow = *lock(&remote.round_trip_timeout) >= SLOW_PATH;
        let limit = if is_slow { MAX_SHORT_CALL_IF_SLOW } else { MAX_SHORT_CALL };
        if request.len() <= limit {
            let answer = remote.connected().await?.link.call(request);
            return answer.await;
        }
        let link = self.runtime.spawn(self.clone().long_link(remote)).await??;
        link.call(request).await
    }

    /// Opens a stream to a port of a member, inside which the caller speaks TLS with it. `None` says that the member
    /// can be dialled at its advertised address instead.
    ///
    /// # Errors
    /// When no path leads to the member.
    pub async fn tunnel(self: &Arc<Self>, to: &Peer, port: Port) -> io::Result<Option<Stream>> {
        let current = self.remote_at(to).connected().await?;
        if !current.two_way || current.dialled.as_ref() == Some(&to.address) {
            return Ok(None);
        }
        let mut stream = self.open(to.id, &current).await?;
        message::send(&mut stream, &Opening::Port(port)).await?;
        Ok(Some(stream))
    }

    /// Whether there is a link to a member, or one attempt makes one.
    pub async fn reaches(self: &Arc<Self>, member: &Peer) -> bool {
        self.remote_at(member).connected().await.is_ok()
    }

    /// The path of the link to each member that has one.
    pub fn paths(&self) -> BTreeMap<u64, Path> {
        lock(&self.remotes).iter().filter_map(|(id, remote)| Some((*id, remote.current()?.path))).collect()
    }

    /// The [`paths`](Self::paths) of another member; `None` if it runs a version that only dials directly.
    ///
    /// # Errors
    /// When there is no link to it, or it does not answer in time.
    pub async fn paths_of(&self, member: u64) -> io::Result<Option<BTreeMap<u64, Path>>> {
        let answer = self.current(member)?.link.call(message::encode(&Call::Paths));
        Ok(message::decode(&within(self.timeout(member, 1, REPORT_TIMEOUT), answer).await?))
    }

    /// Whether a member that is up cannot dial this one; `None` if those that are down leave that open.
    pub fn is_behind_nat(&self) -> Option<bool> {
        let remotes = lock(&self.remotes);
        let dial_us: Vec<_> =
            remotes.values().filter(|remote| remote.is_member()).map(|remote| remote.dials_us()).collect();
        if dial_us.contains(&Some(false)) { Some(true) } else { (!dial_us.contains(&None)).then_some(false) }
    }

    /// Where this member keeps its files and listens.
    pub fn local(&self) -> &Local {
        &self.local
    }

    fn current(&self, member: u64) -> io::Result<remote::Entry> {
        let current = lock(&self.remotes).get(&member).and_then(|remote| remote.current());
        current.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn remote_at(self: &Arc<Self>, peer: &Peer) -> Arc<Remote> {
        let remote = self.remote(peer.id);
        remote.describe(peer);
        remote
    }

    fn remote(self: &Arc<Self>, id: u64) -> Arc<Remote> {
        let mut remotes = lock(&self.remotes);
        let remote = remotes.entry(id).or_insert_with(|| {
            let remote = Arc::new(Remote::new(id, self.stop.child_token()));
            self.runtime
                .spawn(remote.stop.clone().run_until_cancelled_owned(self.clone().maintain(remote.clone())));
            remote
        });
        remote.clone()
    }

    /// Runs a connection until it ends or the port closes.
    fn spawn(&self, connection: impl Future<Output = io::Result<()>> + Send + 'static) {
        let stop = self.stop.clone();
        self.runtime.spawn(async move {
            if let Some(Err(error)) = stop.run_until_cancelled(connection).await {
                tracing::debug!(%error, "a connection with a server ended");
            }
        });
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
