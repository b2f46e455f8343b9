//! One output stream of a container: copied to its log, and to the clients that are attached.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::pipe::{PipeFlags, pipe_with};

use crate::logs::{LogWriter, Stream};

/// The bytes read at once.
const CHUNK: usize = 32 * 1024;
/// The reads that empty the largest pipe an unprivileged process can make, of 1 MiB.
const DRAIN_READS: usize = 256;
/// A slow client holds the container back, so that it misses nothing. One that takes nothing for this long is detached.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Output {
    stream: Stream,
    /// `None` after its end.
    source: Option<OwnedFd>,
    sinks: Vec<Sink>,
}

/// The pipe to an attached client.
struct Sink {
    pipe: OwnedFd,
    pending: Vec<u8>,
    /// When it is detached, unless it takes more of `pending`.
    deadline: Option<Instant>,
}

impl Output {
    pub(super) fn new(stream: Stream, source: Option<OwnedFd>) -> Self {
        Self { stream, source, sinks: Vec::new() }
    }

    /// A pipe with all later output. It ends with the stream.
    pub(super) fn attach(&mut self) -> io::Result<OwnedFd> {
        let (reader, pipe) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        if self.source.is_some() {
            self.sinks.push(Sink { pipe, pending: Vec::new(), deadline: None });
        }
        Ok(reader)
    }

    /// What `pump` waits for. A sink without flags still reports that its client is gone.
    pub(super) fn interests(&self) -> impl Iterator<Item = PollFd<'_>> {
        let source = self.source.iter().filter(|_| self.deadline().is_none());
        let flags = |sink: &Sink| if sink.pending.is_empty() { PollFlags::empty() } else { PollFlags::OUT };
        let sinks = self.sinks.iter().map(move |sink| PollFd::new(&sink.pipe, flags(sink)));
        source.map(|source| PollFd::new(source, PollFlags::IN)).chain(sinks)
    }

    /// When `pump` is due even without an event. `None` unless a client is behind.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.sinks.iter().filter_map(|sink| sink.deadline).min()
    }

    /// Moves at most one chunk, so that a flood starves nothing else.
    pub(super) fn pump(&mut self, log: &mut LogWriter) {
        if self.deadline().is_none() {
            self.read(log);
        }
        self.flush();
    }

    /// Takes what an ended container has left in the pipe, and closes it.
    pub(super) fn drain(&mut self, log: &mut LogWriter) {
        for _ in 0..DRAIN_READS {
            if !self.read(log) {
                break;
            }
        }
        self.close(log);
        self.flush();
    }

    /// Returns whether there was anything to read.
    fn read(&mut self, log: &mut LogWriter) -> bool {
        let Some(source) = &self.source else { return false };
        let mut bytes = Vec::with_capacity(CHUNK);
        match rustix::io::read(source, rustix::buffer::spare_capacity(&mut bytes)) {
            Err(Errno::AGAIN | Errno::INTR) => {}
            // A terminal ends with EIO.
            Ok(0) | Err(_) => self.close(log),
            Ok(_) => {
                log.write(self.stream, &bytes, Timestamp::now());
                self.sinks.iter_mut().for_each(|sink| sink.pending.extend_from_slice(&bytes));
            }
        }
        !bytes.is_empty()
    }

    fn close(&mut self, log: &mut LogWriter) {
        self.source = None;
        log.finish(self.stream, Timestamp::now());
    }

    fn flush(&mut self) {
        let open = self.source.is_some();
        self.sinks.retain_mut(|sink| sink.flush() && (open || !sink.pending.is_empty()));
    }
}

impl Sink {
    /// Writes what fits, and returns whether the client is still attached.
    fn flush(&mut self) -> bool {
        if self.pending.is_empty() {
            let mut hangup = [PollFd::new(&self.pipe, PollFlags::empty())];
            return matches!(crate::channel::poll(&mut hangup, Some(Duration::ZERO)), Ok(0));
        }
        let now = Instant::now();
        match rustix::io::write(&self.pipe, &self.pending) {
            Ok(written) => {
                self.pending.drain(..written);
                self.deadline = (!self.pending.is_empty()).then(|| now + STALL_TIMEOUT);
                true
            }
            Err(Errno::AGAIN) => now < *self.deadline.get_or_insert(now + STALL_TIMEOUT),
            Err(_) => false,
        }
    }
}
