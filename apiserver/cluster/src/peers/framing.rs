//! How a link frames its messages: compactly within a cluster, and as [`wire`] does with a member of another one.
//!
//! Most of a heartbeat repeats the call before it. So a compact frame is the ID, the number of first bytes that are those
//! of the last call or answer, the number of the others, and those. Numbers are LEB128, and the ID is rotated left by a
//! bit. Nothing else is compressed: the sizes of frames must not show whether an object resembles a Secret.

use std::io;

use bytes::Bytes;
use litek8s_store::codec::Writer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::wire::{self, MAX_MESSAGE};

/// The most bytes that a frame takes from an earlier one.
const MAX_SHARED: usize = 127;

/// The state of one direction of a link.
#[derive(Clone)]
pub(super) enum Framing {
    Plain,
    /// With the beginning of the last message for each end that chooses IDs.
    Compact([Vec<u8>; 2]),
}

impl Framing {
    pub(super) fn new(is_compact: bool) -> Self {
        if is_compact { Self::Compact(Default::default()) } else { Self::Plain }
    }

    /// Writes a message and flushes it.
    pub(super) async fn write(
        &mut self,
        to: &mut (impl AsyncWrite + Unpin),
        id: u64,
        message: &[u8],
    ) -> io::Result<()> {
        let Self::Compact(last) = self else { return wire::write(to, id, message).await };
        if message.len() > MAX_MESSAGE {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the message is too long to be sent"));
        }
        let last = &mut last[end_of(id)];
        let shared = last.iter().zip(message).take_while(|(one, other)| one == other).count();
        remember(last, message);
        let mut head = Vec::new();
        for number in [id.rotate_left(1), shared as u64, (message.len() - shared) as u64] {
            Writer::new(&mut head).number(number)?;
        }
        to.write_all(&head).await?;
        to.write_all(&message[shared..]).await?;
        to.flush().await
    }

    /// Reads the next message. Memory is allocated as data arrives, not for the announced length.
    pub(super) async fn read(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<(u64, Bytes)> {
        let Self::Compact(last) = self else {
            return Ok(wire::read(from).await?.ok_or(io::ErrorKind::UnexpectedEof)?);
        };
        let id = read_number(from).await?.rotate_right(1);
        let (shared, length) = (read_number(from).await?, read_number(from).await?);
        let last = &mut last[end_of(id)];
        let beginning = usize::try_from(shared).ok().and_then(|shared| last.get(..shared));
        let beginning = beginning.filter(|_| length <= MAX_MESSAGE as u64 - shared);
        let mut message = beginning.ok_or(io::ErrorKind::InvalidData)?.to_vec();
        if (from.take(length).read_to_end(&mut message).await? as u64) < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        remember(last, &message);
        Ok((id, message.into()))
    }
}

fn end_of(id: u64) -> usize {
    usize::from(id >> 63 == 1)
}

fn remember(last: &mut Vec<u8>, message: &[u8]) {
    last.clear();
    last.extend_from_slice(&message[..message.len().min(MAX_SHARED)]);
}

async fn read_number(from: &mut (impl AsyncRead + Unpin)) -> io::Result<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = from.read_u8().await?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_repeated_heartbeat_takes_three_bytes_also_between_answers() {
        let (heartbeat, append) = (vec![7; 70], [vec![7; 60], vec![8; 1000]].concat());
        let messages: [(u64, &[u8], usize); 7] = [
            (1, &heartbeat, 73),
            (1 << 63 | 1, b"answer", 9),
            (2, &heartbeat, 3),
            (3, &append, 1004),
            (4, &append, append.len() - MAX_SHARED + 4),
            (5, b"", 3),
            (u64::MAX, b"ans", 12),
        ];
        let (mut writing, mut reading) = (Framing::new(true), Framing::new(true));
        for (id, message, length) in messages {
            let mut sent = Vec::new();
            writing.write(&mut sent, id, message).await.unwrap();
            assert_eq!(sent.len(), length, "{id}");
            for cut in 0..length {
                assert!(reading.read(&mut &sent[..cut]).await.is_err());
            }
            assert_eq!(reading.read(&mut sent.as_slice()).await.unwrap(), (id, message.to_vec().into()));
        }
    }

    #[tokio::test]
    async fn a_frame_beyond_the_limits_is_refused() {
        let frames: [&[u8]; 3] = [&[2, 1, 0], &[2, 0, 0xff, 0xff, 0xff, 0x7f], &[0xff; 64]];
        for mut frame in frames {
            let error = Framing::new(true).read(&mut frame).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }
}
