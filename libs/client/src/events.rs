//! The one recorder of an agent's events. Recording never waits: events are queued, and written by the client's
//! driver, those of each object in order.

mod backlog;
mod correlate;

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::Request;
use serde_json::json;
use tokio::sync::mpsc;

use crate::Backoff;
use crate::FIELD_MANAGER;
use backlog::{Backlog, Write};
use correlate::{Correlator, Counted};

/// The events that may wait for room in the backlog; further ones are dropped.
const QUEUE: usize = 1024;
/// The longest message in bytes: the limit of `events.k8s.io`.
const MAX_MESSAGE: usize = 1024;
/// How often an event is sent while the API does not answer, with which delays, and the time limit of one attempt.
const ATTEMPTS: usize = 12;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
const TIMEOUT: Duration = Duration::from_secs(10);

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    /// Progress.
    Normal,
    /// Something that may need attention.
    Warning,
}

/// Records events; clones share the queue.
#[derive(Debug, Clone)]
pub struct Recorder(mpsc::Sender<Queued>);

#[derive(Debug)]
enum Queued {
    Occurrence(Box<Occurrence>),
    /// The object with this UID is gone.
    Deletion(String),
}

#[derive(Debug)]
struct Occurrence {
    object: ObjectReference,
    type_: EventType,
    reason: String,
    message: String,
    time: Timestamp,
}

/// Writes the queued events.
pub(crate) struct EventSink {
    node: String,
    queue: mpsc::Receiver<Queued>,
}

impl Recorder {
    pub(crate) fn new(node: &str) -> (Self, EventSink) {
        let (sender, queue) = mpsc::channel(QUEUE);
        (Self(sender), EventSink { node: node.to_owned(), queue })
    }

    /// Records an event about `object`. A repetition raises the count of the first one. Of one object and reason, 25
    /// events are written at once and then one in five minutes. `message` is cut at 1,024 bytes.
    pub fn record(
        &self,
        object: ObjectReference,
        type_: EventType,
        reason: &str,
        message: impl Into<String>,
    ) {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MAX_MESSAGE));
        let occurrence =
            Occurrence { object, type_, reason: reason.to_owned(), message, time: Timestamp::now() };
        if self.0.try_send(Queued::Occurrence(Box::new(occurrence))).is_err() {
            tracing::debug!(reason, "failed to queue event, dropping it");
        }
    }

    /// Frees the counts of the events of an object that is gone. Those that were recorded are still written.
    pub fn forget(&self, uid: &str) {
        // With a full queue they stay until newer ones take their place.
        let _ = self.0.try_send(Queued::Deletion(uid.to_owned()));
    }
}

impl EventSink {
    pub(crate) async fn run(mut self, kube: kube::Client) {
        let (mut correlator, mut backlog) = (Correlator::default(), Backlog::default());
        let mut writes = FuturesUnordered::new();
        loop {
            while let Some(write) = backlog.begin() {
                writes.push(write_or_drop(&kube, &self.node, write));
            }
            tokio::select! {
                Some(queued) = self.queue.recv(), if !backlog.is_full() => match queued {
                    Queued::Occurrence(occurrence) => {
                        if let Some(counted) = correlator.count(&occurrence) {
                            backlog.push(occurrence, counted);
                        }
                    }
                    Queued::Deletion(uid) => correlator.forget(&uid),
                },
                Some(write) = writes.next() => backlog.finish(&write),
                else => return,
            }
        }
    }
}

async fn write_or_drop(kube: &kube::Client, node: &str, write: Write) -> Write {
    let Write { occurrence, counted, .. } = &write;
    if let Err(error) = write_with_retries(kube, node, occurrence, counted).await {
        let (object, reason) = (occurrence.object.name.as_deref(), occurrence.reason.as_str());
        tracing::warn!(object, reason, %error, "failed to write event, dropping it");
    }
    write
}

async fn write_with_retries(
    kube: &kube::Client,
    node: &str,
    occurrence: &Occurrence,
    counted: &Counted,
) -> kube::Result<()> {
    let (mut backoff, mut attempt) = (BACKOFF, 1);
    loop {
        let written = tokio::time::timeout(TIMEOUT, write(kube, node, occurrence, counted)).await;
        match written.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into()))) {
            Ok(()) => return Ok(()),
            // An earlier attempt has arrived after all (409), or the namespace is gone or going.
            Err(kube::Error::Api(status))
                if matches!(status.code, 404 | 409) || status.message.contains("being terminated") =>
            {
                return Ok(());
            }
            Err(kube::Error::Api(status)) if status.code < 500 && status.code != 429 => {
                return Err(kube::Error::Api(status));
            }
            Err(error) if attempt == ATTEMPTS => return Err(error),
            Err(_) => attempt += 1,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn write(
    kube: &kube::Client,
    node: &str,
    occurrence: &Occurrence,
    counted: &Counted,
) -> kube::Result<()> {
    let Occurrence { object, type_, reason, time, .. } = occurrence;
    let namespace = object.namespace.as_deref().filter(|name| !name.is_empty()).unwrap_or("default");
    let events = Request::new(format!("/api/v1/namespaces/{namespace}/events"));
    let mut name = counted.name.clone();
    if counted.count > 1 {
        let patch = json!({"count": counted.count, "lastTimestamp": Time(*time), "message": counted.message});
        let request = events.patch(&name, &PatchParams::default(), &Patch::Merge(patch));
        match kube.request_text(request.map_err(kube::Error::BuildRequest)?).await {
            // The event has expired.
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            // The chart's agents may only create events.
            Err(kube::Error::Api(status)) if status.code == 403 => name = format!("{name}.{}", counted.count),
            patched => return patched.map(drop),
        }
    }
    // Tools select the events of a pod's containers by this source.
    let component = if object.kind.as_deref() == Some("Pod") { "kubelet" } else { FIELD_MANAGER };
    let type_ = match type_ {
        EventType::Normal => "Normal",
        EventType::Warning => "Warning",
    };
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": name, "namespace": namespace},
        "involvedObject": object, "type": type_, "reason": reason, "message": counted.message,
        "count": counted.count, "firstTimestamp": Time(counted.first), "lastTimestamp": Time(*time),
        "source": {"component": component, "host": node}, "reportingComponent": component, "reportingInstance": node,
    });
    let request = events.create(&PostParams::default(), event.to_string().into_bytes());
    kube.request_text(request.map_err(kube::Error::BuildRequest)?).await.map(drop)
}
