//! Reads a log from its oldest file to its newest, and follows it across rotations: every line comes once, in order,
//! unless its file was deleted before the reader got there.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use jiff::Timestamp;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

use super::{Options, Stream, order, rotated};

/// The bytes read at once; more than the longest record.
const CHUNK: u64 = 64 * 1024;
/// The interval of checks for new records when the user has no inotify instance left.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Reads the log at `path` with its rotated files. With `follow_until`, the stream goes on with new lines until that future
/// completes and all is read.
///
/// # Errors
/// `NotFound` when there is no such log.
pub async fn read(
    path: &Path,
    options: Options,
    follow_until: Option<BoxFuture<'static, ()>>,
) -> io::Result<BoxStream<'static, io::Result<Bytes>>> {
    // The watch comes first, so that no write falls between a read and the wait.
    let follow = follow_until.map(|until| Follow { until, changes: watch(path).ok() });
    let (path, following) = (path.to_owned(), follow.is_some());
    let reader = tokio::task::spawn_blocking(move || Reader::open(path, options, following)).await??;
    let chunks = futures::stream::try_unfold((reader, follow), |(mut reader, mut follow)| async move {
        loop {
            let text;
            (text, reader) = tokio::task::spawn_blocking(move || (reader.next(), reader)).await?;
            match (text?, &mut follow) {
                (Some(text), _) if text.is_empty() => {}
                (Some(text), _) => return io::Result::Ok(Some((Bytes::from(text), (reader, follow)))),
                (None, None) => return Ok(None),
                (None, Some(waiting)) => {
                    if waiting.has_ended().await {
                        follow = None;
                    }
                }
            }
        }
    });
    Ok(chunks.boxed())
}

struct Follow {
    until: BoxFuture<'static, ()>,
    changes: Option<Receiver>,
}

impl Follow {
    /// Waits for a change of the log, or for the end of the container.
    async fn has_ended(&mut self) -> bool {
        let changes = self.changes.as_mut();
        let changed = async move {
            let Some(changes) = changes else { return tokio::time::sleep(POLL_INTERVAL).await };
            if changes.read(&mut [0; 4096]).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = &mut self.until => true,
            () = changed => false,
        }
    }
}

fn watch(path: &Path) -> io::Result<Receiver> {
    let fd = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    inotify::add_watch(
        &fd,
        path.parent().ok_or(io::ErrorKind::InvalidInput)?,
        WatchFlags::MODIFY | WatchFlags::CREATE,
    )?;
    Receiver::from_owned_fd_unchecked(fd)
}

/// One line of a log file.
struct Record<'a> {
    time: &'a [u8],
    stream: Stream,
    ends_line: bool,
    text: &'a [u8],
}

impl<'a> Record<'a> {
    /// Parses a line with its newline. `None` if it is damaged, or not of the `wanted` stream.
    fn parse(line: &'a [u8], wanted: Option<Stream>) -> Option<Self> {
        let mut fields = line.strip_suffix(b"\n")?.splitn(4, |byte| *byte == b' ');
        let time = fields.next()?;
        let stream = match fields.next()? {
            b"stdout" => Stream::Stdout,
            b"stderr" => Stream::Stderr,
            _ => return None,
        };
        let record = Self { time, stream, ends_line: fields.next()? == b"F", text: fields.next()? };
        wanted.is_none_or(|wanted| wanted == stream).then_some(record)
    }

    fn timestamp(&self) -> Option<Timestamp> {
        str::from_utf8(self.time).ok()?.parse().ok()
    }
}

/// An open file of a log. While it is open, no other file gets its inode.
struct Segment {
    file: File,
    inode: u64,
    /// Its size when it was opened. A reader that does not follow ends there, and so gives no more lines than its tail.
    length: u64,
}

impl Segment {
    fn open(path: &Path) -> io::Result<Option<Self>> {
        match File::open(path) {
            Ok(file) => {
                let metadata = file.metadata()?;
                Ok(Some(Self { inode: metadata.ino(), length: metadata.len(), file }))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The files of a log, oldest first and without a gap, even while it is rotated.
    fn open_all(path: &Path) -> io::Result<VecDeque<Self>> {
        let current = Self::open(path)?;
        let mut segments = VecDeque::new();
        for (_, file) in rotated(path)? {
            let Some(segment) = Self::open(&file)? else { continue };
            if current.as_ref().is_some_and(|current| current.inode == segment.inode) {
                break;
            }
            segments.push_back(segment);
        }
        segments.extend(current);
        Ok(segments)
    }

    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        let read = self.file.read_at(&mut bytes, offset)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Moves `start`, the offset of a record, over records from before `since`. A binary search stops about a chunk short of
    /// the first later record, or earlier where it meets damage.
    fn skip_before(&self, mut start: u64, since: Timestamp) -> io::Result<u64> {
        let mut end = if order::is_marked(&self.file) { self.length } else { start };
        while end.saturating_sub(start) > CHUNK {
            let middle = start.midpoint(end);
            match self.first_record(middle, CHUNK.min(end - middle))? {
                Some((offset, time)) if time < since => start = offset,
                Some(_) | None => end = middle,
            }
        }
        Ok(start)
    }

    /// The offset and the time of the first intact record that begins after `offset`, and ends within `length` bytes.
    fn first_record(&self, mut offset: u64, length: u64) -> io::Result<Option<(u64, Timestamp)>> {
        let chunk = self.read(offset, length)?;
        let lines = chunk.split_inclusive(|byte| *byte == b'\n').map(|line| {
            offset += line.len() as u64;
            (offset - line.len() as u64, line)
        });
        // The chunk may begin within a text that looks like a record.
        Ok(lines.skip(1).find_map(|(start, line)| Some((start, Record::parse(line, None)?.timestamp()?))))
    }
}

struct Reader {
    path: PathBuf,
    options: Options,
    following: bool,
    /// The file being read, and the newer ones.
    segments: VecDeque<Segment>,
    /// The start of the next record in the first segment.
    offset: u64,
    /// For each stream, whether its last record left a line unfinished.
    within_line: [bool; 2],
}

impl Reader {
    fn open(path: PathBuf, options: Options, following: bool) -> io::Result<Self> {
        let mut segments = Segment::open_all(&path)?;
        if segments.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let (first, offset) = match options.tail_lines {
            Some(lines) => start_of_tail(&segments, lines, options.stream)?,
            None => (0, 0),
        };
        segments.drain(..first);
        let mut reader = Self { path, options, following, segments, offset: 0, within_line: [false; 2] };
        reader.seek(offset).map(|()| reader)
    }

    /// Continues in the first segment at `offset`, or later if the records there are too old.
    fn seek(&mut self, offset: u64) -> io::Result<()> {
        let search = self.segments.front().zip(self.options.since);
        self.offset = search.map_or(Ok(offset), |(segment, since)| segment.skip_before(offset, since))?;
        Ok(())
    }

    /// The text of the next records, which is empty if none is selected. `None` at the present end of the log.
    fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(segment) = self.segments.front() else { return Ok(None) };
        let wanted =
            if self.following { CHUNK } else { segment.length.saturating_sub(self.offset).min(CHUNK) };
        let chunk = segment.read(self.offset, wanted)?;
        if let Some(last) = chunk.iter().rposition(|byte| *byte == b'\n') {
            self.offset += last as u64 + 1;
            return Ok(Some(self.render(&chunk[..=last])));
        }
        if chunk.len() as u64 == CHUNK {
            // No record is this long. A power cut can leave such a stretch of zeros.
            self.offset += CHUNK;
        } else if self.segments.len() > 1 {
            self.segments.pop_front();
            self.seek(0)?;
        } else if !self.following || !self.find_newer_segments()? {
            return Ok(None);
        }
        Ok(Some(Vec::new()))
    }

    /// Queues the files that rotations made after the one being read. That one stays first: it may have grown meanwhile.
    fn find_newer_segments(&mut self) -> io::Result<bool> {
        let inode = self.segments.front().map(|segment| segment.inode);
        if self.path.metadata().ok().map(|metadata| metadata.ino()) == inode {
            return Ok(false);
        }
        let mut newer = Segment::open_all(&self.path)?;
        if let Some(own) = newer.iter().position(|segment| Some(segment.inode) == inode) {
            newer.drain(..=own);
        }
        self.segments.extend(newer);
        Ok(self.segments.len() > 1)
    }

    fn render(&mut self, records: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        for line in records.split_inclusive(|byte| *byte == b'\n') {
            let Some(record) = Record::parse(line, self.options.stream) else { continue };
            if self.options.since.is_some_and(|since| record.timestamp().is_none_or(|time| time < since)) {
                continue;
            }
            let within_line =
                std::mem::replace(&mut self.within_line[record.stream as usize], !record.ends_line);
            if self.options.timestamps && !within_line {
                text.extend_from_slice(record.time);
                text.push(b' ');
            }
            text.extend_from_slice(record.text);
            text.extend(record.ends_line.then_some(b'\n'));
        }
        text
    }
}

/// The segment and the offset at which the last `lines` lines begin. Reads backwards, so no more than those.
fn start_of_tail(
    segments: &VecDeque<Segment>,
    lines: u64,
    stream: Option<Stream>,
) -> io::Result<(usize, u64)> {
    let mut seen = 0;
    for (index, segment) in segments.iter().enumerate().rev() {
        let mut end = segment.length;
        while end > 0 {
            let start = end.saturating_sub(CHUNK);
            let chunk = segment.read(start, end - start)?;
            // The record that the chunk's start may have cut is read again with the next chunk.
            let newline = chunk.iter().position(|byte| *byte == b'\n');
            let cut = newline.filter(|at| start > 0 && at + 1 < chunk.len()).map_or(0, |at| at + 1);
            end = start + chunk.len() as u64;
            for line in chunk[cut..].split_inclusive(|byte| *byte == b'\n').rev() {
                // An unfinished last line counts too.
                if Record::parse(line, stream).is_some_and(|record| record.ends_line || seen == 0) {
                    if seen == lines {
                        return Ok((index, end));
                    }
                    seen += 1;
                }
                end -= line.len() as u64;
            }
        }
    }
    Ok((0, 0))
}
