//! Records the Events of an agent or a controller. Recording never waits: Events are queued, and written in the
//! background, those of each object in order.

mod backlog;

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::Request;
use litek8s_protocol::event::{Correlator, Counted, EventType, Naming, Occurrence};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::Backoff;
use crate::FIELD_MANAGER;
use backlog::{Backlog, Write};

/// The events that may wait for room in the backlog; further ones are dropped. One decision can place more than a
/// thousand VIPs.
const QUEUE: usize = 2048;
/// The longest message in bytes: the limit of `events.k8s.io`.
const MAX_MESSAGE: usize = 1024;
/// How often an event is sent while the API does not answer, with which delays, and the time limit of one attempt.
const ATTEMPTS: usize = 12;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long queued events are still written after the last recorder is gone. No successor repeats them.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Records events; clones share the queue.
#[derive(Debug, Clone)]
pub struct Recorder {
    queue: mpsc::Sender<Queued>,
    /// The reporting component, unless it is an agent.
    controller: Option<&'static str>,
}

#[derive(Debug)]
enum Queued {
    Occurrence(Box<Occurrence>),
    /// The object with this UID is gone.
    Deletion(String),
}

/// Writes the queued events.
pub(crate) struct EventSink {
    /// The node of an agent.
    host: Option<String>,
    naming: Naming,
    queue: mpsc::Receiver<Queued>,
}

impl Recorder {
    /// The recorder of a node's agent. The client's driver runs the sink.
    pub(crate) fn new(node: &str) -> (Self, EventSink) {
        let (sender, queue) = mpsc::channel(QUEUE);
        let sink = EventSink { host: Some(node.to_owned()), naming: Naming::ByTime, queue };
        (Self { queue: sender, controller: None }, sink)
    }

    /// The recorder of a controller, which writes in a task of its own. After the last clone is dropped, the task
    /// writes what is still queued and ends.
    pub fn start(kube: kube::Client, controller: &'static str) -> Self {
        let (sender, queue) = mpsc::channel(QUEUE);
        tokio::spawn(EventSink { host: None, naming: Naming::ByContent, queue }.run(kube));
        Self { queue: sender, controller: Some(controller) }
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
        // Tools select the events of a pod's containers by this source.
        let agent = if object.kind.as_deref() == Some("Pod") { "kubelet" } else { FIELD_MANAGER };
        let component = self.controller.unwrap_or(agent).to_owned();
        let occurrence = Occurrence {
            component,
            object,
            type_,
            reason: reason.to_owned(),
            message,
            time: Timestamp::now(),
        };
        if self.queue.try_send(Queued::Occurrence(Box::new(occurrence))).is_err() {
            tracing::debug!(reason, "failed to queue event, dropping it");
        }
    }

    /// Frees the counts of the events of an object that is gone. Those that were recorded are still written.
    pub fn forget(&self, uid: &str) {
        // With a full queue they stay until newer ones take their place.
        let _ = self.queue.try_send(Queued::Deletion(uid.to_owned()));
    }
}

impl EventSink {
    pub(crate) async fn run(self, kube: kube::Client) {
        let Self { host, naming, mut queue } = self;
        let writer = Writer { kube, host, naming };
        let (mut correlator, mut backlog) = (Correlator::new(naming), Backlog::default());
        let mut writes = FuturesUnordered::new();
        let (mut is_drained, mut deadline) = (false, None);
        loop {
            while let Some(write) = backlog.begin() {
                writes.push(writer.write_or_drop(write));
            }
            if queue.is_closed() {
                deadline.get_or_insert_with(|| Instant::now() + FLUSH_TIMEOUT);
            }
            let is_flushing = deadline.is_some() && !writes.is_empty();
            tokio::select! {
                queued = queue.recv(), if !is_drained && !backlog.is_full() => match queued {
                    Some(Queued::Occurrence(occurrence)) => {
                        if let Some(counted) = correlator.count(&occurrence) {
                            backlog.push(occurrence, counted);
                        }
                    }
                    Some(Queued::Deletion(uid)) => correlator.forget(&uid),
                    None => is_drained = true,
                },
                Some(write) = writes.next() => backlog.finish(&write),
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if is_flushing => return,
                else => return,
            }
        }
    }
}

/// Sends single events to the API.
struct Writer {
    kube: kube::Client,
    host: Option<String>,
    naming: Naming,
}

impl Writer {
    async fn write_or_drop(&self, write: Write) -> Write {
        let Write { occurrence, counted, .. } = &write;
        if let Err(error) = self.write_with_retries(occurrence, counted).await {
            let (object, reason) = (occurrence.object.name.as_deref(), occurrence.reason.as_str());
            tracing::warn!(object, reason, %error, "failed to write event, dropping it");
        }
        write
    }

    async fn write_with_retries(&self, occurrence: &Occurrence, counted: &Counted) -> kube::Result<()> {
        let (mut backoff, mut attempt) = (BACKOFF, 1);
        loop {
            let written =
                tokio::time::timeout(TIMEOUT, self.write(occurrence, counted.clone(), attempt == 1)).await;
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
        &self,
        occurrence: &Occurrence,
        mut counted: Counted,
        is_first_attempt: bool,
    ) -> kube::Result<()> {
        let events = Request::new(format!("/api/v1/namespaces/{}/events", occurrence.namespace()));
        if counted.count > 1 {
            match self.patch(&events, occurrence, &counted).await {
                // The event has expired.
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                // The chart's agents may only create events.
                Err(kube::Error::Api(status)) if status.code == 403 => {
                    counted.name = format!("{}.{}", counted.name, counted.count);
                }
                patched => return patched,
            }
        }
        let event = occurrence.event(&counted, self.host.as_deref()).to_string();
        let request = events.create(&PostParams::default(), event.into_bytes());
        match self.kube.request_text(request.map_err(kube::Error::BuildRequest)?).await {
            Err(kube::Error::Api(status)) if status.code == 409 && self.naming == Naming::ByContent => {
                // The event is from an earlier process, unless an attempt whose response was lost created it. Reading
                // its count would require another permission.
                if is_first_attempt {
                    counted.count = counted.count.max(2);
                }
                self.patch(&events, occurrence, &counted).await
            }
            created => created.map(drop),
        }
    }

    async fn patch(&self, events: &Request, occurrence: &Occurrence, counted: &Counted) -> kube::Result<()> {
        let patch = Patch::Merge(occurrence.repetition(counted));
        let request = events.patch(&counted.name, &PatchParams::default(), &patch);
        self.kube.request_text(request.map_err(kube::Error::BuildRequest)?).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    /// Records one event of a controller. The API answers with these codes in turn, where 0 stands for a lost connection.
    /// The recorder is dropped after `lifetime`. Returns the method and the event's count of each request.
    async fn requests(codes: &'static [u16], lifetime: Duration) -> Vec<String> {
        let (sent, mut received) = mpsc::unbounded_channel();
        let mut codes = codes.iter().cycle();
        let api = tower::service_fn(move |request: http::Request<Body>| {
            let (sent, code, method) = (sent.clone(), *codes.next().unwrap(), request.method().clone());
            async move {
                let event: Value = serde_json::from_slice(&request.into_body().collect_bytes().await?)?;
                sent.send(format!("{method} {}", event["count"]))?;
                let response = http::Response::builder().status(code);
                Ok::<_, tower::BoxError>(
                    response.body(Body::from(serde_json::to_vec(&json!({"code": code}))?))?,
                )
            }
        });
        let recorder = Recorder::start(kube::Client::new(api, "default"), "controller");
        let object = ObjectReference { name: Some("web".to_owned()), ..ObjectReference::default() };
        recorder.record(object, EventType::Normal, "VipMoved", "");
        tokio::time::sleep(lifetime).await;
        drop(recorder);
        let mut requests = Vec::new();
        while let Some(request) = received.recv().await {
            requests.push(request);
        }
        requests
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_outlives_its_controller_and_a_short_outage() {
        assert_eq!(requests(&[201], Duration::ZERO).await, ["POST 1"]);
        assert_eq!(requests(&[0, 503, 201], Duration::ZERO).await, ["POST 1"; 3]);
        assert_eq!(requests(&[403], Duration::ZERO).await, ["POST 1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_outage_ends_the_attempts() {
        assert_eq!(requests(&[503], Duration::from_mins(10)).await, ["POST 1"; ATTEMPTS]);
        let start = Instant::now();
        requests(&[503], Duration::ZERO).await;
        assert_eq!(start.elapsed().as_secs(), FLUSH_TIMEOUT.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_does_not_count_as_a_repetition() {
        assert_eq!(requests(&[409, 200], Duration::ZERO).await, ["POST 1", "PATCH 2"]);
        assert_eq!(requests(&[0, 409, 200], Duration::ZERO).await, ["POST 1", "POST 1", "PATCH 1"]);
    }
}
