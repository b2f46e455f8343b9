//! The frames of SPDY/3.1 (§2.2): builds them, and reads them one by one with bounded memory.

use std::io;

use bytes::buf::Chain;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::headers::{Headers, Inflater};

/// `FLAG_FIN`: the sender closes its side of the stream.
pub(super) const FIN: u8 = 1;
/// `REFUSED_STREAM`: no more streams are accepted.
pub(super) const REFUSED: u32 = 3;
/// `CANCEL`: the stream is no longer needed.
pub(super) const CANCEL: u32 = 5;

const VERSION: u16 = 3;
const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
/// The longest accepted control frame, in bytes.
const MAX_CONTROL: usize = 64 * 1024;
/// The largest piece in which the data of a frame is passed on, in bytes.
const PIECE: usize = 32 * 1024;

/// The frames of a client that this server handles.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Incoming {
    /// `SYN_STREAM`: opens a stream; `last` if the client sends no data on it.
    Open { id: u32, headers: Headers, last: bool },
    /// Data of a stream; `last` if the client then closes its side.
    Data { id: u32, bytes: Bytes, last: bool },
    /// `RST_STREAM`: aborts a stream.
    Reset { id: u32 },
    /// `PING`: to be answered with the same id.
    Ping { id: u32 },
}

/// Reads the frames of a connection.
pub(super) struct Reader<R> {
    io: R,
    inflater: Inflater,
    /// The data frame that is being read: stream id, remaining bytes, and whether it closes the client's side.
    data: Option<(u32, usize, bool)>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(io: R) -> Self {
        Self { io, inflater: Inflater::new(), data: None }
    }

    /// The next frame, or the next piece of a data frame. Not cancellation-safe.
    ///
    /// # Errors
    /// `UnexpectedEof` if the client has disconnected, `InvalidData` if it does not speak SPDY/3.1.
    pub(super) async fn next(&mut self) -> io::Result<Incoming> {
        loop {
            if let Some((id, left, last)) = self.data.take() {
                let piece = left.min(PIECE);
                let bytes = self.exactly(piece).await?;
                let more = left - piece;
                self.data = (more > 0).then_some((id, more, last));
                return Ok(Incoming::Data { id, bytes, last: last && more == 0 });
            }
            let mut head = self.exactly(8).await?;
            let (first, second) = (head.get_u32(), head.get_u32());
            let (flags, length) =
                (second.to_be_bytes()[0], usize::try_from(second & 0x00ff_ffff).unwrap_or(0));
            if first >> 31 == 0 {
                self.data = Some((first, length, flags & FIN != 0));
                continue;
            }
            if (first >> 16) & 0x7fff != u32::from(VERSION) || length > MAX_CONTROL {
                return Err(invalid("a frame that is not SPDY/3.1"));
            }
            let body = self.exactly(length).await?;
            if let Some(incoming) = self.control(first & 0xffff, flags, body)? {
                return Ok(incoming);
            }
        }
    }

    fn control(&mut self, kind: u32, flags: u8, mut body: Bytes) -> io::Result<Option<Incoming>> {
        let short = |_| invalid("a control frame that is too short");
        let kind = u16::try_from(kind).unwrap_or_default();
        Ok(match kind {
            SYN_STREAM => {
                let id = body.try_get_u32().map_err(short)? & 0x7fff_ffff;
                // Skip the associated stream, the priority and the credential slot.
                body.try_get_u32().and_then(|_| body.try_get_u16()).map_err(short)?;
                let headers = self.inflater.read(&body).map_err(invalid)?;
                Some(Incoming::Open { id, headers, last: flags & FIN != 0 })
            }
            RST_STREAM => Some(Incoming::Reset { id: body.try_get_u32().map_err(short)? & 0x7fff_ffff }),
            PING => Some(Incoming::Ping { id: body.try_get_u32().map_err(short)? }),
            // Ignored: `SETTINGS`, `WINDOW_UPDATE` and `GOAWAY`, which need no answer here. `HEADERS` would have to
            // pass through the inflater, but Kubernetes clients do not send it.
            _ => None,
        })
    }

    async fn exactly(&mut self, length: usize) -> io::Result<Bytes> {
        let mut bytes = BytesMut::zeroed(length);
        self.io.read_exact(&mut bytes).await?;
        Ok(bytes.freeze())
    }
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

fn control(kind: u16, body: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(8 + body.len());
    out.put_u16(0x8000 | VERSION);
    out.put_u16(kind);
    out.put_u32(u32::try_from(body.len()).unwrap_or_default());
    out.put_slice(body);
    out.freeze()
}

/// `SYN_REPLY`: accepts a stream.
pub(super) fn reply(id: u32, block: &[u8]) -> Bytes {
    control(SYN_REPLY, &[&id.to_be_bytes()[..], block].concat())
}

/// `RST_STREAM`: aborts a stream for the reason `why`.
pub(super) fn reset(id: u32, why: u32) -> Bytes {
    control(RST_STREAM, &[id.to_be_bytes(), why.to_be_bytes()].concat())
}

/// The answer to a ping.
pub(super) fn ping(id: u32) -> Bytes {
    control(PING, &id.to_be_bytes())
}

/// A data frame. Callers must not pass more than the maximum of 2^24 - 1 bytes; the rest would be lost.
pub(super) fn data(id: u32, mut bytes: Bytes, last: bool) -> Chain<Bytes, Bytes> {
    bytes.truncate(0x00ff_ffff);
    let mut out = BytesMut::with_capacity(8);
    out.put_u32(id);
    out.put_u32((u32::from(last) << 24) | u32::try_from(bytes.len()).unwrap_or_default());
    out.freeze().chain(bytes)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A data frame in one piece.
    pub(crate) fn data(id: u32, bytes: &[u8], last: bool) -> Bytes {
        super::data(id, Bytes::copy_from_slice(bytes), last).into_iter().collect()
    }

    #[tokio::test]
    async fn long_data_comes_in_pieces_and_ends_once() {
        let long = vec![9; PIECE + 1];
        let sent =
            [data(5, &long, true), ping(7), control(4, &[0; 8]), reset(5, 1), data(3, b"", true)].concat();
        let mut reader = Reader::new(sent.as_slice());
        let mut next = async || reader.next().await.unwrap();
        assert_eq!(next().await, Incoming::Data { id: 5, bytes: long[..PIECE].to_vec().into(), last: false });
        assert_eq!(next().await, Incoming::Data { id: 5, bytes: vec![9].into(), last: true });
        assert_eq!(next().await, Incoming::Ping { id: 7 });
        assert_eq!(next().await, Incoming::Reset { id: 5 });
        assert_eq!(next().await, Incoming::Data { id: 3, bytes: Bytes::new(), last: true });
        assert_eq!(reader.next().await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    proptest::proptest! {
        #[test]
        fn frames_of_any_bytes_end_and_hold_no_more_than_was_sent(
            whole in proptest::collection::vec(
                (0_u16..10, 0_u32..4, proptest::collection::vec(proptest::prelude::any::<u8>(), 0..40)), 0..6),
            cut in 0_usize..200,
            wound in proptest::option::of((0_usize..200, proptest::prelude::any::<u8>())),
        ) {
            let frames = whole.iter().map(|(kind, id, body)| match kind {
                0 => data(*id, body, false),
                1 => data(*id, body, true),
                kind => control(*kind, body),
            });
            let mut sent: Vec<u8> = frames.flatten().collect();
            sent.truncate(sent.len().max(cut) - cut);
            if let Some((at, byte)) = wound && let Some(place) = sent.get_mut(at) {
                *place = byte;
            }
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(async {
                let mut reader = Reader::new(sent.as_slice());
                let mut received = 0;
                while let Ok(incoming) = reader.next().await {
                    if let Incoming::Data { bytes, .. } = incoming {
                        received += bytes.len();
                    }
                }
                assert!(received <= sent.len());
            });
        }
    }

    #[tokio::test]
    async fn a_control_frame_is_as_long_as_the_limit_and_no_longer() {
        let sent = [control(9, &vec![0; MAX_CONTROL]), ping(7)].concat();
        let ends = Reader::new(sent.as_slice()).next().await;
        assert_eq!(ends.unwrap(), Incoming::Ping { id: 7 });
        let error = Reader::new(control(9, &vec![0; MAX_CONTROL + 1]).as_ref()).next().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn other_protocols_and_broken_frames_are_refused() {
        let cut = control(SYN_STREAM, &[0; 3]);
        let other = [0x80, 2, 0, 1, 0, 0, 0, 0];
        let long = [0x80, 3, 0, 1, 0, 2, 0, 0];
        for bytes in [cut.as_ref(), &other, &long] {
            let error = Reader::new(bytes).next().await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        }
    }
}
