//! Fan-out latency: how long a change takes from the writer's request until each of many watchers has read the event.

use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::mpsc;

use crate::client::{Connection, Target as Peer};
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
    let (seen, mut arrivals) = mpsc::channel(CHANGES * watchers);
    let watch = format!("{path}?watch=true&resourceVersion={}", revision(peer, path).await?);
    let mut tasks = Vec::new();
    for _ in 0..watchers {
        let mut connection = peer.connect().await?;
        let mut body = connection.send(Method::GET, &watch, "", Bytes::new()).await?.into_body();
        let (seen, prefix) = (seen.clone(), prefix.clone());
        tasks.push(tokio::spawn(async move {
            // Dropping the connection would end its watch.
            let _connection = connection;
            let mut buffer = Vec::new();
            while let Some(Ok(frame)) = body.frame().await {
                let now = Instant::now();
                buffer.extend_from_slice(frame.data_ref().map_or(&[][..], |data| &data[..]));
                while let Some(end) = buffer.iter().position(|&byte| byte == b'\n') {
                    let line: Vec<u8> = buffer.drain(..=end).collect();
                    if let Some(number) = number(&line, prefix.as_bytes())
                        && seen.send((number, now)).await.is_err()
                    {
                        return;
                    }
                }
            }
        }));
    }
    let mut writer = peer.connect().await?;
    let mut sent = Vec::with_capacity(CHANGES);
    for number in 0..CHANGES {
        sent.push(Instant::now());
        let body = format!(r#"{{"metadata":{{"name":"{prefix}{number}"}}}}"#);
        writer.call(Method::POST, path, JSON, Bytes::from(body)).await?;
        tokio::time::sleep(apart).await;
    }
    let mut delays = Latencies::default();
    while delays.count() < CHANGES * watchers {
        let (number, at) = tokio::time::timeout(Duration::from_secs(30), arrivals.recv())
            .await
            .with_context(|| format!("{} of {} events after 30 s", delays.count(), CHANGES * watchers))?
            .context("every watch ended")?;
        let begin: &Instant = sent.get(number).context("an event of an object nobody wrote")?;
        delays.record(at.duration_since(*begin));
    }
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
    Ok(delays)
}

/// Opens watches on a collection that does not change. They end when the returned values are dropped.
///
/// # Errors
/// When the server refuses one.
pub(super) async fn quiet(
    peer: &Peer,
    path: &str,
    watchers: usize,
) -> anyhow::Result<Vec<(Connection, Incoming)>> {
    let watch = format!("{path}?watch=true&resourceVersion={}", revision(peer, path).await?);
    let mut open = Vec::new();
    for _ in 0..watchers {
        let mut connection = peer.connect().await?;
        let body = connection.send(Method::GET, &watch, "", Bytes::new()).await?.into_body();
        open.push((connection, body));
    }
    Ok(open)
}

async fn revision(peer: &Peer, path: &str) -> anyhow::Result<String> {
    let body = peer.connect().await?.get(&format!("{path}?limit=1")).await?;
    let list: serde_json::Value = serde_json::from_slice(&body)?;
    let revision = list.pointer("/metadata/resourceVersion").and_then(serde_json::Value::as_str);
    Ok(revision.context("a list without a resourceVersion")?.to_owned())
}

fn number(line: &[u8], prefix: &[u8]) -> Option<usize> {
    let at = line.windows(prefix.len()).position(|window| window == prefix)? + prefix.len();
    let digits = line[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&line[at..at + digits]).ok()?.parse().ok()
}
