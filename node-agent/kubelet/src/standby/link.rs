//! What a standby adds to a [`Link`]: a thread that can be stopped, and the source's notes between the bytes of its rounds.
//!
//! The source writes frames, each with a length of 4 bytes in big-endian order whose highest bit marks a note. The target's
//! answers are not framed.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::images::Wanted;
use crate::peer::Link;

/// For the header `Upgrade`.
pub(super) const PROTOCOL: &str = "litek8s-standby/1";
const NOTE_BIT: u32 = 1 << 31;
/// With its header, a frame fills four TLS records.
const MAX_DATA: usize = (64 << 10) - 4;
const MAX_NOTE: u32 = 8 << 20;

/// What the source says besides its rounds. It has no `Debug`, because it may hold Secrets.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Note {
    /// What the volumes' pods run.
    Images(Vec<Wanted>),
    /// The source is alive. If a round is overdue, this is why.
    Waiting(Option<String>),
    /// The next round is the last one of the handover with this text.
    Last(String),
    /// Why the source is closing the link.
    Failed(String),
}

/// The source's end. It counts its bytes.
#[derive(Clone, Copy)]
pub(super) struct FrameWriter<'a, W>(pub(super) W, pub(super) &'a AtomicU64);

impl<W: Write> FrameWriter<'_, W> {
    pub(super) fn note(&mut self, note: &Note) -> io::Result<()> {
        self.frame(NOTE_BIT, &serde_json::to_vec(note)?)?;
        self.flush()
    }

    fn frame(&mut self, kind: u32, content: &[u8]) -> io::Result<()> {
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        self.0.write_all(&[&(kind | length).to_be_bytes(), content].concat())
    }
}

impl<W: Write> Write for FrameWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(MAX_DATA)];
        self.frame(0, part)?;
        self.1.fetch_add(part.len() as u64, Ordering::Relaxed);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The target's end. It passes each note to a function, and fails with the text of [`Note::Failed`].
pub(super) struct FrameReader<R, F> {
    input: R,
    take_note: F,
    /// Of the current frame.
    left: u32,
}

impl<R: Read, F: FnMut(Note)> FrameReader<R, F> {
    pub(super) fn new(input: R, take_note: F) -> Self {
        Self { input, take_note, left: 0 }
    }

    fn next_frame(&mut self) -> io::Result<()> {
        let mut header = [0; 4];
        self.input.read_exact(&mut header)?;
        let header = u32::from_be_bytes(header);
        let length = header & !NOTE_BIT;
        if header & NOTE_BIT == 0 {
            self.left = length;
            return Ok(());
        }
        if length > MAX_NOTE {
            return Err(io::Error::other("the source has sent a note that is too long"));
        }
        let mut text = vec![0; length as usize];
        self.input.read_exact(&mut text)?;
        match serde_json::from_slice(&text) {
            Ok(Note::Failed(cause)) => return Err(io::Error::other(cause)),
            Ok(note) => (self.take_note)(note),
            // A later release may have more to say.
            Err(_) => {}
        }
        Ok(())
    }
}

impl<R: Read, F: FnMut(Note)> Read for FrameReader<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        while self.left == 0 {
            self.next_frame()?;
        }
        let count = self.input.by_ref().take(self.left.into()).read(buffer)?;
        self.left -= u32::try_from(count).map_err(io::Error::other)?;
        if count == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(count) }
    }
}

/// The thread that has a link. It is not one of the runtime's, for which the agent's exit would wait. Dropping this closes
/// the link.
pub(super) struct LinkThread {
    socket: TcpStream,
    ended: CancellationToken,
}

impl LinkThread {
    pub(super) fn spawn(link: Link, work: impl FnOnce(&Link) + Send + 'static) -> io::Result<Self> {
        let (socket, ended) = (link.socket()?, CancellationToken::new());
        let guard = ended.clone().drop_guard();
        std::thread::Builder::new().name("standby".to_owned()).spawn(move || {
            let _guard = guard;
            work(&link);
        })?;
        Ok(Self { socket, ended })
    }

    pub(super) async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Closes the link, and waits until the thread has left the disk alone.
    pub(super) async fn stop(&self) {
        self.close();
        self.ended().await;
    }

    fn close(&self) {
        // An error means that it is closed already.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

impl Drop for LinkThread {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_pass_between_any_bytes_and_a_failure_ends_them() {
        let (data, written) = (Vec::from_iter((0..=255).cycle().take(200_000)), AtomicU64::new(0));
        let mut writer = FrameWriter(Vec::new(), &written);
        writer.write_all(&data[..3]).unwrap();
        writer.note(&Note::Last("1".to_owned())).unwrap();
        writer.frame(NOTE_BIT, br#""ofALaterRelease""#).unwrap();
        writer.write_all(&data[3..]).unwrap();
        writer.note(&Note::Failed("the disk is missing".to_owned())).unwrap();

        let (mut notes, mut read) = (Vec::new(), Vec::new());
        let error =
            FrameReader::new(&writer.0[..], |note| notes.push(note)).read_to_end(&mut read).unwrap_err();
        assert_eq!(error.to_string(), "the disk is missing");
        assert!(read == data && matches!(&notes[..], [Note::Last(text)] if text == "1"));
        assert_eq!(written.load(Ordering::Relaxed), 200_000);
    }

    #[test]
    fn a_cut_or_oversized_frame_is_an_error() {
        for input in [&[0, 0, 0, 9, 1][..], &[0, 0], &[0xff; 4]] {
            assert!(FrameReader::new(input, drop).read_to_end(&mut Vec::new()).is_err(), "{input:?}");
        }
    }
}
