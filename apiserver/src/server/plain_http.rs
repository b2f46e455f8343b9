//! Answers a client that speaks plain HTTP to the TLS port in words. It would otherwise show a TLS alert as garbage.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ANSWER: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n\
    This port speaks only TLS: use https:// and a kubeconfig.\n";
/// How much of the request is read, in bytes. Closing with unread data would reset the connection, and lose the answer.
const MAX_REQUEST: u64 = 64 << 10;

/// Returns the stream unread, unless it begins like an HTTP method. A TLS record begins with a control character.
pub(super) async fn refuse(mut stream: TcpStream) -> io::Result<TcpStream> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if !first[0].is_ascii_uppercase() {
        return Ok(stream);
    }
    stream.write_all(ANSWER).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(MAX_REQUEST), &mut tokio::io::sink()).await?;
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client speaks plain HTTP"))
}
