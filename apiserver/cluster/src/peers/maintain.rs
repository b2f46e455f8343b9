//! Dials links: at once when there is none, because the other end may be unable to, and now and then for a better path.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use litek8s_raft::Peer;
use tokio::time::{sleep, timeout};

use super::Peers;
use super::dial::Greeted;
use super::framing::Framing;
use super::link::{End, Link};
use super::message::{self, Call, Opening, Path};
use super::remote::{Entry, Remote};

/// How long one route is tried alone before the next joins it, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);
/// The least time between two attempts, and the first pause of the backoff.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause without a link or with a relayed one, and the longest with any other.
const MAX_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// How long a relayed link may be silent on a fast path. TCP's keepalive reaches only the relay's kernel.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server that joins and cannot be dialled may take to dial a member.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A path, with the address to dial unless it is relayed.
type Route = (Path, Option<String>);

impl Peers {
    /// Never returns.
    pub(super) fn maintain(self: Arc<Self>, remote: Arc<Remote>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut pause, mut logged) = (MIN_PAUSE, Some(Path::Direct));
            loop {
                let failure = self.improve(&remote).await.err();
                let path = remote.current().map(|current| current.path);
                if path != logged && remote.is_member() && (path.is_some() || failure.is_some()) {
                    logged = path;
                    log(&remote, path, failure);
                }
                sleep(MIN_PAUSE).await;
                let is_adjacent = path.is_some_and(|path| path.relay().is_none());
                pause = (pause * 2).min(if is_adjacent { MAX_PAUSE.1 } else { MAX_PAUSE.0 });
                let retries = remote.is_member() && remote.state.borrow().wants(Path::Direct);
                tokio::select! {
                    () = remote.changed.notified() => pause = MIN_PAUSE,
                    () = sleep(pause), if retries => {}
                }
            }
        })
    }

    /// Makes one attempt on the routes that are better than the link in use. It is given up if that link ends.
    async fn improve(self: &Arc<Self>, remote: &Arc<Remote>) -> io::Result<()> {
        if !remote.state.borrow().wants(Path::Direct) {
            return Ok(());
        }
        ping_if_relayed(remote, self.timeout(remote.id, 2, PING_TIMEOUT)).await;
        let (had_link, mut states) = (remote.current().is_some(), remote.state.subscribe());
        let lost = async { drop(states.wait_for(|state| state.current().is_none()).await) };
        let raced = tokio::select! {
            raced = self.race(remote.id, self.routes(remote)) => raced,
            () = lost, if had_link => return Ok(()),
        };
        let ((path, dialled), Greeted { mut stream, member, .. }) =
            raced.inspect_err(|error| remote.fail(error))?;
        if !remote.state.borrow().wants(path) {
            return Ok(());
        }
        if member.is_some() {
            message::send(&mut stream, &Opening::Link { from: self.identity.member, path, compact: true })
                .await?;
        }
        let (link, running) =
            Link::new(stream, End::Dialler, Framing::new(member.is_some()), self.link_handler());
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        let registered =
            remote.insert(Entry { link, path, dialled, two_way: member.is_some(), serial }, true);
        self.spawn(async move {
            let _registered = registered;
            running.await
        });
        Ok(())
    }

    fn routes(&self, remote: &Remote) -> Vec<Route> {
        let known = self.addresses.borrow().of(remote.id);
        let relays = self.paths().into_iter().filter(|(id, path)| *id != remote.id && path.relay().is_none());
        let state = remote.state.borrow();
        let direct = [
            Some(state.address.clone()),
            known.api.map(|address| address.to_string()),
            known.given,
            state.found.clone(),
        ];
        let direct = direct.into_iter().flatten().filter(|address| !address.is_empty());
        let all = direct
            .map(|address| (Path::Direct, Some(address)))
            .chain(known.mesh.map(|address| (Path::Mesh, Some(address.to_string()))))
            .chain(relays.map(|(relay, _)| (Path::Via(relay), None)));
        let mut routes = Vec::new();
        for route in all {
            if state.wants(route.0) && !routes.contains(&route) {
                routes.push(route);
            }
        }
        routes
    }

    /// The first of the routes that leads to the member. The error has the reason for each address.
    async fn race(&self, member: u64, routes: Vec<Route>) -> io::Result<(Route, Greeted)> {
        let (mut routes, mut attempts, mut reasons) =
            (routes.into_iter(), FuturesUnordered::new(), Vec::new());
        loop {
            if let Some(route) = routes.next() {
                attempts.push(async move { (self.attempt(member, &route).await, route) });
            }
            match timeout(ATTEMPT_DELAY, attempts.next()).await {
                Ok(Some((Ok(greeted), route))) => return Ok((route, greeted)),
                Ok(Some((Err(error), (_, Some(address))))) => reasons.push(format!("{address}: {error}")),
                Ok(Some((Err(_), (_, None)))) | Err(_) => {}
                Ok(None) => return Err(io::Error::other(reasons.join("; "))),
            }
        }
    }

    async fn attempt(&self, member: u64, (path, address): &Route) -> io::Result<Greeted> {
        let Some(relay) = path.relay() else {
            return self.dial(member, address.as_deref().unwrap_or_default()).await;
        };
        // Asking first spares the relay a handshake for each attempt to reach a member that is down.
        let onward = self.paths_of(relay).await?.unwrap_or_default().remove(&member);
        match onward {
            Some(Path::Direct | Path::Mesh) => self.dial_via(member, relay).await,
            Some(Path::Via(_)) | None => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// The connection for long calls, which is opened on demand.
    pub(super) async fn long_link(self: Arc<Self>, remote: Arc<Remote>) -> io::Result<Link> {
        remote.connected().await?;
        let mut long = remote.long.lock().await;
        let current = self.current(remote.id)?;
        if let Some((serial, link)) = &*long
            && *serial == current.serial
            && link.is_open()
        {
            return Ok(link.clone());
        }
        let stream = self.open(remote.id, &current).await?;
        let (link, running) = Link::new(stream, End::Dialler, Framing::Plain, self.handler.clone());
        self.spawn(running);
        *long = Some((current.serial, link.clone()));
        Ok(link)
    }

    /// Keeps a link to whichever member is at `address`, and remembers that address.
    pub(crate) async fn introduce(self: &Arc<Self>, address: &str) -> io::Result<()> {
        let member = self.dial_address(address).await?.member;
        if let Some(member) = member.filter(|member| *member != self.identity.member) {
            self.addresses
                .send_if_modified(|book| book.update(member, |known| known.given = Some(address.to_owned())));
            let remote = self.remote(member);
            remote.set_member(true);
            remote.wake();
        }
        Ok(())
    }

    /// Checks that a server which wants to join can be reached. Returns whether that is at its advertised address.
    ///
    /// # Errors
    /// Why that address did not answer, if there is no other path either.
    pub async fn reach_candidate(self: &Arc<Self>, candidate: &Peer) -> io::Result<bool> {
        let Err(error) = self.probe(candidate.id, &candidate.address).await else { return Ok(true) };
        let remote = self.remote_at(candidate);
        let linked = async {
            loop {
                match remote.connected().await {
                    Ok(current) => return current.dialled.is_some(),
                    Err(_) => sleep(ATTEMPT_DELAY).await,
                }
            }
        };
        timeout(JOIN_TIMEOUT, linked).await.map_err(|_| error)
    }
}

async fn ping_if_relayed(remote: &Remote, limit: Duration) {
    let Some(current) = remote.current().filter(|current| current.path.relay().is_some()) else { return };
    if timeout(limit, current.link.call(message::encode(&Call::Paths))).await.is_err() {
        remote.remove(current.serial);
    }
}

fn log(remote: &Remote, path: Option<Path>, failure: Option<io::Error>) {
    let server = remote.state.borrow().name.clone();
    match path {
        Some(path) => tracing::info!(server, path = path.name(), "connected to a server"),
        None => {
            tracing::info!(server, error = failure.map(tracing::field::display), "a server cannot be reached")
        }
    }
}
