//! Version 2 of restic's REST protocol. Only locks can be deleted, and keys and configuration only read, so no other node
//! can harm a backup that exists.

use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use futures::StreamExt;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use tokio::io::AsyncReadExt;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use super::folder::{CONFIG, DATA, Folder, is_id};
use crate::disk::absent;
use crate::streams::{Body, Document, Refusal, streamed};

const LIST_TYPE: &str = "application/vnd.x.restic.rest.v2";
const LOCKS: &str = "locks";
const KEYS: &str = "keys";
const KINDS: [&str; 5] = [DATA, "index", "snapshots", LOCKS, KEYS];
/// The bytes of one read or write of the disk.
const CHUNK: usize = 256 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(300);

enum Operation {
    List,
    Read,
    Create,
    Delete,
}

/// A status of 500 or more means that the disk has failed.
pub(super) async fn answer(
    root: PathBuf,
    may_append: bool,
    request: Request<Incoming>,
) -> Result<Response<Body>, Refusal> {
    let ((head, mut body), shown) = (request.into_parts(), root.display().to_string());
    let (operation, kind, id) = route(&head.method, head.uri.path(), may_append)?;
    let opened = spawn_blocking(move || Folder::open(&root)).await.unwrap_or_else(|error| Err(error.into()));
    let folder = opened.map_err(|error| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let result = match operation {
        Operation::List => blocking(move || Ok(serde_json::to_vec(&folder.list(kind)?)?))
            .await
            .map(|list| Document { content_type: LIST_TYPE, body: list.into() }.into()),
        Operation::Read => blocking(move || read(File::open(folder.file(kind, &id))?, &head.headers)).await,
        Operation::Create => create(folder, kind, id, &mut body).await.map(|()| Response::default()),
        Operation::Delete => blocking(move || absent(std::fs::remove_file(folder.file(kind, &id))))
            .await
            .map(|()| Response::default()),
    };
    result.map_err(|error| refusal(&shown, &error))
}

/// The operation, and the kind and name of its file.
fn route(
    method: &Method,
    path: &str,
    may_append: bool,
) -> Result<(Operation, &'static str, String), Refusal> {
    let relative = path.strip_prefix('/').unwrap_or(path);
    let (directory, id) = relative.split_once('/').unwrap_or_default();
    let kind = KINDS.into_iter().find(|kind| *kind == directory && (id.is_empty() || is_id(id)));
    let kind = kind.or((relative == CONFIG).then_some(CONFIG)).ok_or_else(|| Refusal::no_such_path(path))?;
    let operation = match *method {
        Method::GET | Method::HEAD if kind == CONFIG || is_id(id) => Operation::Read,
        Method::GET => Operation::List,
        Method::POST if is_id(id) && (kind == LOCKS || (may_append && kind != KEYS)) => Operation::Create,
        Method::DELETE if is_id(id) && kind == LOCKS => Operation::Delete,
        _ => return Err(Refusal::new(StatusCode::FORBIDDEN, "only the repository's own node may do that")),
    };
    Ok((operation, kind, id.to_owned()))
}

fn refusal(root: &str, error: &io::Error) -> Refusal {
    if error.kind() == ErrorKind::NotFound {
        Refusal::new(StatusCode::NOT_FOUND, "there is no such file")
    } else if error.kind() == ErrorKind::InvalidData {
        Refusal::new(StatusCode::BAD_REQUEST, error.to_string())
    } else if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
        let message = format!("the disk of {root} is full ({error}): free space, or keep fewer backups");
        Refusal::new(StatusCode::INSUFFICIENT_STORAGE, message)
    } else {
        Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to use {root}: {error}"))
    }
}

fn read(mut file: File, headers: &HeaderMap) -> io::Result<Response<Body>> {
    let (size, response) = (file.metadata()?.len(), Response::builder());
    let (response, Range { start, end }) = match headers.get(RANGE).map(|it| range(it.to_str().ok()?, size)) {
        None => (response, 0..size),
        Some(_) if size == 0 => (response, 0..0),
        Some(None) => (response.status(StatusCode::RANGE_NOT_SATISFIABLE), 0..0),
        Some(Some(range)) => {
            let text = format!("bytes {}-{}/{size}", range.start, range.end - 1);
            (response.status(StatusCode::PARTIAL_CONTENT).header(CONTENT_RANGE, text), range)
        }
    };
    file.seek(SeekFrom::Start(start))?;
    let content = ReaderStream::with_capacity(tokio::fs::File::from_std(file).take(end - start), CHUNK);
    let response =
        response.header(CONTENT_TYPE, "application/octet-stream").header(CONTENT_LENGTH, end - start);
    response.body(streamed(StreamExt::boxed(content)).into_body()).map_err(io::Error::other)
}

/// One `int-range` of RFC 9110 §14.1.1, unless it is empty.
fn range(header: &str, size: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { size } else { last.parse::<u64>().ok()?.saturating_add(1).min(size) };
    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}

async fn create(folder: Folder, kind: &'static str, id: String, body: &mut Incoming) -> io::Result<()> {
    let invalid = |cause: &str| io::Error::new(ErrorKind::InvalidData, cause);
    let size = body.size_hint().exact().ok_or_else(|| invalid("the length is missing"))?;
    let (mut draft, mut pending) = (blocking(move || folder.draft(kind, &id, size)).await?, Vec::new());
    loop {
        match timeout(READ_TIMEOUT, body.frame()).await {
            Ok(Some(Ok(frame))) => pending.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Ok(None) => return blocking(move || draft.append(&pending).and_then(|()| draft.publish())).await,
            Ok(Some(Err(_))) | Err(_) => return Err(invalid("the content is incomplete")),
        }
        if pending.len() >= CHUNK {
            (draft, pending) = blocking(move || draft.append(&pending).map(|()| (draft, pending))).await?;
            pending.clear();
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await?
}
