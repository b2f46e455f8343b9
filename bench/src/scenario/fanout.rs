//! Fan-out latency: how long a change takes from the writer's request until each of many watchers has read the event
//! from its own connection.
//!
//! Real watchers do not run on the server's cores, so these do as little as they can while events are under way: what
//! they have read is decrypted and checked between two changes.

use std::io::Read as _;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use http::Method;
use memchr::memmem::Finder;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::mpsc;

use crate::client::{Stream, Target as Peer};
use crate::latency::Latencies;
use crate::scenario::api::JSON;

/// How many changes are made: enough that the 99th percentile is not that of the single slowest one.
const CHANGES: usize = 200;
/// The pause between two changes, per watcher: long enough that the events of one change do not delay the next.
const APART: Duration = Duration::from_micros(200);

/// Returns the latency of every (change, watcher) pair.
///
/// # Errors
/// When a watch breaks or a change does not arrive within 30 s.
pub(super) async fn run(peer: &Peer, path: &str, watchers: usize) -> anyhow::Result<Latencies> {
    // One thread for all watchers: several would wake each other for every event, on the cores that the server needs.
    let (peer, path) = (peer.clone(), path.to_owned());
    let alone = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(measure(&peer, &path, watchers))
    };
    tokio::task::spawn_blocking(alone).await?
}

async fn measure(peer: &Peer, path: &str, watchers: usize) -> anyhow::Result<Latencies> {
    // The watched objects are named by this prefix and a number.
    let prefix = format!("fanout-{watchers}-");
    let apart = APART * u32::try_from(watchers)?;
    let name = Finder::new(&format!(r#""name":"{prefix}"#)).into_owned();
    let (tell, mut received) = mpsc::unbounded_channel();
    let mut all = Vec::new();
    for watch in open(peer, path, watchers).await? {
        let (socket, tls) = watch.into_inner();
        tokio::spawn(receive(all.len(), socket, tell.clone()));
        all.push(Watcher { tls, text: Vec::new(), events: 0 });
    }
    let mut writer = peer.connect().await?;
    let (mut sent, mut delays) = (Vec::with_capacity(CHANGES), Latencies::default());
    for number in 0..CHANGES {
        sent.push(Instant::now());
        let body = format!(r#"{{"metadata":{{"name":"{prefix}{number}"}}}}"#);
        writer.call(Method::POST, path, JSON, Bytes::from(body)).await?;
        tokio::time::sleep(apart).await;
        while delays.count() < sent.len() * watchers {
            let next = tokio::time::timeout(Duration::from_secs(30), received.recv()).await;
            let (watcher, at, bytes) = next.ok().flatten().context("a watch lacks events after 30 s")?;
            let changes = sent.get(all[watcher].decrypt(&bytes, &name)?).context("an event came twice")?;
            changes.iter().for_each(|begin| delays.record(at.duration_since(*begin)));
        }
    }
    Ok(delays)
}

/// Passes on what a watcher reads from its socket, and when.
async fn receive(
    watcher: usize,
    mut socket: impl AsyncRead + Unpin,
    tell: mpsc::UnboundedSender<(usize, Instant, Vec<u8>)>,
) {
    let mut buffer = [0; 1024];
    while let Ok(length @ 1..) = socket.read(&mut buffer).await
        && tell.send((watcher, Instant::now(), buffer[..length].to_vec())).is_ok()
    {}
}

struct Watcher {
    tls: rustls::ClientConnection,
    /// The last line, while it is incomplete.
    text: Vec<u8>,
    events: usize,
}

impl Watcher {
    /// The numbers of the changes whose events, which are known by `name`, are complete with `bytes`.
    fn decrypt(&mut self, mut bytes: &[u8], name: &Finder<'_>) -> anyhow::Result<Range<usize>> {
        while !bytes.is_empty() {
            anyhow::ensure!(self.tls.read_tls(&mut bytes)? > 0, "a watch ended after {} events", self.events);
            let length = self.tls.process_new_packets()?.plaintext_bytes_to_read();
            self.tls.reader().take(length as u64).read_to_end(&mut self.text)?;
        }
        let (before, lines) = (self.events, memchr::memrchr(b'\n', &self.text).map_or(0, |end| end + 1));
        self.events += name.find_iter(self.text.drain(..lines).as_slice()).count();
        Ok(before..self.events)
    }
}

/// Opens watches on a collection. They end when the returned values are dropped.
///
/// # Errors
/// When the server refuses one.
pub(super) async fn open(peer: &Peer, path: &str, watchers: usize) -> anyhow::Result<Vec<Stream>> {
    let watch = format!("{path}?watch=true&resourceVersion={}", revision(peer, path).await?);
    let mut open = Vec::new();
    for _ in 0..watchers {
        open.push(peer.watch(&watch).await?);
    }
    Ok(open)
}

async fn revision(peer: &Peer, path: &str) -> anyhow::Result<String> {
    let body = peer.connect().await?.get(&format!("{path}?limit=1")).await?;
    let list: serde_json::Value = serde_json::from_slice(&body)?;
    let revision = list.pointer("/metadata/resourceVersion").and_then(serde_json::Value::as_str);
    Ok(revision.context("a list without a resourceVersion")?.to_owned())
}
