//! Connections to the Raft ports of other servers. Each server gets one connection for short messages and one for long
//! ones, opened on demand and then kept. When a caller stops waiting, its call still completes, so a slow answer costs
//! no connection.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_daemon::socket::tune_peer;
use tokio::io::BufStream;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::client::TlsStream;

use crate::tls::{HOST, PeerTls, is_server};
use crate::wire;

/// How many calls may queue for a connection, and how many may be awaiting answers on it.
const MOST: (usize, usize) = (256, 1024);
/// Requests up to this size in bytes use the connection for short messages, so that they never wait behind long ones.
const SHORT: usize = 64 << 10;
/// Timeout for connecting, including the TLS handshake.
const DIAL: Duration = Duration::from_secs(3);

type Answer = io::Result<Bytes>;
type Waiting = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Answer>>>>;

struct Call {
    request: Bytes,
    answer: oneshot::Sender<Answer>,
}

/// The connections to the other servers, by address.
pub(crate) struct Links {
    tls: PeerTls,
    runtime: Handle,
    open: Mutex<BTreeMap<(String, bool), mpsc::Sender<Call>>>,
}

impl Links {
    /// Without any connection; they run on `runtime`.
    pub(crate) fn new(tls: PeerTls, runtime: Handle) -> Self {
        Self { tls, runtime, open: Mutex::default() }
    }

    /// Sends a request to the server at `address` and waits for the answer, up to `timeout`.
    pub(crate) fn ask(&self, address: &str, request: Bytes, timeout: Duration) -> BoxFuture<'static, Answer> {
        let link = self.link(address, request.len() > SHORT);
        async move {
            let (answer, answered) = oneshot::channel();
            let call = Call { request, answer };
            let busy = || io::Error::new(io::ErrorKind::WouldBlock, "too many calls wait for this server");
            link.try_send(call).map_err(|_| busy())?;
            match tokio::time::timeout(timeout, answered).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) => Err(io::ErrorKind::ConnectionReset.into()),
                Err(_) => Err(io::ErrorKind::TimedOut.into()),
            }
        }
        .boxed()
    }

    fn link(&self, address: &str, long: bool) -> mpsc::Sender<Call> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let link = open.entry((address.to_owned(), long)).or_insert_with(|| {
            let (calls, queue) = mpsc::channel(MOST.0);
            self.runtime.spawn(keep(address.to_owned(), self.tls.clone(), queue));
            calls
        });
        link.clone()
    }
}

/// Maintains one connection until no caller is left. After a failure it is opened again for the next call.
async fn keep(address: String, tls: PeerTls, mut queue: mpsc::Receiver<Call>) {
    let mut down = false;
    while let Some(call) = queue.recv().await {
        if call.answer.is_closed() {
            continue;
        }
        match tokio::time::timeout(DIAL, dial(&address, &tls))
            .await
            .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "no connection in time")))
        {
            Ok(stream) => {
                tracing::debug!(address, "connected to a server");
                down = false;
                let Err(error) = converse(BufStream::new(stream), call, &mut queue).await;
                tracing::debug!(address, %error, "the connection to a server ended");
            }
            Err(error) => {
                if !std::mem::replace(&mut down, true) {
                    tracing::info!(address, %error, "a server cannot be reached");
                }
                // Calls that already wait fail with the same error, instead of waiting for another attempt.
                let fail =
                    |call: Call| call.answer.send(Err(io::Error::new(error.kind(), error.to_string())));
                let _ = fail(call);
                while let Ok(call) = queue.try_recv() {
                    let _ = fail(call);
                }
            }
        }
    }
}

async fn dial(address: &str, tls: &PeerTls) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    tune_peer(&stream)?;
    let host = HOST.try_into().map_err(io::Error::other)?;
    let stream = tls.connector.connect(host, stream).await?;
    let chain = stream.get_ref().1.peer_certificates();
    match chain.and_then(|chain| chain.first()).is_some_and(|der| is_server(der)) {
        true => Ok(stream),
        false => Err(io::Error::other("the other end is not a server of this cluster")),
    }
}

/// Sends calls and receives their answers, in any order, until the connection ends.
async fn converse(
    stream: BufStream<TlsStream<TcpStream>>,
    first: Call,
    queue: &mut mpsc::Receiver<Call>,
) -> Result<std::convert::Infallible, io::Error> {
    let waiting = Waiting::default();
    let (mut from, mut to) = tokio::io::split(stream);
    let asking = async {
        let mut next = Some(first);
        let mut id = 0;
        loop {
            let call = match next.take() {
                Some(call) => call,
                None => queue.recv().await.ok_or(io::ErrorKind::BrokenPipe)?,
            };
            id += 1;
            {
                let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
                if waiting.len() >= MOST.1 {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "too many answers are missing"));
                }
                waiting.insert(id, call.answer);
            }
            wire::write(&mut to, id, &call.request).await?;
        }
    };
    let answering = async {
        while let Some((id, answer)) = wire::read(&mut from).await? {
            let asked = waiting.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
            // The caller may have stopped waiting.
            let _ = asked.map(|asked| asked.send(Ok(answer)));
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    };
    tokio::select! {
        ended = asking => ended,
        ended = answering => ended,
    }
}
