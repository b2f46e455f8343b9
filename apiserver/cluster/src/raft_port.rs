//! The Raft port and the connections to other servers. Both run on threads of their own together with Raft, so that
//! load on the API never delays a heartbeat.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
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
use crate::links::Links;
use crate::listener::{self, Answering};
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

/// The connections to the other servers; none can be made before the TLS keys are set.
#[derive(Default)]
pub(crate) struct Wires(OnceLock<Links>);

impl Transport for Wires {
    fn call(&self, to: &Peer, request: Bytes, timeout: Duration) -> BoxFuture<'static, io::Result<Bytes>> {
        match self.0.get() {
            Some(links) => links.ask(&to.address, request, timeout),
            None => std::future::ready(Err(io::ErrorKind::NotConnected.into())).boxed(),
        }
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

    /// Accepts calls from other servers and enables calls to them, until `stop`. The caller has to keep the returned
    /// threads.
    pub fn serve(
        self,
        tls: PeerTls,
        replica: Replica,
        encryption: Encryption,
        stop: CancellationToken,
    ) -> io::Result<(Threads, JoinHandle<()>)> {
        let Some(runtime) = self.threads.0.as_ref().map(|runtime| runtime.handle().clone()) else {
            return Err(io::Error::other("the threads have ended"));
        };
        let answering: Answering = Arc::new(move |request| {
            if let Some(report) = encryption::answer(&encryption, &replica, &request) {
                return std::future::ready(report).boxed();
            }
            let replica = replica.clone();
            async move { replica.receive(request).await }.boxed()
        });
        let listener = {
            // The socket is registered with the runtime that is entered here.
            let _entered = runtime.enter();
            TcpListener::from_std(self.listener)?
        };
        // The port is opened once, so the cell is still empty.
        let _ = self.wires.0.set(Links::new(tls.clone(), runtime.clone()));
        let serving = runtime.spawn(listener::serve(listener, tls, answering, stop));
        Ok((self.threads, serving))
    }
}
