//! Clients that each use one endpoint. They write and read a few objects as fast as these are answered, and record what
//! they observe.

use std::error::Error;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kube::Client;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::Status;
use litek8s_checker::history::{Answer, List, Operation, Request, Time, Version};
use serde_json::{Value, json};

use super::connection::{Connection, SERVER_NAME, Target};

/// The number of objects. It is small, so that the clients compete for them.
const OBJECTS: u64 = 8;
/// The time limit for an answer of a single server, which may hang, and for one through the load balancer, which avoids
/// such a server. Both are ten times the target.
const PATIENCE: Duration = Duration::from_secs(5);
const BALANCED: Duration = Duration::from_secs(20);
/// The pause between two requests. It limits the history to a few hundred operations for each object, which the checker
/// can handle.
const PAUSE: Duration = Duration::from_millis(40);
/// One of this many requests is a list.
const LISTS: u64 = 12;

/// A server, or the load balancer in front of all servers.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) name: String,
    /// Whether the same server answers every request.
    pub(crate) one_server: bool,
    client: Client,
    target: Target,
    done: Arc<AtomicUsize>,
}

impl Endpoint {
    /// The endpoint in the kubeconfig, or another server of the same cluster.
    pub(crate) async fn new(name: &str, kubeconfig: &Path, server: Option<&str>) -> Result<Self> {
        let mut file = Kubeconfig::read_from(kubeconfig)?;
        for cluster in file.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
            cluster.server = server.map(str::to_owned).or(cluster.server.take());
        }
        let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
        config.tls_server_name = Some(SERVER_NAME.to_owned());
        config.connect_timeout = Some(Duration::from_secs(2));
        config.read_timeout = Some(Duration::from_secs(60));
        // A repeated request would appear as a single operation in the history.
        config.default_retry = false;
        let (target, client) = (Target::of(&config)?, Client::try_from(config)?);
        Ok(Self { name: name.to_owned(), one_server: server.is_some(), client, target, done: Arc::default() })
    }

    /// The number of writes acknowledged by this endpoint.
    pub(crate) fn done(&self) -> usize {
        self.done.load(Ordering::Relaxed)
    }

    /// Counts a write that this endpoint has acknowledged.
    pub(crate) fn count_write(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    /// Sends a request and waits for its answer, with a time limit.
    pub(crate) async fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, Answer> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(body);
        let Ok(request) = request else { return Err(Answer::Refused) };
        match tokio::time::timeout(self.timeout(), self.client.request_text(request)).await {
            Ok(Ok(text)) => serde_json::from_str(&text).map_err(|_| Answer::Unknown),
            Ok(Err(kube::Error::Api(status))) => Err(failure(&status)),
            Ok(Err(error)) if was_refused(&error) => Err(Answer::Refused),
            Ok(Err(_)) | Err(_) => Err(Answer::Unknown),
        }
    }

    fn timeout(&self) -> Duration {
        if self.one_server { PATIENCE } else { BALANCED }
    }

    /// Replaces an object through `connection`, which is opened if there is none. Blocks.
    pub(super) fn put(&self, connection: &mut Option<Connection>, path: &str, json: &str) -> Answer {
        let Ok(mut open) = connection.take().map_or_else(|| self.target.connect(self.timeout()), Ok) else {
            return Answer::Refused;
        };
        let Ok((code, body)) = open.put(path, json) else { return Answer::Unknown };
        *connection = Some(open);
        if code != 200 {
            return serde_json::from_str::<Status>(&body).map_or(Answer::Unknown, |status| failure(&status));
        }
        let version = body.split_once(r#""resourceVersion":""#).and_then(|(_, rest)| rest.split_once('"'));
        Answer::Done(version.and_then(|(version, _)| version.parse().ok()), None)
    }

    /// A response without an end, to be read line by line.
    pub(crate) async fn stream(
        &self,
        path: &str,
    ) -> Result<impl futures::AsyncBufRead + Unpin + use<>, kube::Error> {
        let request = http::Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
        self.client.request_stream(request).await.map(Box::pin)
    }
}

fn failure(status: &Status) -> Answer {
    match (status.code, status.reason.as_str()) {
        (404, _) => Answer::NotFound,
        (409, "AlreadyExists") => Answer::Exists,
        (409, _) => Answer::Conflict,
        // As documented in docs/differences.md, these requests had no effect.
        (429 | 507, _) => Answer::Refused,
        (503, _) if status.details.as_ref().is_some_and(|told| told.retry_after_seconds > 0) => {
            Answer::Refused
        }
        _ => Answer::Unknown,
    }
}

/// Whether the connection was refused, so that nothing was sent.
fn was_refused(error: &kube::Error) -> bool {
    std::iter::successors(Some(error as &dyn Error), |&error| error.source()).any(|error| {
        let error = error.downcast_ref::<std::io::Error>();
        error.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
}

/// The observations of one client.
#[derive(Debug, Default)]
pub(crate) struct Saw {
    pub(crate) operations: Vec<Operation>,
    pub(crate) lists: Vec<List>,
}

/// The ConfigMaps in one namespace, with the clock that all their clients use.
#[derive(Debug, Clone)]
pub(crate) struct Objects {
    pub(crate) path: String,
    pub(crate) clock: Instant,
}

impl Objects {
    /// Sends random requests until `end` is set. The session's number is also the random seed.
    pub(crate) async fn work(self, at: Endpoint, session: u32, end: Arc<AtomicBool>) -> Saw {
        let mut saw = Saw::default();
        let mut random = u64::from(session).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut last: Option<Version> = None;
        for number in 0_u64.. {
            if end.load(Ordering::Relaxed) {
                break;
            }
            // xorshift64 (Marsaglia, 2003)
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            if random % LISTS == 0 {
                let asked = (random >> 8 & 1 == 1).then_some(0);
                saw.lists.extend(self.list(&at, asked).await.ok());
            } else {
                let key = format!("object-{}", random >> 16 & (OBJECTS - 1));
                let content = format!("{session}-{number}");
                let wanted = last.filter(|_| random >> 32 & 1 == 1);
                let request = match random >> 40 & 15 {
                    0..=2 => Request::Create(content),
                    3..=6 => Request::Update(content, wanted),
                    7 => Request::Delete(wanted),
                    // Through the load balancer, a read of any version may return older state than this client has
                    // already seen at another server.
                    8..=11 if at.one_server => Request::GetAny,
                    _ => Request::Get,
                };
                let called = self.now();
                let answer = self.ask(&at, &key, &request).await;
                let operation = Operation { session, key, called, returned: self.now(), request, answer };
                if let Answer::Done(version, _) = &operation.answer {
                    last = *version;
                    at.done.fetch_add(usize::from(operation.writes()), Ordering::Relaxed);
                }
                saw.operations.push(operation);
            }
            tokio::time::sleep(PAUSE).await;
        }
        saw
    }

    /// The current time on the history's clock.
    pub(crate) fn now(&self) -> Time {
        Time::try_from(self.clock.elapsed().as_nanos()).unwrap_or(Time::MAX)
    }

    /// Sends a request about one object, and returns its result.
    pub(crate) async fn ask(&self, at: &Endpoint, key: &str, request: &Request) -> Answer {
        let object = |content: &str, wanted: Option<Version>| {
            let mut object = json!({"metadata": {"name": key}, "data": {"content": content}});
            if let Some(version) = wanted {
                object["metadata"]["resourceVersion"] = json!(version.to_string());
            }
            object
        };
        let one = format!("{}/{key}", self.path);
        let answered = match request {
            Request::Create(content) => at.call("POST", &self.path, &object(content, None)).await,
            Request::Update(content, wanted) => at.call("PUT", &one, &object(content, *wanted)).await,
            Request::Delete(None) => at.call("DELETE", &one, &json!({})).await,
            Request::Delete(Some(version)) => {
                let wanted = json!({"preconditions": {"resourceVersion": version.to_string()}});
                at.call("DELETE", &one, &wanted).await
            }
            Request::Get => at.call("GET", &one, &Value::Null).await,
            Request::GetAny => at.call("GET", &format!("{one}?resourceVersion=0"), &Value::Null).await,
        };
        match answered {
            Ok(object) => {
                Answer::Done(version_of(&object), object["data"]["content"].as_str().map(str::to_owned))
            }
            Err(answer) => answer,
        }
    }

    /// Lists all objects, at least as recent as `asked`.
    pub(crate) async fn list(&self, at: &Endpoint, asked: Option<Version>) -> Result<List> {
        let called = self.now();
        let query = asked.map(|version| format!("?resourceVersion={version}")).unwrap_or_default();
        let list = at.call("GET", &format!("{}{query}", self.path), &Value::Null).await;
        let list = list.map_err(|answer| anyhow::anyhow!("no list from {}: {answer:?}", at.name))?;
        let version = version_of(&list).context("a list without a version")?;
        let mut items = Vec::new();
        for item in list["items"].as_array().into_iter().flatten() {
            let name = item["metadata"]["name"].as_str().unwrap_or_default();
            // Every namespace also has the ConfigMap `kube-root-ca.crt`.
            if name.starts_with("object-") {
                let content = item["data"]["content"].as_str().unwrap_or_default();
                items.push((name.to_owned(), version_of(item).context("no version")?, content.to_owned()));
            }
        }
        Ok(List { called, asked, version, items })
    }
}

/// The `resourceVersion` of an object or a list.
pub(crate) fn version_of(object: &Value) -> Option<Version> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}
