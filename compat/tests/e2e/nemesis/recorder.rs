//! Records all changes of a collection while they happen. No server need have them later: after a restart, its history
//! begins at its last snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use futures::{AsyncBufReadExt, TryStreamExt};
use litek8s_checker::history::{Event, Told, Version};
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::clients::Endpoint;
use super::watchers::{PAUSE, SILENCE, is_gone, read};
use super::{Arena, HEALING};

pub(super) struct Recorder {
    is_stopped: Arc<AtomicBool>,
    task: JoinHandle<Result<Vec<Event>>>,
}

impl Recorder {
    /// Records the changes after `from`. `content` gives the part of an object that is checked.
    pub(super) fn start(arena: &Arena, path: &str, from: Version, content: fn(&Value) -> String) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let log = Log { path: path.to_owned(), from, content, events: Vec::new() };
        let task = arena.inside.spawn(log.run(arena.servers.clone(), is_stopped.clone()));
        Self { is_stopped, task }
    }

    /// All changes up to now. The cluster must be whole.
    pub(super) async fn finish(self) -> Result<Vec<Event>> {
        self.is_stopped.store(true, Ordering::Relaxed);
        timeout(HEALING, self.task).await.context("no server gives the last changes")??
    }
}

struct Log {
    path: String,
    from: Version,
    content: fn(&Value) -> String,
    events: Vec<Event>,
}

impl Log {
    /// Stays with a server until that fails.
    async fn run(mut self, mut servers: Vec<Endpoint>, is_stopped: Arc<AtomicBool>) -> Result<Vec<Event>> {
        loop {
            let is_last = is_stopped.load(Ordering::Relaxed);
            match self.catch_up(&servers[0]).await {
                Ok(()) if is_last => return Ok(self.events),
                Ok(()) => {}
                Err(error) if is_gone(&error) => return Err(error.context(self.path)),
                Err(_) => {
                    servers.rotate_left(1);
                    sleep(PAUSE).await;
                }
            }
        }
    }

    async fn catch_up(&mut self, server: &Endpoint) -> Result<()> {
        let from = self.events.last().map_or(self.from, |event| event.version);
        // With a timeout, the watch ends after it has delivered everything.
        let path = format!("{}?watch=1&timeoutSeconds=1&resourceVersion={from}", self.path);
        let mut lines = timeout(SILENCE, server.stream(&path)).await??.lines();
        while let Some(line) = timeout(SILENCE, lines.try_next()).await?? {
            if let Told::Event(event) = read(&line, self.content)? {
                self.events.push(event);
            }
        }
        Ok(())
    }
}
