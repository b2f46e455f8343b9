//! The Raft port: accepts connections from servers and witnesses of this cluster only, and passes their calls to the
//! replica.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use litek8s_daemon::connections::{Limiter, Limits, Reason};
use litek8s_daemon::socket::tune_peer;
use litek8s_daemon::{accept, open_files};
use tokio::io::BufStream;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::tls::{PeerTls, is_server};
use crate::wire;

/// How many authenticated connections may be open: two from each server of a large cluster, and twice that while they
/// are replaced.
const MOST_CONNECTIONS: usize = 64;
/// How many sockets the port may have, of which half may be in the handshake; never more than an eighth of the limit of
/// open files.
const MOST_SOCKETS: usize = 512;
/// How many calls of one connection are processed concurrently.
const MOST_CALLS: usize = 256;
/// Timeout of the TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Answers one call.
pub(crate) type Answering = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// Accepts connections until `stop`.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: PeerTls,
    answering: Answering,
    stop: CancellationToken,
) {
    let (tasks, room) = (TaskTracker::new(), Arc::new(Semaphore::new(MOST_CONNECTIONS)));
    let limiter = Limiter::new("raft", Limits::of((open_files::limit() / 8).min(MOST_SOCKETS)));
    accept::limited(listener, &limiter, &stop, |stream, from, slot| {
        let (tls, answering, stop, room) = (tls.clone(), answering.clone(), stop.clone(), room.clone());
        tasks.spawn(async move {
            let serving = async {
                let greeted = tokio::time::timeout(HANDSHAKE, greet(stream, &tls)).await;
                let stream = greeted.inspect_err(|_| slot.close(Reason::Timeout))??;
                slot.authenticate(None);
                let _permit = room.acquire_owned().await.map_err(io::Error::other)?;
                connection(stream, answering).await
            };
            let served = tokio::select! {
                () = stop.cancelled() => Ok(()),
                () = slot.closed() => Ok(()),
                served = serving => served,
            };
            if let Err(error) = served {
                tracing::debug!(%from, %error, "a server's connection ended");
            }
        });
    })
    .await;
    tasks.close();
    tasks.wait().await;
}

/// Performs the TLS handshake and refuses anybody but a server or witness of this cluster.
async fn greet(stream: TcpStream, tls: &PeerTls) -> io::Result<TlsStream<TcpStream>> {
    tune_peer(&stream)?;
    let stream = tls.acceptor.accept(stream).await?;
    let chain = stream.get_ref().1.peer_certificates();
    if !chain.and_then(|chain| chain.first()).is_some_and(|der| is_server(der)) {
        return Err(io::Error::other("the other end is not a server of this cluster"));
    }
    Ok(stream)
}

async fn connection(stream: TlsStream<TcpStream>, answering: Answering) -> io::Result<()> {
    let (mut from, mut to) = tokio::io::split(BufStream::new(stream));
    let (answered, mut answers) = mpsc::channel::<(u64, Bytes)>(MOST_CALLS);
    let room = Arc::new(Semaphore::new(MOST_CALLS));
    let writing = async {
        while let Some((id, answer)) = answers.recv().await {
            wire::write(&mut to, id, &answer).await?;
        }
        Ok(())
    };
    let reading = async {
        let mut calls = tokio::task::JoinSet::new();
        while let Some((id, request)) = wire::read(&mut from).await? {
            let Ok(permit) = room.clone().acquire_owned().await else { break };
            while calls.try_join_next().is_some() {}
            let (answer, answered) = (answering(request), answered.clone());
            calls.spawn(async move {
                let _permit = permit;
                // The receiver is gone when the connection has ended.
                let _ = answered.send((id, answer.await)).await;
            });
        }
        Ok(())
    };
    tokio::select! {
        ended = writing => ended,
        ended = reading => ended,
    }
}

#[cfg(test)]
mod tests;
