//! The leader's controller for CertificateSigningRequests: handles every request when it changes and when it is due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use litek8s_daemon::pki::Authority;
use litek8s_store::{Command, GroupResource, Object, ObjectKey, Precondition, Revision, View};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::decide::{Facts, Step, decide, node_and_key};
use super::{GROUP, RESOURCE};
use crate::api::Api;

/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_millis(500);

/// Approves, signs and deletes requests until `over`. Every write is bound to `term`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    let requests = GroupResource::new(GROUP, RESOURCE);
    let mut changes = api.replica.changes(&requests);
    // The revision at which each request was last handled, and when it is due next.
    let mut known: BTreeMap<ObjectKey, (Revision, Timestamp)> = BTreeMap::new();
    loop {
        changes.borrow_and_update();
        let view = api.replica.view();
        let now = api.clock.now();
        let mut failed = false;
        let mut present = BTreeMap::new();
        for object in view.list(&requests, None) {
            let Ok(authority) = api.pki.signer(now.into()) else {
                failed = true;
                break;
            };
            if let Some(seen) = known.get(&object.key)
                && seen.0 == object.revision
                && seen.1 > now
            {
                present.insert(object.key.clone(), *seen);
                continue;
            }
            match look(&api, &authority, &view, object, now) {
                Look::Again(due) => {
                    present.insert(object.key.clone(), (object.revision, due));
                }
                Look::Write(command, node) => {
                    if let Some((node, key)) = node
                        && let Err(status) =
                            crate::node_keys::grant(&api.replica, api.clock.now(), &node, &key).await
                    {
                        tracing::warn!(error = status.message, node, "failed to bind the name of a node");
                        failed = true;
                        continue;
                    }
                    if let Err(error) = api.replica.propose(*command, Some(term)).await {
                        tracing::warn!(%error, name = &*object.key.name, "a certificate request will be tried again");
                        failed = true;
                    }
                }
            }
        }
        known = present;
        let next = known.values().map(|(_, due)| wait(*due, now)).min();
        let wake = next.into_iter().chain(failed.then_some(RETRY)).min();
        tokio::select! {
            () = over.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = async { match wake {
                Some(wake) => tokio::time::sleep(wake).await,
                None => std::future::pending().await,
            } } => {}
        }
    }
}

/// The result of handling a request.
enum Look {
    /// Nothing to do before this time.
    Again(Timestamp),
    /// Propose this command, after the name of a node is bound to a key.
    Write(Box<Command>, Option<(String, String)>),
}

/// Decides the next step for a request and turns it into a command.
fn look(api: &Api, authority: &Authority, view: &View, object: &Object, now: Timestamp) -> Look {
    let Ok(mut request) = serde_json::from_slice::<Value>(&object.json) else {
        return Look::Again(Timestamp::MAX);
    };
    if let Some(metadata) = request["metadata"].as_object_mut() {
        metadata.remove("resourceVersion");
    }
    let facts = Facts { view, authorizer: &api.authorizer, authority, now };
    let key = object.key.clone();
    let precondition =
        Precondition { uid: Some(object.meta.uid.as_str().into()), revision: Some(object.revision) };
    match decide(&request, &facts) {
        Step::Wait(due) => Look::Again(due),
        Step::Remove if object.meta.finalizers.is_empty() => {
            Look::Write(Box::new(Command::Delete { key, precondition }), None)
        }
        // The owner of the finalizer decides when the request is deleted.
        Step::Remove => Look::Again(Timestamp::MAX),
        Step::Change(request) => {
            let (object, claims) = (Bytes::from(request.to_string()), object.claims.to_vec());
            Look::Write(
                Box::new(Command::Update { key, object, precondition, claims }),
                node_and_key(&request),
            )
        }
    }
}

fn wait(due: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(due.duration_since(now)).unwrap_or(Duration::ZERO)
}
