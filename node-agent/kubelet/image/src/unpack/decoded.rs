//! Decompresses and hashes a layer on threads of their own, while the caller writes its files.
//!
//! ```text
//! blob ─► decompress ─► hash ─► caller
//!              ▲                  │
//!              └─ empty buffers ──┘
//! ```
//!
//! A fixed number of buffers goes round, so the memory does not depend on the layer's size.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, Builder};

use crate::Digest;
use crate::digest::Hasher;
use crate::error::{Result, StoreError, verify};
use crate::stream::{BUFFER, decompress};

const BUFFERS: usize = 8;

#[derive(Default)]
struct Chunk {
    buffer: Vec<u8>,
    unread: Range<usize>,
}

/// The decompressed bytes of a layer.
pub(super) struct Decoded {
    filled: Receiver<io::Result<Chunk>>,
    emptied: Sender<Vec<u8>>,
    current: Chunk,
}

/// Has `consume` read the decompressed `blob` to its end, and fails unless those bytes had the digest `diff_id`. Success
/// also means that `blob` has been read to its end without an error.
pub(super) fn with_decoded(
    blob: impl Read + Send,
    diff_id: Digest,
    consume: impl FnOnce(&mut Decoded) -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let ((emptied, empty), (decoded, unhashed), (hashed, filled)) = (channel(), channel(), channel());
        let decoder = Builder::new().name("decompress".into()).spawn_scoped(scope, move || {
            if let Err(error) = decode(blob, &empty, &decoded) {
                // Without a receiver, the caller has an error of its own.
                let _ = decoded.send(Err(error));
            }
        });
        let decoder = decoder.map_err(StoreError::thread)?;
        let hasher = Builder::new()
            .name("hash".into())
            .spawn_scoped(scope, move || hash(diff_id.hasher(), &unhashed, &hashed))
            .map_err(StoreError::thread)?;
        // Dropping the reader ends both threads.
        let consumed = consume(&mut Decoded { filled, emptied, current: Chunk::default() });
        let (Ok(()), Ok(digest)) = (decoder.join(), hasher.join()) else {
            return Err(StoreError::thread("it panicked"));
        };
        consumed.and_then(|()| verify(digest, diff_id))
    })
}

fn decode(
    mut blob: impl Read,
    empty: &Receiver<Vec<u8>>,
    decoded: &Sender<io::Result<Chunk>>,
) -> io::Result<()> {
    let mut decoder = decompress(&mut blob)?;
    for mut buffer in std::iter::repeat_with(|| vec![0; BUFFER]).take(BUFFERS).chain(empty) {
        let len = decoder.read(&mut buffer)?;
        if len == 0 {
            drop(decoder);
            // A download ends only once its own digest has been checked.
            return io::copy(&mut blob, &mut io::sink()).map(drop);
        }
        if decoded.send(Ok(Chunk { buffer, unread: 0..len })).is_err() {
            break;
        }
    }
    Ok(())
}

fn hash(
    mut hasher: Hasher,
    unhashed: &Receiver<io::Result<Chunk>>,
    hashed: &Sender<io::Result<Chunk>>,
) -> Digest {
    for chunk in unhashed {
        if let Ok(Chunk { buffer, unread }) = &chunk {
            hasher.update(&buffer[unread.clone()]);
        }
        if hashed.send(chunk).is_err() {
            break;
        }
    }
    hasher.finish()
}

impl Read for Decoded {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.current.unread.is_empty() {
            let Ok(next) = self.filled.recv() else { return Ok(0) };
            let used = std::mem::replace(&mut self.current, next?).buffer;
            if !used.is_empty() {
                // The decoder needs no more buffers once it has reached the end.
                let _ = self.emptied.send(used);
            }
        }
        let Chunk { buffer, unread } = &mut self.current;
        let read = (&buffer[unread.clone()]).read(into)?;
        unread.start += read;
        Ok(read)
    }
}
