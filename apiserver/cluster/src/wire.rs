//! The framing of messages between servers: `length: u32, id: u64, message`, with numbers in big-endian order.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The largest message in bytes: the largest possible object, and what is sent along with it.
pub(crate) const MAX_MESSAGE: usize = 128 << 20;

/// Reads the next message; `None` at the end of the stream. Memory is allocated as data arrives, not for the announced
/// length.
pub(crate) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<(u64, Bytes)>> {
    let mut length = [0; 4];
    match from.read_exact(&mut length).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > MAX_MESSAGE {
        let text = format!("a message of {length} bytes is longer than {MAX_MESSAGE}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let id = from.read_u64().await?;
    let mut message = Vec::new();
    from.take(length as u64).read_to_end(&mut message).await?;
    if message.len() < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some((id, message.into())))
}

/// Writes a message and flushes it.
pub(crate) async fn write(to: &mut (impl AsyncWrite + Unpin), id: u64, message: &[u8]) -> io::Result<()> {
    let length = u32::try_from(message.len()).ok().filter(|_| message.len() <= MAX_MESSAGE);
    let too_long = || io::Error::new(io::ErrorKind::InvalidInput, "the message is too long to be sent");
    to.write_u32(length.ok_or_else(too_long)?).await?;
    to.write_u64(id).await?;
    to.write_all(message).await?;
    to.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_come_back_and_cut_ones_do_not() {
        let mut sent = Vec::new();
        write(&mut sent, 7, b"hello").await.unwrap();
        write(&mut sent, 8, b"").await.unwrap();
        let mut from = sent.as_slice();
        assert_eq!(read(&mut from).await.unwrap(), Some((7, Bytes::from_static(b"hello"))));
        assert_eq!(read(&mut from).await.unwrap(), Some((8, Bytes::new())));
        assert_eq!(read(&mut from).await.unwrap(), None);
        assert!(read(&mut &sent[..14]).await.is_err());
        assert!(read(&mut [0xff; 64].as_slice()).await.is_err(), "nobody is made to wait for 4 GiB");
    }
}
