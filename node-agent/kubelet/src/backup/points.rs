//! Answers the requests of `litek8s restore` about single files ([`litek8s_protocol::backup::files`]) and about the copies on this node
//! ([`litek8s_protocol::backup::copies`]).
//!
//! The work on files has a thread of its own, with a bounded queue to the network. It is not one of the runtime's, for which the
//! agent's exit would wait.

mod changes;
mod download;
mod merge;
mod source;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::StatusCode;
use litek8s_protocol::backup::files::{self, Action, Event, Request, Summary};
use litek8s_protocol::backup::{Failure, Reason, copies};
use serde::de::DeserializeOwned;
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::io::StreamReader;
use tokio_util::sync::CancellationToken;

use super::{MAX_REQUEST, REQUEST_TIMEOUT};
use crate::host::Host;
use crate::streams::{ByteStream, Refusal};
use crate::volumes::local_path::Store;
use crate::volumes::local_path::restore::failure;
use crate::volumes::pod_dir::blocking;
use source::Source;

/// For all copies together. The command waits for the slowest node.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);
const ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const QUEUE: usize = 8;

/// Each request for files may run a restic.
static RUNNING: Semaphore = Semaphore::const_new(4);

/// Whether [`serve`] answers this path.
pub(crate) fn has_path(path: &str) -> bool {
    path == files::PATH || path.starts_with(copies::LIST_PATH)
}

pub(crate) async fn serve(host: Arc<Host>, path: &str, body: ByteStream) -> Result<ByteStream, Refusal> {
    let store = host.local_volumes.clone();
    let change = match path {
        files::PATH => return start(host, read(body).await?).await,
        copies::LIST_PATH => {
            let (entries, deadline): (Vec<String>, _) = (read(body).await?, Instant::now() + MEASURE_TIMEOUT);
            let json = blocking(move || serde_json::to_vec(&store.describe_copies(&entries, deadline))).await;
            return Ok(stream::iter([json.map(Bytes::from).map_err(io::Error::other)]).boxed());
        }
        copies::DISCARD_PATH => Store::discard,
        copies::ERASE_PATH => Store::erase,
        copies::UNDELETE_PATH => Store::undelete,
        copies::CREATE_PATH => Store::create_empty,
        _ => return Err(Refusal::no_such_path(path)),
    };
    let entry: PathBuf = read(body).await?;
    // Erasing can take longer than the server waits for the head of an answer, so the result is in the body.
    let result = blocking(move || {
        let result = change(&store, &entry).map_err(|error| format!("{error:#}"));
        serde_json::to_vec(&result).map(Bytes::from).map_err(io::Error::other)
    });
    Ok(stream::once(result).boxed())
}

async fn read<T: DeserializeOwned>(body: ByteStream) -> Result<T, Refusal> {
    let mut json = Vec::new();
    drop(timeout(REQUEST_TIMEOUT, StreamReader::new(body).take(MAX_REQUEST).read_to_end(&mut json)).await);
    // serde's message is left out, because it may quote a credential.
    serde_json::from_slice(&json).map_err(|_| {
        Refusal::new(StatusCode::BAD_REQUEST, "the request is incomplete, or comes from a later release")
    })
}

async fn start(host: Arc<Host>, request: Request) -> Result<ByteStream, Refusal> {
    let busy = |_| Refusal::new(StatusCode::CONFLICT, "the node is already reading too many restore points");
    let permit = RUNNING.try_acquire().map_err(busy)?;
    let (cancel, (sender, receiver)) = (CancellationToken::new(), mpsc::channel(QUEUE));
    let source = Source::open(&host, &request.origin, cancel.clone()).await;
    let runtime = tokio::runtime::Handle::current();
    let thread = std::thread::Builder::new().name("restore-files".to_owned()).spawn(move || {
        let (_permit, _runtime, events) = (permit, runtime.enter(), Events(sender));
        let result = source.and_then(|source| run(&host, &source, &request, &events).map_err(failure));
        if let Err(failure) = &result {
            tracing::warn!(%failure, "failed to read or restore files, reporting it");
        }
        drop(events.send(&result.map_or_else(Event::Failed, Event::Done)));
    });
    thread.map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    // restic is killed when the client goes away.
    let lines = stream::unfold((receiver, cancel.drop_guard()), |(mut receiver, guard)| async move {
        let next = timeout(ALIVE_INTERVAL, receiver.recv()).await;
        let bytes = next.unwrap_or_else(|_| Some(encode(&Event::Alive, &[])))?;
        Some((Ok(bytes), (receiver, guard)))
    });
    Ok(lines.boxed())
}

fn run(host: &Host, source: &Source, request: &Request, events: &Events) -> anyhow::Result<Summary> {
    let paths = &request.paths;
    ensure!((1..=files::MAX_PATHS).contains(&paths.len()), "expected 1 to {} paths", files::MAX_PATHS);
    for path in paths {
        files::normalize(path)
            .filter(|it| it == path)
            .with_context(|| format!("{path:?} is not a valid path"))?;
    }
    let summary = match &request.action {
        Action::List { recursive } => {
            source.list(paths, *recursive, &mut |entry| events.send(&Event::Entry(entry)))?;
            Summary::default()
        }
        Action::Download => download::run(&host.local_volumes, source, paths, events)?,
        Action::Restore(destination) => {
            let store = &host.local_volumes;
            let directory = store.newest_copy(host.client.node_name(), &destination.claim)?;
            merge::Merge { store, source, paths, destination, directory: &directory, events }.run()?
        }
    };
    source.check_unchanged(&host.local_volumes)?;
    Ok(summary)
}

/// The answer to a request for files. Sending blocks while the client is slow, and fails once it has gone.
struct Events(mpsc::Sender<Bytes>);

impl Events {
    fn send(&self, event: &Event) -> Result<(), Failure> {
        self.send_bytes(encode(event, &[]))
    }

    fn send_data(&self, data: &[u8]) -> Result<(), Failure> {
        self.send_bytes(encode(&Event::Data(data.len()), data))
    }

    fn send_bytes(&self, bytes: Bytes) -> Result<(), Failure> {
        self.0
            .blocking_send(bytes)
            .map_err(|_| Failure::new(Reason::Cancelled, "the command has disconnected"))
    }
}

fn encode(event: &Event, data: &[u8]) -> Bytes {
    let mut bytes = serde_json::to_vec(event).unwrap_or_default();
    bytes.push(b'\n');
    bytes.extend_from_slice(data);
    bytes.into()
}
