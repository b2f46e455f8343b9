//! The Raft port: accepts connections from servers and witnesses of this cluster only, and passes them to
//! [`Peers`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use litek8s_daemon::connections::{Limiter, Limits, Reason, Slot};
use litek8s_daemon::socket::tune_peer;
use litek8s_daemon::{accept, open_files};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::peers::{Credential, Peers};
use crate::tls::PeerTls;

/// How many authenticated connections may be open: two from each server, and the streams that are being set up. A
/// further one is closed: it must not wait, because those may wait for it.
const MOST_CONNECTIONS: usize = 256;
/// How many sockets the port may have, of which half may be in the handshake; never more than an eighth of the limit of
/// open files.
const MOST_SOCKETS: usize = 512;
/// Timeout of the TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Accepts connections until `stop`.
pub(crate) async fn serve(listener: TcpListener, tls: PeerTls, peers: Arc<Peers>, stop: CancellationToken) {
    let (tasks, room) = (TaskTracker::new(), Arc::new(Semaphore::new(MOST_CONNECTIONS)));
    let limiter = Limiter::new("raft", Limits::of((open_files::limit() / 8).min(MOST_SOCKETS)));
    accept::limited(listener, &limiter, &stop, |stream, from, slot| {
        let (tls, peers, stop, room) = (tls.clone(), peers.clone(), stop.clone(), room.clone());
        tasks.spawn(async move {
            let serving = async {
                let greeted = tokio::time::timeout(HANDSHAKE, greet(stream, &tls, &slot)).await;
                let (stream, credential) = greeted.inspect_err(|_| slot.close(Reason::Timeout))??;
                if peers.refuses(&credential.subject) {
                    slot.report_refusal(&format!("{} is no longer a member", credential.subject.name));
                    return peers.refuse(stream).await;
                }
                slot.authenticate(None);
                let _permit = room.try_acquire_owned().map_err(io::Error::other)?;
                let stream = peers.revocable(stream, credential);
                peers.accept(stream).await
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

/// Performs the TLS handshake and refuses anybody without the certificate of a server or witness.
async fn greet(
    stream: TcpStream,
    tls: &PeerTls,
    slot: &Slot,
) -> io::Result<(TlsStream<TcpStream>, Credential)> {
    tune_peer(&stream)?;
    let stream = tls.acceptor.accept(stream).await.inspect_err(|error| slot.report_handshake(error))?;
    let credential = Credential::of(stream.get_ref().1.peer_certificates());
    Ok((stream, credential.inspect_err(|error| slot.report_refusal(&error.to_string()))?))
}
