//! Fan-out latency: how long a change takes from the writer's request until each of many watchers has read the event.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use http::Method;
use memchr::memmem::Finder;
use tokio::io::AsyncReadExt as _;

use crate::client::{Stream, Target as Peer};
use crate::latency::Latencies;
use crate::scenario::api::JSON;

/// How many changes are made: enough that the 99th percentile is not that of the single slowest one.
const CHANGES: usize = 100;
/// The pause between two changes, per watcher: long enough that the events of one change do not delay the next.
const APART: Duration = Duration::from_micros(200);

/// Returns the latency of every (change, watcher) pair.
///
/// # Errors
/// When a watch breaks or a change does not arrive within 30 s.
pub(super) async fn run(peer: &Peer, path: &str, watchers: usize) -> anyhow::Result<Latencies> {
    // The watched objects are named by this prefix and a number.
    let prefix = format!("fanout-{watchers}-");
    let apart = APART * u32::try_from(watchers)?;
    let name = Arc::new(Finder::new(&format!(r#""name":"{prefix}"#)).into_owned());
    let watches = open(peer, path, watchers).await?.into_iter();
    let tasks: Vec<_> = watches.map(|watch| tokio::spawn(arrivals(watch, name.clone()))).collect();
    let mut writer = peer.connect().await?;
    let mut sent = Vec::with_capacity(CHANGES);
    for number in 0..CHANGES {
        sent.push(Instant::now());
        let body = format!(r#"{{"metadata":{{"name":"{prefix}{number}"}}}}"#);
        writer.call(Method::POST, path, JSON, Bytes::from(body)).await?;
        tokio::time::sleep(apart).await;
    }
    let mut delays = Latencies::default();
    for task in tasks {
        let ended = tokio::time::timeout(Duration::from_secs(30), task).await;
        let (arrived, _watch) = ended.context("a watch lacks events after 30 s")???;
        arrived.iter().zip(&sent).for_each(|(at, begin)| delays.record(at.duration_since(*begin)));
    }
    Ok(delays)
}

/// When the event of each change, which is known by `name`, was read. The watch is returned open, because closing it
/// would delay the last event of others.
async fn arrivals(mut watch: Stream, name: Arc<Finder<'static>>) -> anyhow::Result<(Vec<Instant>, Stream)> {
    let (mut arrived, mut buffer) = (Vec::with_capacity(CHANGES), Vec::with_capacity(1024));
    while arrived.len() < CHANGES {
        anyhow::ensure!(
            watch.read_buf(&mut buffer).await? > 0,
            "a watch ended after {} events",
            arrived.len()
        );
        let lines = memchr::memrchr(b'\n', &buffer).map_or(0, |end| end + 1);
        arrived.extend(name.find_iter(&buffer[..lines]).map(|_| Instant::now()));
        buffer.drain(..lines);
    }
    Ok((arrived, watch))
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
