//! Bounds the memory that one client occupies, over all its connections: its open requests, the bodies that it is
//! sending, and the responses that it has not read.
//!
//! A client is a user; the pods of a ServiceAccount count one by one. Small requests pass while large ones are refused,
//! so that a controller with long lists still renews its Lease. Administrators have no budget, as they have no priority
//! level.
//!
//! # Metrics: API server
//!
//! - `litek8s_apiserver_client_limit_rejections_total` (counter): Requests that were refused and watches that were
//!   ended because a client reached a `limit`: `connections`, `requests` or `memory`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use hyper::body::{Body, SizeHint};
use litek8s_daemon::connections::{Reason, Slot};
use litek8s_daemon::metrics::Metrics;
use litek8s_machinery::status::Status;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::guesses::Guesses;
use super::metered;
use crate::request::{MASTERS, MAX_BODY, RequestInfo, UserInfo};
use crate::response::Response;

/// The most open requests of a client. A request is open until its response has been sent.
const MAX_REQUESTS: usize = 2048;
/// The most watches of a client, which leaves room for its other requests.
const MAX_WATCHES: usize = 1792;
/// The bytes of a client from which its watches and large requests are refused. From twice as many, all are.
const MAX_BYTES: usize = 128 << 20;
/// The most bytes that one response counts for, so that a client can receive several lists of any length at a time.
const MAX_CHARGE: usize = MAX_BYTES / 4;
/// A body or watch event of more bytes is large.
const LARGE: usize = 64 << 10;
/// The most unread responses on an unauthenticated connection.
const MAX_UNAUTHENTICATED: usize = 32;
/// The most requests with a body for public paths on an unauthenticated connection.
const MAX_UPLOADS: usize = 4;
/// Seconds after which a refused client may retry.
const RETRY_AFTER: u32 = 1;
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";

/// What one client occupies.
#[derive(Debug, Default)]
struct Usage {
    requests: AtomicUsize,
    bytes: AtomicUsize,
}

/// A part of a client's usage, which is given back when this is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    usage: Arc<Usage>,
    requests: usize,
    bytes: AtomicUsize,
}

impl Charge {
    /// Also returns the requests that the client has open with this one.
    fn request(usage: Arc<Usage>) -> (Self, usize) {
        let open = usage.requests.fetch_add(1, Ordering::Relaxed) + 1;
        (Self { usage, requests: 1, bytes: AtomicUsize::new(0) }, open)
    }

    /// Replaces the bytes of this charge. Returns the client's other bytes.
    fn set(&self, bytes: usize) -> usize {
        self.usage.bytes.fetch_sub(self.bytes.swap(bytes, Ordering::Relaxed), Ordering::Relaxed);
        self.usage.bytes.fetch_add(bytes, Ordering::Relaxed)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
        self.usage.requests.fetch_sub(self.requests, Ordering::Relaxed);
    }
}

/// The usage of all clients of a server.
#[derive(Debug, Default)]
pub(super) struct Budgets {
    clients: Mutex<HashMap<String, Weak<Usage>>>,
    guesses: Mutex<Guesses>,
    refused: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Budgets {
    pub(super) fn register(&self, metrics: &Metrics) {
        let help = "Requests refused and watches ended because their client was at a limit";
        metrics.register(|r| {
            r.register("litek8s_apiserver_client_limit_rejections", help, self.refused.clone())
        });
    }

    fn usage(&self, client: String) -> Arc<Usage> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(usage) = clients.get(&client).and_then(Weak::upgrade) {
            return usage;
        }
        // Clients without a request are forgotten before the map grows.
        if clients.len() == clients.capacity() {
            clients.retain(|_, usage| usage.strong_count() > 0);
        }
        let usage = Arc::default();
        clients.insert(client, Arc::downgrade(&usage));
        usage
    }

    fn refuse(&self, limit: &'static str, message: &str) -> Status {
        self.refused.get_or_create(&[("limit", limit)]).inc();
        Status::too_many_requests(format!("this client {message}"), RETRY_AFTER)
    }

    fn refuse_bytes(&self) -> Status {
        let mebibytes = MAX_BYTES >> 20;
        self.refuse("memory", &format!("has {mebibytes} MiB of unread responses and unfinished requests"))
    }
}

/// What the requests of one connection share.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) slot: Arc<Slot>,
    /// Notified of each request while the connection is not authenticated.
    pub(super) activity: Notify,
    budgets: Arc<Budgets>,
    unauthenticated: Arc<Usage>,
    uploads: Arc<Usage>,
}

impl Connection {
    pub(super) fn new(slot: Slot, budgets: Arc<Budgets>) -> Self {
        let (unauthenticated, uploads) = (Arc::default(), Arc::default());
        Self { slot: Arc::new(slot), activity: Notify::new(), budgets, unauthenticated, uploads }
    }
}

/// The accounting of one request, in its extensions.
#[derive(Debug)]
pub(crate) struct Account {
    connection: Arc<Connection>,
    /// The request's charge, and whether it is a watch.
    charge: OnceLock<(Charge, bool)>,
}

impl Account {
    pub(super) fn open(connection: Arc<Connection>) -> Arc<Self> {
        if !connection.slot.is_authenticated() {
            connection.activity.notify_one();
        }
        Arc::new(Self { connection, charge: OnceLock::new() })
    }

    /// Counts the connection, the request and its body for the authenticated user. Fails with 429.
    pub(crate) fn admit(&self, user: &UserInfo, info: &RequestInfo, body: &SizeHint) -> Result<(), Status> {
        let Connection { slot, budgets, .. } = &*self.connection;
        let client = (!user.in_group(MASTERS)).then(|| client_of(user));
        if !slot.authenticate(client.as_deref()) {
            return Err(budgets.refuse("connections", "has too many connections: close some, or use HTTP/2"));
        }
        let Some(client) = client else { return Ok(()) };
        let is_watch = info.verb == "watch";
        let (charge, open) = Charge::request(budgets.usage(client));
        // A refusal counts too, until it is read.
        let (charge, _) = self.charge.get_or_init(|| (charge, is_watch));
        if open > 2 * MAX_REQUESTS {
            slot.close(Reason::Unread);
        }
        let most = if info.is_long_running() { MAX_WATCHES } else { MAX_REQUESTS };
        if open > most {
            return Err(budgets.refuse("requests", &format!("has {most} open requests and watches")));
        }
        let bytes = size(body).unwrap_or(MAX_BODY).min(MAX_CHARGE);
        let most = if is_watch || bytes > LARGE { MAX_BYTES } else { 2 * MAX_BYTES };
        if charge.set(bytes) >= most {
            charge.set(0);
            return Err(budgets.refuse_bytes());
        }
        Ok(())
    }

    /// Counts a request for a public path. A joining node's proof may be in its body, so that is read from anybody.
    pub(crate) fn admit_public(&self, body: &SizeHint) {
        let Connection { slot, uploads, .. } = &*self.connection;
        if !slot.is_authenticated() && body.exact() != Some(0) {
            let (charge, open) = Charge::request(uploads.clone());
            self.charge.get_or_init(|| (charge, false));
            if open > MAX_UPLOADS {
                slot.close(Reason::Unread);
            }
        }
    }

    /// Counts a join token for the connection's source, see [`Guesses::delay`].
    pub(crate) fn guess_delay(&self, is_wrong: bool) -> Option<Duration> {
        let Connection { slot, budgets, .. } = &*self.connection;
        let mut guesses = budgets.guesses.lock().unwrap_or_else(PoisonError::into_inner);
        guesses.delay(slot.address(), is_wrong, Instant::now())
    }

    /// Logs why the request's credential was refused.
    pub(crate) fn report_refusal(&self, reason: &str) {
        self.connection.slot.report_refusal(reason);
    }

    /// The same for the failed check of a credential, unless the server was at fault.
    pub(crate) fn report_failure(&self, status: &Status) {
        if matches!(status.code, 401 | 429) {
            self.report_refusal(status.message.trim_start_matches("Unauthorized: "));
        }
    }

    /// Counts the response instead of the request's body. Fails with 429, but never for a write, which has taken effect.
    pub(crate) fn admit_response(&self, response: &Response, is_read: bool) -> Result<(), Status> {
        let Some((charge, _)) = self.charge.get() else { return Ok(()) };
        let bytes = size(&response.body().size_hint()).unwrap_or(0).min(MAX_CHARGE);
        if charge.set(bytes) >= MAX_BYTES && bytes > LARGE && is_read {
            charge.set(0);
            return Err(self.connection.budgets.refuse_bytes());
        }
        Ok(())
    }

    /// Counts a frame of a response until the returned charge is dropped. Fails if the response is a watch that has to
    /// end; its client can resume it later.
    pub(super) fn admit_frame(&self, bytes: usize) -> Result<Option<Charge>, Status> {
        let Some((request, true)) = self.charge.get().filter(|_| bytes > LARGE) else { return Ok(None) };
        let charge = Charge { usage: request.usage.clone(), requests: 0, bytes: AtomicUsize::new(0) };
        match charge.set(bytes) < MAX_BYTES {
            true => Ok(Some(charge)),
            false => Err(self.connection.budgets.refuse_bytes()),
        }
    }

    /// Keeps the request open until the connection has taken the whole response.
    pub(super) fn meter(self: Arc<Self>, response: Response) -> Response {
        let Connection { slot, unauthenticated, .. } = &*self.connection;
        if !slot.is_authenticated() {
            let (charge, open) = Charge::request(unauthenticated.clone());
            self.charge.get_or_init(|| (charge, false));
            if open > MAX_UNAUTHENTICATED {
                slot.close(Reason::Unread);
            }
        }
        if self.charge.get().is_none() && response.body().size_hint().exact().is_some() {
            return response;
        }
        response.map(|body| metered::body(body, self))
    }
}

fn client_of(user: &UserInfo) -> String {
    match user.extra.get(POD_UID).and_then(|uids| uids.first()) {
        Some(pod) => format!("{} {pod}", user.name),
        None => user.name.clone(),
    }
}

fn size(hint: &SizeHint) -> Option<usize> {
    hint.exact().map(|size| usize::try_from(size).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests;
