//! A small HTTP server for tests. It answers with its name or with the client's address.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long a connection may be idle.
const IDLE: Duration = Duration::from_secs(120);
/// The maximum length of a request's head in bytes.
const LONGEST_HEAD: usize = 8 * 1024;

/// Answers on all addresses until `stop` is cancelled: `/client` with the client's address, every other path with the
/// name.
pub(crate) async fn respond(name: &str, port: u16, stop: CancellationToken) -> Result<()> {
    // A dual-stack socket, if the kernel has IPv6.
    let both = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await;
    let listener = match both {
        Ok(listener) => Ok(listener),
        Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await,
    };
    let listener = listener.with_context(|| format!("listen on {port}"))?;
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            accepted = listener.accept() => {
                let Ok((stream, client)) = accepted else { continue };
                let name = name.to_owned();
                connections.spawn(async move {
                    // An error only means that the client closed the connection.
                    let _ = serve(stream, client, &name).await;
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Serves a connection until the client closes it, or a single request of HTTP/1.0.
async fn serve(stream: TcpStream, client: SocketAddr, name: &str) -> Result<()> {
    let (read, mut write) = stream.into_split();
    let mut lines = BufReader::new(read);
    loop {
        let Some(request) = tokio::time::timeout(IDLE, read_head(&mut lines)).await?? else { return Ok(()) };
        let path = request.split(' ').nth(1).unwrap_or_default();
        let body =
            if path == "/client" { format!("{}\n", client.ip().to_canonical()) } else { format!("{name}\n") };
        let head =
            format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n", body.len());
        write.write_all(format!("{head}{body}").as_bytes()).await?;
        if request.trim_end().ends_with("HTTP/1.0") {
            return Ok(());
        }
    }
}

/// Reads a request's head up to the empty line, and returns its first line, or `None` at the end of the stream.
async fn read_head(lines: &mut BufReader<tokio::net::tcp::OwnedReadHalf>) -> Result<Option<String>> {
    let mut first = None;
    let mut size = 0;
    loop {
        let mut line = String::new();
        size += lines.read_line(&mut line).await?;
        if line.is_empty() || size > LONGEST_HEAD {
            return Ok(None);
        }
        if line.trim().is_empty() {
            return Ok(first);
        }
        first.get_or_insert(line);
    }
}
