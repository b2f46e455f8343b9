//! Replaces the headers of a client's HTTP/2 requests by fixed ones, and passes all other frames on.
//!
//! grpc-go sends the path of the socket as `:authority`, and the crate `h2` resets such a stream (hyperium/h2#487).
//! Changing one field would take a whole HPACK decoder, but a server of one method needs none of them.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};

/// The length of the connection preface, and the types and flags of frames (RFC 9113, 3.4 and 6).
const PREFACE: u64 = 24;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
/// `POST`, `http` and `/`, from the static table (RFC 7541, appendix A).
const FIELDS: [u8; 3] = [0x83, 0x86, 0x84];

/// Runs until either side is closed. No frame is held in memory.
pub(super) async fn replace(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    copy(&mut (&mut client).take(PREFACE), &mut server).await?;
    loop {
        let mut header = [0_u8; 9];
        client.read_exact(&mut header).await?;
        let [high, middle, low, kind, flags, stream @ ..] = header;
        let mut payload = (&mut client).take(u32::from_be_bytes([0, high, middle, low]).into());
        if kind == HEADERS {
            let start = [0, 0, 3, HEADERS, END_HEADERS | (flags & END_STREAM)];
            server.write_all(&[&start[..], &stream[..], &FIELDS[..]].concat()).await?;
        }
        if kind == HEADERS || kind == CONTINUATION {
            copy(&mut payload, &mut sink()).await?;
        } else {
            server.write_all(&header).await?;
            copy(&mut payload, &mut server).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, 5][..], payload].concat()
    }

    #[tokio::test]
    async fn padded_and_continued_headers_become_one_frame() {
        let (preface, data) =
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(0, END_STREAM, b"message"));
        let headers = [frame(HEADERS, 0x8, b"\x01\x41\x06%2F\0"), frame(CONTINUATION, END_HEADERS, b"var")];
        let (sent, mut received) =
            ([preface.clone(), headers.concat(), data.clone()].concat(), Vec::<u8>::new());
        replace(sent.as_slice(), &mut received).await.unwrap_err();
        assert_eq!(received, [preface, frame(HEADERS, END_HEADERS, &FIELDS), data].concat());
    }
}
