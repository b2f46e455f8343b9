//! Many clients that start a streaming list (KEP-3157) of a large collection at once: how long they take, and how much
//! they delay the watchers of another resource.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;
use http_body_util::BodyExt as _;

use crate::client::Target as Peer;
use crate::report::Report;
use crate::scenario::fanout;

/// How many clients list the large collection.
const CLIENTS: usize = 20;
/// How many clients watch the other resource.
const OTHERS: usize = 100;
/// The annotation of the bookmark that ends the initial events.
const END: &[u8] = b"k8s.io/initial-events-end";
/// How many of the last bytes received are searched for [`END`].
const TAIL: usize = 256;
/// Timeout for the initial events of one client.
const HANG: Duration = Duration::from_secs(120);

/// Measures both on the existing collection at `path`.
///
/// # Errors
/// When a watch breaks, or does not finish its initial events within [`HANG`].
pub(super) async fn run(report: &mut Report, peer: &Peer, path: &str) -> anyhow::Result<()> {
    let begin = Instant::now();
    let everything = async {
        let read = try_join_all((0..CLIENTS).map(|_| existing(peer, path))).await?;
        anyhow::Ok((begin.elapsed(), read))
    };
    let others = fanout::run(peer, "/api/v1/namespaces/default/secrets", OTHERS);
    let ((took, read), mut delays) = tokio::try_join!(everything, others)?;
    let mebibytes = read.iter().sum::<usize>() >> 20;
    let what = format!("{CLIENTS} clients watch a collection from its beginning, {mebibytes} MiB in all");
    report.add(what, took.as_secs_f64(), "s", None);
    let what = format!("watch delay p99 of another kind meanwhile, {OTHERS} watchers");
    report.add(what, delays.percentile(99), "ms", None);
    Ok(())
}

/// Reads the initial events of a watch and returns their size in bytes.
async fn existing(peer: &Peer, path: &str) -> anyhow::Result<usize> {
    let query =
        "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut connection = peer.connect().await?;
    let mut response = connection.send(Method::GET, &format!("{path}?{query}"), "", Bytes::new()).await?;
    ensure!(response.status().is_success(), "a watch with initial events: {}", response.status());
    let (mut length, mut last) = (0, Vec::new());
    let reading = async {
        while let Some(frame) = response.frame().await {
            let frame = frame?;
            let data = frame.data_ref().map_or(&[][..], |data| &data[..]);
            length += data.len();
            // The annotation may be split between two frames, so the end of the previous frame is kept.
            last.extend_from_slice(&data[data.len().saturating_sub(TAIL)..]);
            if last.windows(END.len()).any(|window| window == END) {
                return Ok(());
            }
            last.drain(..last.len().saturating_sub(TAIL));
        }
        bail!("the watch ended before everything was told")
    };
    tokio::time::timeout(HANG, reading).await.context("a watch tells no end of what is there")??;
    Ok(length)
}
