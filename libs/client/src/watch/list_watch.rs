//! Lists a collection, then watches it from that version on, and starts again when the version is too old. It retries
//! for ever and yields objects as JSON text. In a new session it catches up without a list, if the server can do that.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, bail};
use futures::{AsyncBufRead, AsyncBufReadExt, TryStreamExt};
use http::HeaderValue;
use http_body_util::BodyExt;
use kube::api::{ListParams, WatchParams};
use kube::client::Body;
use kube::core::{Request, Status};
use kube::runtime::watcher::Event;
use litek8s_daemon::backoff::jitter;
use litek8s_protocol::watch::{
    CATCH_UP_HEADER, DELTA_EVENT, HISTORY_HEADER, KEEPALIVE_HEADER, NODE_VIEW_HEADER,
    OMIT_MANAGED_FIELDS_HEADER,
};
use serde::Deserialize;
use tokio::time::Instant;

use super::node_view::NodeView;
use super::{Selector, split};
use crate::Backoff;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));
/// The objects on a page of a list: as many as client-go asks for.
const PAGE_SIZE: u32 = 500;
/// The range of the time after which the server ends a watch. It is below the transport's read timeout, because a
/// server need not send bookmarks. A litek8s server sends keepalives instead, and ends the watch much later.
const WATCH_TIMEOUT: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(80));
/// A watch that ends sooner than this, without an event, counts as failed.
const MIN_WATCH: Duration = Duration::from_secs(1);

/// The objects of one kind that a selector selects.
pub(super) struct Collection {
    pub(super) kube: kube::Client,
    pub(super) kind: String,
    pub(super) path: String,
    pub(super) selector: Selector,
}

/// One page of a list.
pub(super) struct Page {
    pub(super) items: Vec<String>,
    pub(super) continue_token: Option<String>,
    resource_version: String,
}

/// What is read of a list before its kind matters.
#[derive(Deserialize)]
struct Head {
    metadata: Position,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Position {
    resource_version: String,
    #[serde(rename = "continue")]
    continue_token: Option<String>,
}

#[derive(Deserialize)]
struct WatchEvent {
    #[serde(rename = "type")]
    type_: String,
    object: EventObject,
}

/// The `Status` of an error has no resourceVersion.
#[derive(Deserialize)]
struct EventObject {
    metadata: Option<EventMetadata>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EventMetadata {
    resource_version: Option<String>,
}

impl Collection {
    pub(super) async fn page(
        &self,
        continue_token: Option<String>,
        view: Option<&NodeView>,
    ) -> kube::Result<Page> {
        let params = ListParams {
            field_selector: self.selector.fields.clone(),
            label_selector: self.selector.labels.clone(),
            limit: Some(PAGE_SIZE),
            continue_token,
            ..ListParams::default()
        };
        let request = Request::new(&self.path).list(&params).map_err(kube::Error::BuildRequest)?;
        let list = self.kube.request_text(with_view(request, view)).await?;
        let Head { metadata } = serde_json::from_str(&list).map_err(kube::Error::SerdeError)?;
        Ok(Page {
            items: split::items(&list).into_iter().map(str::to_owned).collect(),
            continue_token: metadata.continue_token.filter(|token| !token.is_empty()),
            resource_version: metadata.resource_version,
        })
    }

    /// Opens a watch. Also returns the server's [`HISTORY_HEADER`].
    async fn watch(
        &self,
        resource_version: &str,
        view: Option<&NodeView>,
        catches_up: bool,
    ) -> kube::Result<(Lines, Option<HeaderValue>)> {
        let params = WatchParams {
            field_selector: self.selector.fields.clone(),
            label_selector: self.selector.labels.clone(),
            timeout: u32::try_from(jitter(WATCH_TIMEOUT.0, WATCH_TIMEOUT.1).as_secs()).ok(),
            ..WatchParams::default()
        };
        let request = Request::new(&self.path).watch(&params, resource_version);
        let mut request = with_view(request.map_err(kube::Error::BuildRequest)?, view);
        let catch_up = catches_up.then_some(CATCH_UP_HEADER);
        for header in [KEEPALIVE_HEADER, OMIT_MANAGED_FIELDS_HEADER].into_iter().chain(catch_up) {
            request.headers_mut().insert(header, HeaderValue::from_static("true"));
        }
        let (mut head, body) = self.kube.send(request.map(Body::from)).await?.into_parts();
        if head.status.is_client_error() || head.status.is_server_error() {
            let text = body.collect().await?.to_bytes();
            // A proxy's answer is no Status.
            let status = serde_json::from_slice(&text).unwrap_or_else(|_| {
                Status::failure(String::from_utf8_lossy(&text).trim(), "").with_code(head.status.as_u16())
            });
            return Err(kube::Error::Api(status.boxed()));
        }
        let lines = body.into_data_stream().map_err(std::io::Error::other).into_async_read();
        Ok((Box::pin(lines), head.headers.remove(HISTORY_HEADER)))
    }
}

fn with_view(mut request: http::Request<Vec<u8>>, view: Option<&NodeView>) -> http::Request<Vec<u8>> {
    if let Some(reader) = view.and_then(NodeView::header) {
        request.headers_mut().insert(NODE_VIEW_HEADER, reader);
    }
    request
}

type Lines = Pin<Box<dyn AsyncBufRead + Send>>;

enum State {
    /// A list is due.
    Start,
    Listing {
        continue_token: Option<String>,
    },
    /// A watch from `resource_version` is due.
    Resuming,
    Watching {
        lines: Lines,
        since: Instant,
        had_events: bool,
    },
}

/// What the servers have said in [`HISTORY_HEADER`] since the last list.
#[derive(PartialEq, Eq)]
enum History {
    NotWatchedYet,
    Same(HeaderValue),
    /// A server has said nothing, or the servers have differed.
    Unknown,
}

/// The endless sequence of a collection's events.
pub(super) struct ListWatch {
    collection: Collection,
    node_view: Option<NodeView>,
    state: State,
    resource_version: String,
    history: History,
    /// Whether the next bookmark ends the backlog of a new session.
    catching_up: bool,
    ready: VecDeque<Event<String>>,
    /// Only a watch that works resets it. A list that succeeds does not.
    backoff: Backoff,
    failing: bool,
}

impl ListWatch {
    pub(super) fn new(collection: Collection) -> Self {
        Self {
            node_view: collection.selector.node_view.clone().map(NodeView::new),
            collection,
            state: State::Start,
            resource_version: String::new(),
            history: History::NotWatchedYet,
            catching_up: false,
            ready: VecDeque::new(),
            backoff: BACKOFF,
            failing: false,
        }
    }

    /// Continues with the client of a new session, also after [`Self::next`] was cancelled. What follows is either a list,
    /// or the changes since the last event. Both end with `InitDone`, and are then equally current.
    pub(super) fn resume(&mut self, kube: kube::Client) {
        self.collection.kube = kube;
        self.catching_up = matches!(self.history, History::Same(_))
            && matches!(self.state, State::Resuming | State::Watching { .. })
            && self.ready.is_empty();
        self.state = if self.catching_up { State::Resuming } else { State::Start };
        self.ready.clear();
        self.backoff.reset();
        self.node_view.iter_mut().for_each(NodeView::retry_deltas);
    }

    /// The next event. Not cancel-safe.
    pub(super) async fn next(&mut self) -> Event<String> {
        loop {
            match self.try_next().await {
                Ok(event) => return event,
                Err(error) => self.failed(&error),
            }
            tokio::time::sleep(self.backoff.next_delay()).await;
        }
    }

    /// The next event, or the first failure, after which only a new `ListWatch` goes on. Not cancel-safe.
    pub(super) async fn try_next(&mut self) -> anyhow::Result<Event<String>> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            self.step().await?;
        }
    }

    async fn step(&mut self) -> anyhow::Result<()> {
        match &mut self.state {
            State::Start => {
                self.ready.push_back(Event::Init);
                (self.history, self.catching_up) = (History::NotWatchedYet, false);
                self.node_view.iter_mut().for_each(NodeView::clear);
                self.state = State::Listing { continue_token: None };
            }
            State::Listing { continue_token } => {
                let page = self.collection.page(continue_token.take(), self.node_view.as_ref()).await?;
                let items = page.items.into_iter().filter_map(|json| match &mut self.node_view {
                    Some(view) => view.apply(&json),
                    None => Some(json),
                });
                self.ready.extend(items.map(Event::InitApply));
                *continue_token = page.continue_token;
                if continue_token.is_none() {
                    self.ready.push_back(Event::InitDone);
                    (self.state, self.resource_version) = (State::Resuming, page.resource_version);
                }
            }
            State::Resuming => {
                self.ready.shrink_to_fit();
                let view = self.node_view.as_ref();
                let (lines, history) =
                    self.collection.watch(&self.resource_version, view, self.catching_up).await?;
                let history = history.map_or(History::Unknown, History::Same);
                let is_same = self.history == History::NotWatchedYet || self.history == history;
                self.history = if is_same { history } else { History::Unknown };
                if self.catching_up && !is_same {
                    self.state = State::Start;
                    return Ok(());
                }
                self.state = State::Watching { lines, since: Instant::now(), had_events: false };
                if std::mem::take(&mut self.failing) {
                    tracing::info!(kind = self.collection.kind, "watching again");
                }
            }
            State::Watching { lines, since, had_events } => {
                let mut line = String::new();
                let read = lines.read_line(&mut line).await;
                let has_worked = *had_events || since.elapsed() >= MIN_WATCH;
                if has_worked {
                    self.backoff.reset();
                }
                read?;
                // A last line that is cut off comes again with the next watch.
                if line.ends_with('\n') {
                    *had_events = true;
                    return self.read(&line);
                }
                self.state = State::Resuming;
                if !has_worked {
                    tokio::time::sleep(self.backoff.next_delay()).await;
                }
            }
        }
        Ok(())
    }

    fn read(&mut self, line: &str) -> anyhow::Result<()> {
        if line.trim().is_empty() {
            return Ok(());
        }
        // Resuming would only bring the same line again.
        let watching = std::mem::replace(&mut self.state, State::Start);
        let (type_, resource_version) = match split::head(line) {
            Some((type_, resource_version)) => (type_.to_owned(), Some(resource_version.to_owned())),
            None => {
                let WatchEvent { type_, object } =
                    serde_json::from_str(line).context("a line of the response is not a watch event")?;
                (type_, object.metadata.and_then(|it| it.resource_version))
            }
        };
        let object = split::object(line).context("a watch event has no object")?;
        match (type_.as_str(), &mut self.node_view) {
            ("ADDED" | "MODIFIED", None) => self.ready.push_back(Event::Apply(object.to_owned())),
            ("DELETED", None) => self.ready.push_back(Event::Delete(object.to_owned())),
            ("ADDED" | "MODIFIED", Some(view)) => self.ready.extend(view.apply(object).map(Event::Apply)),
            ("DELETED", Some(view)) => self.ready.push_back(Event::Delete(view.delete(object))),
            (DELTA_EVENT, Some(view)) => self.ready.push_back(Event::Apply(view.apply_delta(object)?)),
            ("BOOKMARK", _) => {
                self.ready.extend(std::mem::take(&mut self.catching_up).then_some(Event::InitDone))
            }
            ("ERROR", _) => {
                let status: Status = serde_json::from_str(object)?;
                self.state = watching;
                bail!(kube::Error::Api(status.boxed()));
            }
            (other, _) => bail!("a watch event has the unknown type {other:?}"),
        }
        self.resource_version = resource_version.context("a watch event has no resourceVersion")?;
        self.state = watching;
        Ok(())
    }

    fn failed(&mut self, error: &anyhow::Error) {
        let status = match error.downcast_ref() {
            Some(kube::Error::Api(status)) => Some(status),
            Some(_) | None => None,
        };
        let code = status.map(|status| status.code);
        // The version is too old, or newer than any the server has, as after a restore. Any other 504 is a timeout of an
        // overloaded server or of a proxy, which a list would only make worse.
        let is_unusable = code == Some(410)
            || status.is_some_and(|status| status.message.contains("Too large resource version"));
        self.state = match self.state {
            State::Resuming | State::Watching { .. } if !is_unusable => State::Resuming,
            State::Start | State::Listing { .. } | State::Resuming | State::Watching { .. } => State::Start,
        };
        let Collection { kind, selector, .. } = &self.collection;
        let (namespace, fields) = (selector.namespace.as_deref(), selector.fields.as_deref());
        if code == Some(410) || std::mem::replace(&mut self.failing, true) {
            tracing::debug!(kind, namespace, fields, %error, "failed to watch objects, retrying");
        } else {
            // The installer selects the warnings that it shows by `retry` and `reason`.
            let reason = (code == Some(404)).then_some("KindNotServed");
            tracing::warn!(retry = true, reason, kind, namespace, fields, %error, "failed to watch objects, retrying");
        }
    }
}
