//! The controller of CertificateSigningRequests: approves, signs and deletes them.

use bytes::Bytes;
use jiff::Timestamp;
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::seconds_after;
use litek8s_store::{Command, GroupResource, ObjectKey, Precondition};
use litek8s_workloads::Change;
use serde_json::Value;

use super::controller::{Context, Controller, Outcome, Work, propose};
use super::work_queue::WorkQueue;
use crate::certificates::decide::{Facts, Step, decide, node_and_key};
use crate::certificates::{GROUP, RESOURCE};
use crate::node_keys;

pub(super) struct Certificates;

impl Controller for Certificates {
    fn name(&self) -> &'static str {
        "certificates"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        queue.extend(
            cx.view.list(&GroupResource::new(GROUP, RESOURCE), None).map(|request| request.key.clone()),
        );
    }

    fn on_change(&mut self, _: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let key = &change.event.object.key;
        if *key.resource.resource == *RESOURCE && *key.resource.group == *GROUP {
            queue.add(key.clone());
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let Some(object) = cx.view.get(key) else { return Work::default() };
        let Ok(mut request) = serde_json::from_slice::<Value>(&object.json) else { return Work::default() };
        // Nothing is signed while the clock cannot be right.
        let Ok(authority) = cx.api.pki.signer(cx.now.into()) else { return wait(seconds_after(cx.now, 1)) };
        metadata::set(&mut request, "resourceVersion", None);
        let facts =
            Facts { view: cx.view, authorizer: &cx.api.authorizer, authority: &authority, now: cx.now };
        let key = key.clone();
        let precondition =
            Precondition { uid: Some(object.meta.uid.as_str().into()), revision: Some(object.revision) };
        match decide(&request, &facts) {
            Step::Wait(due) => wait(due),
            Step::Remove if object.meta.finalizers.is_empty() => {
                Work::proposing(cx, vec![Command::Delete { key, precondition }])
            }
            // The owner of the finalizer decides when the request is deleted.
            Step::Remove => Work::default(),
            Step::Change(request) => {
                let (object, claims) = (Bytes::from(request.to_string()), object.claims.to_vec());
                update(cx, Command::Update { key, object, precondition, claims }, node_and_key(&request))
            }
        }
    }
}

fn wait(until: Timestamp) -> Work {
    Work { writes: None, requeue_at: Some(until) }
}

/// Proposes an update, after the name of a node is bound to its key.
fn update(cx: &Context<'_>, command: Command, node_and_key: Option<(String, String)>) -> Work {
    let (api, term) = (cx.api.clone(), cx.term);
    Work::writing(async move {
        if let Some((node, key)) = node_and_key
            && let Err(status) = node_keys::grant(&api.replica, api.clock.now(), &node, &key).await
        {
            return Outcome::failed(format!("failed to bind the name of node {node}: {}", status.message));
        }
        propose(api, term, command).await
    })
}
