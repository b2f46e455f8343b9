//! The node's answers to `litek8s volume move` ([`litek8s_protocol::local_path::transfer`]).
//!
//! The disk has a thread of its own, with a bounded queue to the network, so that neither waits for the other. It is not
//! one of the runtime's, for which the agent's exit would wait.

use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::{StreamExt, stream};
use http::{StatusCode, Uri};
use litek8s_protocol::local_path::transfer::{Progress, Stat};
use litek8s_volume::archive::{self, Counters};
use litek8s_volume::usage::{self, Usage};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::report::MEASURE_TIMEOUT;
use super::store::{Store, check_mounted};
use crate::streams::{ByteStream, Refusal};
use crate::volumes::pod_dir::blocking;

/// Each queue holds about 1 MiB: of these chunks, or of HTTP/2 frames.
const CHUNK: usize = 256 << 10;
const SEND_QUEUE: usize = 4;
const RECEIVE_QUEUE: usize = 64;
/// A sender writes every few seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(90);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The parameters of a request. A missing one is empty.
pub(crate) struct Request {
    pub(crate) volume: String,
    entry: PathBuf,
    directory: PathBuf,
    needed: Usage,
    measure: bool,
    /// `NAMESPACE/NAME`.
    pub(crate) claim: String,
}

impl Request {
    pub(crate) fn of(uri: &Uri) -> Self {
        let get = |name: &str| {
            let mut pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
            pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned()).unwrap_or_default()
        };
        Self {
            volume: get("volume"),
            entry: get("path").into(),
            directory: get("directory").into(),
            needed: Usage {
                bytes: get("bytes").parse().unwrap_or(0),
                inodes: get("inodes").parse().unwrap_or(0),
            },
            measure: get("measure") == "true",
            claim: get("claim"),
        }
    }

    pub(crate) async fn check(self, store: Store) -> Result<ByteStream, Refusal> {
        let checked = blocking(move || {
            store.check_vacant(&self.volume, &self.entry, &self.directory)?;
            anyhow::Ok(Store::check_room(&self.entry, self.needed)?)
        })
        .await;
        checked.map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, format!("{error:#}")))?;
        Ok(stream::empty().boxed())
    }

    pub(crate) async fn stat(self) -> ByteStream {
        let (mut stat, path) = (Stat::default(), self.entry.clone());
        (stat.is_directory, stat.device) = blocking(move || (path.is_dir(), device_of(&path))).await;
        if self.measure
            && let Ok(Ok(used)) =
                timeout(MEASURE_TIMEOUT, blocking(move || usage::measure(&self.entry))).await
        {
            (stat.bytes, stat.inodes) = (used.bytes, used.inodes);
        }
        stream::iter([serde_json::to_vec(&stat).map(Bytes::from).map_err(io::Error::other)]).boxed()
    }

    pub(crate) async fn send(self, store: Store) -> Result<ByteStream, Refusal> {
        let Self { volume, entry, .. } = self;
        let path = entry.clone();
        if !blocking(move || is_volume(&store, &path)).await {
            return Err(Refusal::new(
                StatusCode::BAD_REQUEST,
                format!("{volume} is not at {}", entry.display()),
            ));
        }
        let (sender, mut chunks) = mpsc::channel(SEND_QUEUE);
        spawn(move || {
            if let Err(error) =
                archive::send(&entry, &mut BufWriter::with_capacity(CHUNK, QueueWriter(sender)))
            {
                tracing::warn!(volume, %error, "failed to send a volume, keeping it");
            }
        })?;
        Ok(stream::poll_fn(move |context| chunks.poll_recv(context)).map(Ok).boxed())
    }

    pub(crate) fn receive(self, store: &Store, mut body: ByteStream) -> Result<ByteStream, Refusal> {
        let Self { volume, entry, .. } = self;
        let lock =
            store.lock(&volume).map_err(|error| Refusal::new(StatusCode::CONFLICT, error.to_string()))?;
        let (sender, chunks) = mpsc::channel(RECEIVE_QUEUE);
        let ((done, result), counters) = (oneshot::channel(), Arc::new(Counters::default()));
        let lines = report(counters.clone(), result);
        spawn(move || {
            let received = lock.receive(&entry, &mut QueueReader { chunks, rest: Bytes::new() }, &counters);
            let received = received.map_err(|error| format!("{error:#}"));
            match &received {
                Ok(()) => tracing::info!(volume, path = %entry.display(), "received a volume"),
                Err(error) => tracing::warn!(volume, %error, "failed to receive a volume, giving up"),
            }
            drop(lock);
            drop(done.send(received));
        })?;
        tokio::spawn(async move {
            // However the body ends, the archive shows whether it was complete. After a failure it is read on: a reset of
            // the stream could overtake the last line.
            while let Ok(Some(Ok(bytes))) = timeout(READ_TIMEOUT, body.next()).await {
                drop(sender.send(bytes).await);
            }
        });
        Ok(lines)
    }
}

fn device_of(path: &Path) -> Option<u64> {
    check_mounted(path).ok()?;
    path.ancestors().find_map(|it| it.metadata().ok()).map(|found| found.dev())
}

/// Whether a volume is at `entry`. A directory to which one was rebound may have the name of another.
pub(crate) fn is_volume(store: &Store, entry: &Path) -> bool {
    store.list().iter().any(|it| it.path == entry && it.location.as_deref() == Some(entry))
}

pub(super) fn progress(counters: &Counters) -> Progress {
    Progress {
        total_bytes: counters.total.load(Ordering::Relaxed),
        copied_bytes: counters.copied.load(Ordering::Relaxed),
        verified_bytes: counters.verified.load(Ordering::Relaxed),
        ..Progress::default()
    }
}

/// Lines of [`Progress`], up to that with the result.
fn report(counters: Arc<Counters>, result: oneshot::Receiver<Result<(), String>>) -> ByteStream {
    let lines = stream::unfold(Some((counters, result)), |state| async move {
        let (counters, mut result) = state?;
        let outcome = timeout(PROGRESS_INTERVAL, &mut result).await.ok().transpose().ok()?;
        let mut progress = progress(&counters);
        progress.result = outcome;
        let line =
            serde_json::to_string(&progress).map(|line| Bytes::from(line + "\n")).map_err(io::Error::other);
        Some((line, progress.result.is_none().then_some((counters, result))))
    });
    lines.boxed()
}

fn spawn(work: impl FnOnce() + Send + 'static) -> Result<(), Refusal> {
    let thread = std::thread::Builder::new().name("volume-move".to_owned()).spawn(work);
    thread.map(drop).map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

struct QueueWriter(mpsc::Sender<Bytes>);

impl Write for QueueWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(bytes));
        sent.map(|()| bytes.len()).map_err(|_| io::Error::other("the receiver has disconnected"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct QueueReader {
    chunks: mpsc::Receiver<Bytes>,
    rest: Bytes,
}

impl Read for QueueReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(bytes) = self.chunks.blocking_recv() else { return Ok(0) };
            self.rest = bytes;
        }
        (&mut self.rest).reader().read(buffer)
    }
}
