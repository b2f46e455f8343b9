//! The Raft port and the connections to other servers. Both run on threads of their own together with Raft, so that
//! load on the API never delays a heartbeat.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_daemon::socket::bind;
use litek8s_raft::{Peer, Replica, Transport};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::encryption::{self, Encryption};
use crate::listener;
use crate::peers::{Handler, Identity, Local, Peers};
use crate::tls::PeerTls;

/// Raft itself is a single task; the rest are connections.
const THREADS: usize = 2;

/// A runtime that is reserved for Raft and its connections.
pub struct Threads(Option<Runtime>);

impl Threads {
    /// Starts the threads.
    pub(crate) fn start() -> io::Result<Self> {
        let runtime =
            Builder::new_multi_thread().worker_threads(THREADS).thread_name("raft").enable_all().build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs `work` on these threads.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(runtime) = &self.0 else { return Err(io::Error::other("the threads have ended")) };
        runtime.spawn(work).await.map_err(io::Error::other)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The connections to the other servers, once the port serves. They refer to the replica, which owns this.
#[derive(Default)]
pub(crate) struct Wires(OnceLock<Weak<Peers>>);

impl Wires {
    fn peers(&self) -> io::Result<Arc<Peers>> {
        self.0.get().and_then(Weak::upgrade).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl Transport for Wires {
    fn call(&self, to: &Peer, request: Bytes, timeout: Duration) -> BoxFuture<'static, io::Result<Bytes>> {
        let (peers, to) = (self.peers(), to.clone());
        Box::pin(async move { tokio::time::timeout(timeout, peers?.call(&to, request)).await? })
    }

    fn call_at_address(
        &self,
        to: &Peer,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        let (peers, address) = (self.peers(), to.address.clone());
        Box::pin(
            async move { tokio::time::timeout(timeout, peers?.call_at_address(&address, request)).await? },
        )
    }
}

/// The Raft port of this server.
pub struct RaftPort {
    threads: Threads,
    listener: std::net::TcpListener,
    wires: Arc<Wires>,
}

impl RaftPort {
    /// Binds the port. Connections are not accepted before [`serve`](Self::serve).
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let listener = bind(address)?.into_std()?;
        Ok(Self { threads: Threads::start()?, listener, wires: Arc::default() })
    }

    /// The bound port number.
    pub fn port(&self) -> io::Result<u16> {
        Ok(self.listener.local_addr()?.port())
    }

    /// The transport over which Raft reaches the other servers.
    pub fn transport(&self) -> Arc<dyn Transport> {
        self.wires.clone()
    }

    /// The threads on which Raft runs.
    pub fn threads(&self) -> &Threads {
        &self.threads
    }

    /// [`start`](Self::start) for a member that saves no addresses and serves no API.
    pub fn serve(
        self,
        tls: PeerTls,
        replica: Replica,
        encryption: Encryption,
        stop: CancellationToken,
    ) -> io::Result<(Threads, JoinHandle<()>)> {
        let (threads, serving, _) = self.start(tls, &replica, encryption, Local::default(), stop)?;
        Ok((threads, serving))
    }

    /// Accepts calls from other servers and enables calls to them, until `stop`. The caller has to keep the returned
    /// threads, and to call [`Peers::follow`] as the members change.
    pub fn start(
        self,
        tls: PeerTls,
        replica: &Replica,
        encryption: Encryption,
        local: Local,
        stop: CancellationToken,
    ) -> io::Result<(Threads, JoinHandle<()>, Arc<Peers>)> {
        let Some(runtime) = self.threads.0.as_ref().map(|runtime| runtime.handle().clone()) else {
            return Err(io::Error::other("the threads have ended"));
        };
        let (status, receiver) = (replica.status(), replica.clone());
        let handler: Handler = Arc::new(move |request| {
            if let Some(report) = encryption::answer(&encryption, &receiver, &request) {
                return std::future::ready(report).boxed();
            }
            let replica = receiver.clone();
            async move { replica.receive(request).await }.boxed()
        });
        let refuser = replica.clone();
        let refusal: Handler = Arc::new(move |request| std::future::ready(refuser.refuse(&request)).boxed());
        // The socket and the links belong to the runtime that is entered here.
        let _entered = runtime.enter();
        let listener = TcpListener::from_std(self.listener)?;
        let identity = Identity { cluster: status.cluster, member: status.node };
        let local = Local { raft: Some(listener.local_addr()?), ..local };
        let peers = Peers::new(identity, local, tls.clone(), (handler, refusal), stop.clone());
        // The port is opened once, so the cell is still empty.
        let _ = self.wires.0.set(Arc::downgrade(&peers));
        peers.follow(replica);
        runtime
            .spawn(stop.clone().run_until_cancelled_owned(peers.clone().follow_revocations(replica.clone())));
        let serving = runtime.spawn(listener::serve(listener, tls, peers.clone(), stop));
        Ok((self.threads, serving, peers))
    }
}
