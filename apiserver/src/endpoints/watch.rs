//! `GET ...?watch=true`: determines where a watch starts and when it ends. [`crate::watch`] produces the events.

use std::sync::LazyLock;
use std::time::Duration;

use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use litek8s_machinery::status::Status;
use litek8s_protocol::watch::{
    CATCH_UP_HEADER, HISTORY_HEADER, KEEPALIVE_HEADER, OMIT_MANAGED_FIELDS_HEADER,
};
use litek8s_raft::Replica;
use litek8s_store::GroupResource;
use tokio::time::Instant;

use super::Call;
use super::options::{self, ListOptions};
use crate::response::{Failure, Form, Media, PROTOBUF_STREAM, Response, include_object, streamed};
use crate::storage;
use crate::watch::{NodeView, Shape, Watch, WatchPlan};

/// The shortest timeout of a watch without `timeoutSeconds`; the longest is twice as long.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1800);

/// The longest timeout that a client can set. It only keeps the deadline within the range of the clock.
const MAX_TIMEOUT: Duration = Duration::from_secs(366 * 24 * 3600);

/// Streams the events of a collection until the timeout.
pub(crate) async fn watch(call: &Call<'_>) -> Result<Response, Failure> {
    let info = &call.ctx.info;
    let options = ListOptions::parse(&info.query, true)?;
    let selection = call.selection()?;
    let revision = options::revision(&options.resource_version)?;
    let replica = &call.api.replica;
    let namespace = Some(call.namespace()).filter(|n| !n.is_empty()).map(str::to_owned);
    let with_existing = options.initial_events == Some(true);
    let has_header = |name| call.output.media == Media::Json && call.headers.contains_key(name);
    let catches_up = options.bookmarks && !with_existing && has_header(CATCH_UP_HEADER);
    let (cursor, existing) = match revision {
        _ if with_existing => {
            let view = storage::not_older_than(replica, revision).await?;
            let nodes = &call.api.authorizer.node_index;
            let objects = match selection.indexed(nodes, &view, &call.served, namespace.as_deref()) {
                Some(objects) => objects.into_iter().cloned().collect(),
                None => view.list(&call.served.key, namespace.as_deref()).cloned().collect(),
            };
            (view.revision(), objects)
        }
        Some(from) if from > 0 => {
            if catches_up && storage::newest(replica).await?.revision() < from {
                return Err(Status::expired(format!("the cluster has not reached resource version {from}")));
            }
            (from, Vec::new())
        }
        _ => (storage::newest(replica).await?.revision(), Vec::new()),
    };
    selection.prefetch(&existing)?;
    let keepalives = options.bookmarks && has_header(KEEPALIVE_HEADER);
    let timeout = options.timeout.filter(|_| !keepalives).and_then(|t| Duration::try_from(t).ok());
    let timeout = timeout.map_or_else(random_timeout, |timeout| timeout.min(MAX_TIMEOUT));
    let plan = WatchPlan {
        served: call.served.clone(),
        selection,
        namespace,
        shape: Shape {
            media: call.output.media,
            form: call.output.form,
            include: include_object(&info.query)?,
            omits_managed_fields: has_header(OMIT_MANAGED_FIELDS_HEADER),
        },
        node_view: NodeView::requested(&call.served, call.headers, call.output),
        existing,
        cursor,
        bookmarks: options.bookmarks,
        keepalives,
        catches_up,
        end_of_existing: with_existing && options.bookmarks,
        // A burst of pods then costs the server's own controllers one round, and their writes one sync of the disk.
        coalesces: call.ctx.bound_term.is_some() && call.served.key == GroupResource::new("", "pods"),
        deadline: Instant::now() + timeout,
    };
    if plan.shape.form == Form::PartialList {
        return Err(Status::not_acceptable(&["application/json;stream=watch"]));
    }
    let shape = plan.shape;
    let mut response = Response::new(streamed(Watch::new(call.api.clone(), plan).into_frames()));
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    let content_type =
        if shape.media == Media::Protobuf { PROTOBUF_STREAM } else { shape.media.content_type() };
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    if keepalives {
        headers.insert(HISTORY_HEADER, history(replica));
    }
    Ok(response)
}

/// The value of [`HISTORY_HEADER`]. With several voters, the leader repairs a server that was rolled back.
fn history(replica: &Replica) -> HeaderValue {
    static PROCESS: LazyLock<u128> = LazyLock::new(|| uuid::Uuid::new_v4().as_u128());
    let status = replica.status();
    let (high, low) =
        uuid::Uuid::from_u128(if status.voters.len() > 1 { status.cluster } else { *PROCESS }).as_u64_pair();
    HeaderValue::from(high ^ low)
}

/// A random timeout between 30 and 60 minutes, so that watches that began together do not all reconnect together.
fn random_timeout() -> Duration {
    let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
    DEFAULT_TIMEOUT + Duration::from_secs(random % DEFAULT_TIMEOUT.as_secs())
}
