//! Runs the pure controllers of `litek8s_workloads`: gives them their facts, and has their decisions executed.

mod actor;

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::resource::Resource;
use litek8s_store::{Object, ObjectKey};
use litek8s_workloads::{
    self as workloads, Action, Change, Decision, Discovery, Facts, Failure, TokenSigner,
};

use super::controller::{Context, Controller, Work, Writes};
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::api::registry::Table;
use crate::events::EventWriter;
use crate::service_account::{Bound, Claims, ISSUER, Reference};
use actor::Actor;

/// The lifetime of a legacy token in seconds, a hundred years. In effect it ends with its Secret or its ServiceAccount.
const TOKEN_LIFETIME: i64 = 100 * 365 * 24 * 3600;

pub(super) fn controllers() -> impl Iterator<Item = Box<dyn Controller>> {
    let events = Arc::<EventWriter>::default();
    workloads::CONTROLLERS.iter().map(move |controller| {
        Box::new(Workload { controller, events: events.clone() }) as Box<dyn Controller>
    })
}

struct Workload {
    controller: &'static workloads::Controller,
    events: Arc<EventWriter>,
}

impl Workload {
    fn decide(&self, cx: &Context<'_>, key: &ObjectKey, failed: Option<&Failure>) -> Decision {
        let Context { api, view, table, index, ca, now, .. } = *cx;
        let node_grace = api.controllers.node_monitor_grace_period.try_into().unwrap_or(SignedDuration::MAX);
        let facts =
            Facts { view, index, discovery: table, ca, signer: &Signer(api), node_grace, now, failed };
        self.controller.decide(&facts, key)
    }

    fn writes(&self, cx: &Context<'_>, key: &ObjectKey, actions: Vec<Action>) -> Option<Writes> {
        if actions.is_empty() {
            return None;
        }
        let actor = Actor::new(cx, self.controller, key, self.events.clone());
        Some(Box::pin(async move { actor.execute(actions).await }))
    }
}

impl Controller for Workload {
    fn name(&self) -> &'static str {
        self.controller.name
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        queue.extend(self.controller.list(cx.view));
    }

    fn on_change(&mut self, cx: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        queue.extend(self.controller.on_change(cx.view, cx.index, change));
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let Decision { actions, requeue_at } = self.decide(cx, key, None);
        Work { writes: self.writes(cx, key, actions), requeue_at }
    }

    fn on_failure(&mut self, cx: &Context<'_>, key: &ObjectKey, failure: &Failure) -> Option<Writes> {
        let mut actions = self.decide(cx, key, Some(failure)).actions;
        actions.retain(Action::is_status);
        self.writes(cx, key, actions)
    }
}

impl Discovery for Table {
    fn resource(&self, group: &str, version: &str, kind: &str) -> Option<&Resource> {
        self.by_kind(group, version, kind).map(|served| &*served.resource)
    }
}

/// Signs with the server's key, except while the clock cannot be right.
struct Signer<'a>(&'a Api);

impl TokenSigner for Signer<'_> {
    fn sign(&self, secret: &Object, account: &Object, now: Timestamp) -> Option<String> {
        self.0.pki.check_clock(now.into()).ok()?;
        let reference =
            |object: &Object| Reference { name: object.key.name.to_string(), uid: object.meta.uid.clone() };
        let bound = Bound { secret: Some(reference(secret)), ..Bound::default() };
        let times = (now.as_second(), TOKEN_LIFETIME);
        let audiences = vec![ISSUER.to_owned()];
        // The Secret's UID serves as the token ID, because a Secret holds one token.
        let id = secret.meta.uid.clone();
        let claims = Claims::new((&*secret.key.namespace, reference(account)), bound, audiences, times, id);
        self.0.issuer.sign(&claims).ok()
    }

    fn is_outdated(&self, token: &str) -> bool {
        self.0.pki.trust().state.keys.newest().is_some() && self.0.issuer.is_of_other_key(token)
    }
}
