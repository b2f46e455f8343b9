//! Accepts the connections of a TCP listener, a limited number at a time. It never reads from them.
//!
//! The kernel completes handshakes by itself, and resets the connections that are still in the accept queue when a
//! listener closes. Their clients may have sent a request already, and cannot know that nobody read it. So the queue is
//! emptied first, and later clients are refused, which they can safely answer by trying another server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::connections::{Limiter, Slot};

/// The pause after a connection could not be accepted.
const PAUSE: Duration = Duration::from_millis(100);

/// An accepted connection.
#[derive(Debug)]
pub struct Accepted {
    /// The connection.
    pub stream: TcpStream,
    /// The client's address.
    pub from: SocketAddr,
    /// Counts the connection against the limit until it is dropped.
    pub permit: OwnedSemaphorePermit,
}

/// Passes each connection to `serve` until `stop` is cancelled, then those in the accept queue, and closes the
/// listener. While `limit` permits are held, further connections wait in that queue.
pub async fn each(
    listener: TcpListener,
    limit: usize,
    stop: &CancellationToken,
    mut serve: impl FnMut(Accepted),
) {
    let permits = Arc::new(Semaphore::new(limit));
    while let Some(accepted) = stop.run_until_cancelled(accept(&listener, permits.clone())).await {
        match accepted {
            Ok(accepted) => serve(accepted),
            Err(error) => pause(&error).await,
        }
    }
    queued(listener, &permits).into_iter().for_each(serve);
}

/// Like [`each`], but `limiter` makes room for new connections, or has them closed at once.
pub async fn limited(
    listener: TcpListener,
    limiter: &Limiter,
    stop: &CancellationToken,
    mut serve: impl FnMut(TcpStream, SocketAddr, Slot),
) {
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok((stream, from)) => {
                if let Some(slot) = limiter.admit(from.ip()).await {
                    serve(stream, from, slot);
                }
            }
            Err(error) => pause(&error).await,
        }
    }
    for Accepted { stream, from, .. } in queued(listener, &Arc::new(Semaphore::new(limiter.vacancies()))) {
        if let Some(slot) = limiter.admit(from.ip()).await {
            serve(stream, from, slot);
        }
    }
}

/// Usually the process is out of file descriptors. Waits for some to be closed.
async fn pause(error: &std::io::Error) {
    tracing::warn!(%error, retry = true, "failed to accept a connection, retrying");
    tokio::time::sleep(PAUSE).await;
}

async fn accept(listener: &TcpListener, permits: Arc<Semaphore>) -> std::io::Result<Accepted> {
    let permit = permits.acquire_owned().await.map_err(std::io::Error::other)?;
    let (stream, from) = listener.accept().await?;
    Ok(Accepted { stream, from, permit })
}

/// Empties the accept queue and closes the listener. The kernel is asked directly, because the runtime may not have
/// noticed the newest connections yet.
fn queued(listener: TcpListener, permits: &Arc<Semaphore>) -> Vec<Accepted> {
    let Ok(listener) = listener.into_std() else { return Vec::new() };
    let next = || {
        let permit = permits.clone().try_acquire_owned().ok()?;
        let (stream, from) = listener.accept().ok()?;
        stream.set_nonblocking(true).ok()?;
        Some(Accepted { stream: TcpStream::from_std(stream).ok()?, from, permit })
    };
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of three waiting clients are served by a listener that has been told to stop.
    async fn served_at_the_end(limit: usize) -> usize {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let _clients = [(); 3].map(|()| std::net::TcpStream::connect(address).unwrap());
        let stop = CancellationToken::new();
        stop.cancel();
        let mut served = Vec::new();
        each(listener, limit, &stop, |accepted| served.push(accepted)).await;
        served.len()
    }

    #[tokio::test]
    async fn clients_that_connected_before_the_end_are_served_up_to_the_limit() {
        assert_eq!(served_at_the_end(10).await, 3);
        assert_eq!(served_at_the_end(2).await, 2);
    }
}
