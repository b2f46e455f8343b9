//! The controllers of built-in kinds, such as Deployments, Jobs and EndpointSlices. They create, count and delete
//! objects as kube-controller-manager does; running the pods is up to the nodes.
//!
//! Changes in the store's history make subjects due. A `decide` function examines one subject in one view and returns
//! the writes it needs; the loop here executes them through the API's own verbs, bound to the leader's term. A
//! controller needs no record of pending creations, because every write is visible in the next view. (Only a write that
//! times out may appear later; a pod too many is then deleted again.) Nothing is polled: the only timers are the times
//! that decisions ask for.

mod act;
mod action;
mod agenda;
mod claim;
mod cron_job;
mod daemon_set;
mod deployment;
mod disruption;
mod endpoint_slice;
mod endpoints;
mod facts;
mod hash;
mod index;
mod job;
mod kind;
mod mirroring;
mod node;
mod nodes;
mod placement;
mod pod;
mod pod_garbage;
mod protection;
mod read;
mod related;
mod replica_set;
mod resource_quota;
mod revision;
mod secret;
mod service;
mod stateful_set;
mod subject;
mod taint_eviction;
mod template;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use jiff::{SignedDuration, Timestamp};
use litek8s_machinery::object::condition;
use litek8s_store::{Object, View};
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::api::registry::Table;
use crate::events::EventWriter;
use act::{Actor, Ending};
use action::Failed;
use agenda::Agenda;
use facts::{Facts, decide};
use subject::Subject;

/// How many subjects are worked on concurrently.
const AT_ONCE: usize = 32;
/// How many decisions are made before other async tasks get their turn.
const IN_A_ROW: usize = 64;

/// The result of one round of work on a subject.
struct Round {
    subject: Subject,
    again: Option<Timestamp>,
    ending: Ending,
}

/// Runs all controllers until `over`. Every write is bound to `term`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    let mut applied = api.replica.applied();
    let mut controllers = Controllers {
        ca: api.pki.trust().bundle.clone(),
        api,
        term,
        agenda: Agenda::default(),
        rounds: FuturesUnordered::new(),
        recorder: Arc::default(),
    };
    loop {
        applied.borrow_and_update();
        let more = controllers.begin();
        let wake = if more { Some(Duration::ZERO) } else { controllers.wait() };
        tokio::select! {
            () = over.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
            Some(round) = controllers.rounds.next() => controllers.end(round),
            () = async { match wake {
                Some(Duration::ZERO) => tokio::task::yield_now().await,
                Some(wake) => tokio::time::sleep(wake).await,
                None => std::future::pending().await,
            } } => {}
        }
    }
}

struct Controllers {
    /// The trusted CAs at the last pass.
    ca: Arc<str>,
    api: Arc<Api>,
    term: u64,
    agenda: Agenda,
    rounds: FuturesUnordered<BoxFuture<'static, Round>>,
    recorder: Arc<EventWriter>,
}

impl Controllers {
    /// Starts work on subjects that are due. Returns true if it stopped only to let other tasks run, so that more may be
    /// due.
    fn begin(&mut self) -> bool {
        let (view, table) = (self.api.replica.view(), self.api.registry.table());
        let now = self.api.clock.now();
        let ca = self.api.pki.trust().bundle.clone();
        if std::mem::replace(&mut self.ca, ca) != self.ca {
            self.agenda.look_at_everything(&view, now);
        }
        self.agenda.follow(&view, now);
        for _ in 0..IN_A_ROW {
            if self.rounds.len() >= AT_ONCE {
                return false;
            }
            let Some(subject) = self.agenda.take(now) else { return false };
            let facts = self.facts((&view, &table), now, None);
            let decision = decide(&facts, &subject);
            if decision.actions.is_empty() {
                self.agenda.done(subject, decision.again, false, now);
                continue;
            }
            let object = view.get(&subject.key()).cloned();
            let actor = self.actor(&subject, object);
            self.rounds.push(Box::pin(async move {
                let ending = actor.act(decision.actions).await;
                Round { subject, again: decision.again, ending }
            }));
        }
        true
    }

    fn actor(&self, subject: &Subject, object: Option<Arc<Object>>) -> Actor {
        Actor::new(self.api.clone(), self.term, subject, object, self.recorder.clone())
    }

    fn facts<'a>(
        &'a self,
        (view, table): (&'a View, &'a Table),
        now: Timestamp,
        failed: Option<&'a Failed>,
    ) -> Facts<'a> {
        let (Api { issuer, controllers, pki, .. }, ca) = (&*self.api, &*self.ca);
        let issuer = pki.check_clock(now.into()).ok().map(|()| &**issuer);
        let node_grace = controllers.node_monitor_grace_period.try_into().unwrap_or(SignedDuration::MAX);
        Facts { view, table, ca, issuer, index: &self.agenda.index, node_grace, now, failed }
    }

    /// Completes a round. If a write was refused, the reason is written into the object's status.
    fn end(&mut self, round: Round) {
        let Round { subject, again, ending } = round;
        let now = self.api.clock.now();
        let failed = match ending {
            Ending::Done => return self.agenda.done(subject, again, false, now),
            Ending::Again => return self.agenda.done(subject, again, true, now),
            Ending::Refused(failed) => failed,
        };
        let (view, table) = (self.api.replica.view(), self.api.registry.table());
        self.agenda.follow(&view, now);
        let facts = self.facts((&view, &table), now, Some(&failed));
        let mut decision = decide(&facts, &subject);
        decision.actions.retain(action::Action::is_status);
        let object = view.get(&subject.key()).cloned();
        let actor = self.actor(&subject, object);
        self.rounds.push(Box::pin(async move {
            actor.act(decision.actions).await;
            Round { subject, again, ending: Ending::Again }
        }));
    }

    /// The time until something becomes due without a change.
    fn wait(&self) -> Option<Duration> {
        if self.rounds.len() >= AT_ONCE {
            return None;
        }
        self.agenda.wait(self.api.clock.now())
    }
}

#[cfg(test)]
mod tests;
