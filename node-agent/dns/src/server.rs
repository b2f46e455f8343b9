//! Serves UDP and TCP.

#[cfg(test)]
mod tests;
mod udp;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_daemon::accept::{self, Accepted};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::datagrams::Datagrams;
use crate::limiter::Limiter;
use crate::message::{MAX_DATAGRAM, Transport};
use crate::resolver::{Outcome, Resolver};
use udp::UdpServer;

/// The most TCP connections, in all and of one client.
const MAX_CONNECTIONS: (usize, usize) = (256, 64);
/// The time in which a client must send a whole query, and take a whole response (RFC 7766, section 6.2.3).
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long queries that were read already may delay the agent's end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers until `shutdown`. What has not been read by then stays in `tcp` and the first of `udp`, for the next agent.
pub(crate) async fn serve(
    udp: Vec<Datagrams>,
    tcp: TcpListener,
    resolver: Resolver,
    shutdown: &CancellationToken,
) {
    let (resolver, tasks) = (Arc::new(resolver), TaskTracker::new());
    let udp = UdpServer::new(udp, &resolver, &tasks);
    let both = async { tokio::join!(udp.run(), serve_tcp(tcp, &resolver, &tasks, shutdown)) };
    shutdown.run_until_cancelled(both).await;
    udp.close();
    tasks.close();
    let _ = timeout(SHUTDOWN_TIMEOUT, tasks.wait()).await;
}

async fn serve_tcp(
    listener: TcpListener,
    resolver: &Arc<Resolver>,
    tasks: &TaskTracker,
    shutdown: &CancellationToken,
) {
    let connections = Limiter::<IpAddr>::new(MAX_CONNECTIONS.0, MAX_CONNECTIONS.1);
    // Stopping it would empty the accept queue.
    let never = CancellationToken::new();
    let serve = |Accepted { stream, from, permit }| {
        let Some(of_client) = connections.acquire(from.ip()) else {
            resolver.metrics.rejected_connections.inc();
            return;
        };
        let (resolver, shutdown) = (resolver.clone(), shutdown.clone());
        tasks.spawn(async move {
            let _permits = (permit, of_client);
            // However it ends, the client sees a closed connection.
            let _ = serve_connection(stream, from.ip(), &resolver, &shutdown).await;
        });
    };
    accept::each(listener, MAX_CONNECTIONS.0, &never, serve).await;
}

async fn serve_connection(
    mut stream: TcpStream,
    client: IpAddr,
    resolver: &Resolver,
    shutdown: &CancellationToken,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut packet = Vec::new();
    loop {
        tokio::select! {
            biased;
            read = timeout(TCP_TIMEOUT, read_frame(&mut stream, &mut packet, MAX_DATAGRAM)) => read??,
            () = shutdown.cancelled() => return Ok(()),
        }
        let mut response = Vec::new();
        match resolver.handle(client, &packet, Transport::Tcp, &mut response) {
            Outcome::Responded => {}
            Outcome::Ignored => return Ok(()),
            Outcome::Deferred(request) => resolver.finish(client, request, &mut response).await,
        }
        timeout(TCP_TIMEOUT, write_frame(&mut stream, &response)).await??;
    }
}

/// Replaces the contents of `packet` with the next message (RFC 1035, section 4.2.2). One of more than `max` bytes is an
/// error.
pub(crate) async fn read_frame(stream: &mut TcpStream, packet: &mut Vec<u8>, max: u16) -> io::Result<()> {
    let length = stream.read_u16().await?;
    if length > max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    packet.resize(length.into(), 0);
    stream.read_exact(packet).await.map(drop)
}

/// Writes length and message at once, because some peers expect them in one segment.
pub(crate) async fn write_frame(stream: &mut TcpStream, packet: &[u8]) -> io::Result<()> {
    let length = u16::try_from(packet.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), packet].concat()).await
}
