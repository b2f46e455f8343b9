//! Reduces the headers of a client's HTTP/2 requests to their path, and passes all other frames on.
//!
//! grpc-go sends the path of the socket as `:authority`, and the crate `h2` resets such a stream (hyperium/h2#487).

use std::io;

use loona_hpack::Decoder;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy};

/// The length of the connection preface, and the types and flags of frames (RFC 9113, 3.4 and 6).
const PREFACE: u64 = 24;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// `POST` and `http` from the static table, and the name `:path` for a literal (RFC 7541, appendix A and 6.2.2).
const FIELDS: [u8; 3] = [0x83, 0x86, 0x04];
/// The longest literal whose length takes one byte.
const MAX_PATH: u8 = 126;
/// The default of `SETTINGS_HEADER_TABLE_SIZE`.
const TABLE_SIZE: usize = 4096;
const MAX_BLOCK: u64 = 16 << 10;

/// Runs until either side is closed. Only one block of headers is held in memory.
pub(super) async fn replace(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    copy(&mut (&mut client).take(PREFACE), &mut server).await?;
    let (mut decoder, mut block, mut end_stream) = (Decoder::new(), Vec::new(), 0);
    decoder.set_max_allowed_table_size(TABLE_SIZE);
    loop {
        let mut header = [0_u8; 9];
        client.read_exact(&mut header).await?;
        let [high, middle, low, kind, flags, stream @ ..] = header;
        let mut payload = (&mut client).take(u32::from_be_bytes([0, high, middle, low]).into());
        if kind != HEADERS && kind != CONTINUATION {
            server.write_all(&header).await?;
            copy(&mut payload, &mut server).await?;
            continue;
        }
        if block.len() as u64 + payload.limit() > MAX_BLOCK {
            return Err(io::ErrorKind::InvalidData.into());
        }
        payload.read_to_end(&mut block).await?;
        if kind == HEADERS {
            block = fragment(&block, flags).ok_or(io::ErrorKind::InvalidData)?.to_vec();
            end_stream = flags & END_STREAM;
        }
        if flags & END_HEADERS != 0 {
            let path = path(&mut decoder, &std::mem::take(&mut block))?;
            let length = u8::try_from(path.len())
                .ok()
                .filter(|it| *it <= MAX_PATH)
                .ok_or(io::ErrorKind::InvalidData)?;
            let start = [0, 0, 4 + length, HEADERS, END_HEADERS | end_stream];
            server.write_all(&[&start[..], &stream, &FIELDS, &[length], &path].concat()).await?;
        }
    }
}

/// The payload of a HEADERS frame without its padding and priority.
fn fragment(payload: &[u8], flags: u8) -> Option<&[u8]> {
    let (padding, rest) = if flags & PADDED == 0 { (&0, payload) } else { payload.split_first()? };
    let start = if flags & PRIORITY == 0 { 0 } else { 5 };
    rest.get(start..rest.len().checked_sub(usize::from(*padding))?)
}

fn path(decoder: &mut Decoder<'_>, block: &[u8]) -> io::Result<Vec<u8>> {
    let mut path = Vec::new();
    let decoded = decoder.decode_with_cb(block, |name, value| {
        if *name == *b":path" {
            path = value.into_owned();
        }
    });
    decoded.map(|()| path).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, 5][..], payload].concat()
    }

    #[tokio::test]
    async fn padded_continued_and_indexed_headers_become_one_frame() {
        let (preface, data) =
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(0, END_STREAM, b"message"));
        let headers = [
            frame(HEADERS, PADDED, b"\x01\x41\x06%2F\0"),
            frame(CONTINUATION, END_HEADERS, b"var\x44\x02/a"),
            frame(HEADERS, END_HEADERS | PRIORITY, b"\0\0\0\0\0\xbf\xbe"),
        ];
        let (sent, mut received) =
            ([preface.clone(), headers.concat(), data.clone()].concat(), Vec::<u8>::new());
        replace(sent.as_slice(), &mut received).await.unwrap_err();
        assert_eq!(
            received,
            [preface, frame(HEADERS, END_HEADERS, b"\x83\x86\x04\x02/a").repeat(2), data].concat()
        );
    }
}
