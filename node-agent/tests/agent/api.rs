//! A minimal API server: objects in a map, lists, watches that read a log, and merge patches. It validates nothing.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) type Body = BoxBody<Bytes, Infallible>;

/// Objects by collection and `namespace/name`, and the log of all changes.
#[derive(Default)]
struct Store {
    objects: BTreeMap<(String, String), Value>,
    log: Vec<(String, Value)>,
    /// The number of patches that were refused for their `resourceVersion`.
    conflicts: usize,
}

impl Store {
    fn get(&self, collection: &str, key: &str) -> Option<&Value> {
        self.objects.get(&(collection.to_owned(), key.to_owned()))
    }

    fn all(&self, collection: &str) -> Vec<Value> {
        let of = self.objects.iter().filter(|((found, _), _)| found == collection);
        of.map(|(_, object)| object.clone()).collect()
    }

    fn put(&mut self, collection: &str, mut object: Value) -> Value {
        let key = key_of(&object);
        let revision = self.log.len() + 1;
        let old = self.get(collection, &key);
        object["metadata"]["resourceVersion"] = json!(revision.to_string());
        if object["metadata"]["uid"].is_null() {
            object["metadata"]["uid"] =
                old.map_or_else(|| json!(format!("uid-{revision}")), |old| old["metadata"]["uid"].clone());
        }
        let kind = if old.is_some() { "MODIFIED" } else { "ADDED" };
        self.objects.insert((collection.to_owned(), key), object.clone());
        self.log.push((collection.to_owned(), json!({"type": kind, "object": object})));
        object
    }

    /// As kube-apiserver does for the status of a custom object, it checks the version and not the UID.
    fn patch(&mut self, collection: &str, key: &str, patch: &Value) -> Response<Body> {
        let Some(mut object) = self.get(collection, key).cloned() else { return found(None) };
        let version = &patch["metadata"]["resourceVersion"];
        if !version.is_null() && *version != object["metadata"]["resourceVersion"] {
            self.conflicts += 1;
            return failure(409, "Conflict");
        }
        merge(&mut object, patch);
        found(Some(self.put(collection, object)))
    }

    fn delete(&mut self, collection: &str, key: &str) {
        let mut object = self.objects.remove(&(collection.to_owned(), key.to_owned())).unwrap();
        let revision = self.log.len() + 1;
        object["metadata"]["resourceVersion"] = json!(revision.to_string());
        self.log.push((collection.to_owned(), json!({"type": "DELETED", "object": object})));
    }
}

/// The server and its objects.
#[derive(Clone)]
pub(crate) struct Api {
    store: Arc<Mutex<Store>>,
    changed: Arc<watch::Sender<()>>,
}

impl Api {
    pub(crate) fn new() -> Self {
        Self { store: Arc::default(), changed: Arc::new(watch::channel(()).0) }
    }

    /// Makes an atomic change, and then wakes the watches.
    fn change<T>(&self, change: impl FnOnce(&mut Store) -> T) -> T {
        let done = change(&mut self.store.lock().unwrap());
        self.changed.send_replace(());
        done
    }

    /// Serves requests until `until` is cancelled, which also closes all connections. Returns the server's address.
    pub(crate) async fn serve(&self, until: CancellationToken) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let api = self.clone();
        tokio::spawn(async move {
            loop {
                let stream = tokio::select! {
                    accepted = listener.accept() => accepted.unwrap().0,
                    () = until.cancelled() => return,
                };
                let (api, until) = (api.clone(), until.clone());
                tokio::spawn(async move {
                    let service = service_fn(move |request| {
                        let api = api.clone();
                        async move { Ok::<_, Infallible>(api.answer(request).await) }
                    });
                    let connection = hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service);
                    tokio::select! { _ = connection => {}, () = until.cancelled() => {} }
                });
            }
        });
        address
    }

    /// Writes a complete object.
    pub(crate) fn put(&self, collection: &str, object: Value) {
        self.change(|store| store.put(collection, object));
    }

    /// Writes a complete object, and tells no watch.
    pub(crate) fn put_unwatched(&self, collection: &str, object: Value) {
        self.change(|store| {
            store.put(collection, object);
            store.log.last_mut().unwrap().0.clear();
        });
    }

    pub(crate) fn conflicts(&self) -> usize {
        self.store.lock().unwrap().conflicts
    }

    pub(crate) fn delete(&self, collection: &str, key: &str) {
        self.change(|store| store.delete(collection, key));
    }

    pub(crate) fn get(&self, collection: &str, key: &str) -> Option<Value> {
        self.store.lock().unwrap().get(collection, key).cloned()
    }

    pub(crate) fn all(&self, collection: &str) -> Vec<Value> {
        self.store.lock().unwrap().all(collection)
    }

    /// The number of writes to a collection.
    pub(crate) fn writes(&self, collection: &str) -> usize {
        self.store.lock().unwrap().log.iter().filter(|(found, _)| found == collection).count()
    }

    pub(crate) async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let query = parts.uri.query().unwrap_or_default().to_owned();
        let (collection, key, status) = place(parts.uri.path());
        let body = body.collect().await.unwrap().to_bytes();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (parts.method, key) {
            (Method::GET, None) if query.contains("watch=") => self.watch(&collection, &query),
            (Method::GET, None) => {
                let store = self.store.lock().unwrap();
                let revision = store.log.len().to_string();
                let items = store.all(&collection);
                reply(200, &json!({"metadata": {"resourceVersion": revision}, "items": items}))
            }
            (Method::GET, Some(key)) => found(self.get(&collection, &key)),
            (Method::POST, _) => found(Some(self.change(|store| {
                let mut object = body;
                if object["metadata"]["name"].is_null() {
                    object["metadata"]["name"] = json!(format!("generated-{}", store.log.len()));
                }
                store.put(&collection, object)
            }))),
            (Method::PATCH, Some(key)) => {
                assert!(status || collection == "leases", "only a status is patched: {collection}");
                self.change(|store| store.patch(&collection, &key, &body))
            }
            (method, _) => panic!("{method} {}", parts.uri),
        }
    }

    /// An endless stream of all changes after the requested revision.
    fn watch(&self, collection: &str, query: &str) -> Response<Body> {
        let from = query.split('&').find_map(|pair| pair.strip_prefix("resourceVersion=")).unwrap_or("0");
        let state =
            (self.clone(), self.changed.subscribe(), from.parse::<usize>().unwrap(), collection.to_owned());
        let stream = futures::stream::unfold(state, |(api, mut changed, from, collection)| async move {
            loop {
                // This comes first, so that a change during the read below causes another read.
                changed.mark_unchanged();
                let (lines, next) = {
                    let store = api.store.lock().unwrap();
                    let new = store.log[from..].iter().filter(|(found, _)| *found == collection);
                    let lines: String = new.map(|(_, event)| format!("{event}\n")).collect();
                    (lines, store.log.len())
                };
                if !lines.is_empty() {
                    return Some((lines, (api, changed, next, collection)));
                }
                changed.changed().await.ok()?;
            }
        });
        let frames = stream.map(|lines| Ok::<_, Infallible>(Frame::data(Bytes::from(lines))));
        Response::new(BodyExt::boxed(StreamBody::new(SyncStream(Box::pin(frames)))))
    }
}

/// Makes a stream `Sync` that only a single task polls.
struct SyncStream(
    std::pin::Pin<Box<dyn futures::Stream<Item = Result<Frame<Bytes>, Infallible>> + Send + Sync>>,
);

impl futures::Stream for SyncStream {
    type Item = Result<Frame<Bytes>, Infallible>;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

/// Splits a path into collection, `namespace/name`, and whether it names the status subresource.
fn place(path: &str) -> (String, Option<String>, bool) {
    let mut parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    parts.drain(..if parts[0] == "api" { 2 } else { 3 });
    let mut namespace = String::new();
    if parts.first() == Some(&"namespaces") && parts.len() > 2 {
        namespace = format!("{}/", parts[1]);
        parts.drain(..2);
    }
    let key = parts.get(1).map(|name| format!("{namespace}{name}"));
    (parts[0].to_owned(), key, parts.get(2) == Some(&"status"))
}

fn key_of(object: &Value) -> String {
    let name = object["metadata"]["name"].as_str().unwrap();
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("{namespace}/{name}"),
        None => name.to_owned(),
    }
}

fn found(object: Option<Value>) -> Response<Body> {
    match object {
        Some(object) => reply(200, &object),
        None => failure(404, "NotFound"),
    }
}

fn failure(code: u16, reason: &str) -> Response<Body> {
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "metadata": {},
        "code": code, "reason": reason, "message": reason});
    reply(code, &status)
}

fn reply(status: u16, value: &Value) -> Response<Body> {
    let mut response = Response::new(BodyExt::boxed(Full::new(Bytes::from(value.to_string()))));
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    response
}

/// Applies a JSON merge patch (RFC 7396).
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in patch {
        if value.is_null() {
            target.as_object_mut().unwrap().remove(key);
        } else {
            merge(&mut target[key], value);
        }
    }
}

/// Waits until a value has stayed the same for a second, and returns it.
pub(crate) async fn settled(what: &str, look: impl Fn() -> usize) -> usize {
    let (deadline, mut before) = (tokio::time::Instant::now() + Duration::from_secs(30), look());
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = look();
        if now == before {
            return now;
        }
        assert!(tokio::time::Instant::now() < deadline, "it goes on: {what}");
        before = now;
    }
}

/// Waits until a condition is true. The time limit guards against hangs, also in an emulated machine.
pub(crate) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(tokio::time::Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
