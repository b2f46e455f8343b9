//! Watches of all objects. When a server ends a watch or falls silent, the watch is resumed at the next server.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::{AsyncBufReadExt, TryStreamExt};
use litek8s_checker::history::{Event, Kind, Told, Version, Watch};
use serde_json::Value;

use super::clients::{Endpoint, version_of};

/// The object whose creation ends all watches.
pub(crate) const LAST: &str = "object-last";
/// The common prefix of the objects' names.
const PREFIX: &str = "object-";
/// How long a server may be silent. Objects change all the time, and servers send bookmarks.
pub(super) const SILENCE: Duration = Duration::from_secs(5);
/// The prefix of the error for a version that is no longer available (410 Gone).
const GONE: &str = "410";
/// The pause before the next server is tried.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// Watches from a version until [`LAST`] is created, starting at the first endpoint of `circle`.
pub(crate) async fn watch(name: String, path: String, circle: Vec<Endpoint>, from: Version) -> Result<Watch> {
    let mut watch = Watch { name, from, until: 0, told: Vec::new() };
    let mut at = from;
    for endpoint in circle.iter().cycle() {
        match follow(endpoint, &path, &mut at, &mut watch.told).await {
            Ok(true) => break,
            Ok(false) => {}
            // The history no longer contains this version, which must not happen within minutes.
            Err(error) if is_gone(&error) => return Err(error.context(watch.name)),
            // The events so far are kept, and the next server continues from there.
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
    watch.until = at;
    Ok(watch)
}

/// Reads the events of one server. Returns true after the last one.
async fn follow(endpoint: &Endpoint, path: &str, at: &mut Version, told: &mut Vec<Told>) -> Result<bool> {
    let path = format!("{path}?watch=1&allowWatchBookmarks=true&resourceVersion={at}");
    let mut lines = tokio::time::timeout(SILENCE, endpoint.stream(&path)).await??.lines();
    while let Some(line) = tokio::time::timeout(SILENCE, lines.try_next()).await?? {
        let now = read(&line, content)?;
        *at = match &now {
            Told::Event(event) => event.version,
            Told::Bookmark(version) => *version,
        };
        let last = matches!(&now, Told::Event(event) if event.key == LAST);
        if !matches!(&now, Told::Event(event) if !event.key.starts_with(PREFIX)) {
            told.push(now);
        }
        if last {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn is_gone(error: &anyhow::Error) -> bool {
    error.to_string().starts_with(GONE)
}

/// The part of a ConfigMap that the checker compares.
pub(super) fn content(object: &Value) -> String {
    object["data"]["content"].as_str().unwrap_or_default().to_owned()
}

pub(super) fn read(line: &str, content: fn(&Value) -> String) -> Result<Told> {
    let event: Value = serde_json::from_str(line)?;
    let object = &event["object"];
    let kind = match event["type"].as_str().unwrap_or_default() {
        "ADDED" => Kind::Added,
        "MODIFIED" => Kind::Modified,
        "DELETED" => Kind::Deleted,
        "BOOKMARK" => {
            return Ok(Told::Bookmark(version_of(object).context("a bookmark without a version")?));
        }
        _ if object["code"] == 410 => bail!("{GONE}: {line}"),
        _ => bail!("{line}"),
    };
    let version = version_of(object).context("an event without a version")?;
    let key = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    Ok(Told::Event(Event { version, kind, key, content: content(object) }))
}
