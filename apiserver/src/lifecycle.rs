//! The leader's background work on objects: it empties namespaces, collects garbage, maintains the default objects of
//! namespaces, and removes expired Events and deleted CustomResourceDefinitions.
//!
//! A `decide` function examines one [`Subject`](subject::Subject) in a view of the store and returns the commands it
//! needs. The loop here turns changes into subjects, and commands into proposals that are bound to the leader's term.
//! Nothing is polled: the only timer is for the expiry of Events.

mod address;
mod agenda;
mod decide;
mod definition;
mod edit;
mod expiry;
mod garbage;
mod namespace;
mod namespace_defaults;
mod removal;
mod service_cidr;
mod subject;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use litek8s_store::{Command, Outcome, Rejection};
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use agenda::Agenda;
use decide::Facts;
use subject::Subject;

/// How many proposals are in flight; they share the log's syncs.
const IN_FLIGHT: usize = 32;
/// Delay before a subject whose proposal failed is examined again.
const RETRY: Duration = Duration::from_millis(500);

/// Processes all subjects until `over`. Every write is bound to `term`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    let mut applied = api.replica.applied();
    let mut contents = api.aggregation.contents();
    let mut lifecycle =
        Lifecycle { ca: api.pki.trust().bundle.clone(), api, term, agenda: Agenda::default() };
    loop {
        applied.borrow_and_update();
        let failed = lifecycle.settle().await;
        let now = lifecycle.api.clock.now();
        let retry = failed.then_some(RETRY);
        let wake = lifecycle.agenda.wait(now).into_iter().chain(retry).min();
        tokio::select! {
            () = over.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
            changed = contents.changed() => match changed {
                Ok(()) => lifecycle.agenda.put_back(subject::terminating(&lifecycle.api.replica.view()), now),
                Err(_) => return,
            },
            () = sleep(wake) => {}
        }
    }
}

async fn sleep(wake: Option<Duration>) {
    match wake {
        Some(wake) => tokio::time::sleep(wake).await,
        None => std::future::pending().await,
    }
}

struct Lifecycle {
    /// The trusted CAs at the last pass.
    ca: Arc<str>,
    api: Arc<Api>,
    term: u64,
    agenda: Agenda,
}

impl Lifecycle {
    /// Decides and writes until nothing is due. Returns whether something failed and has to be retried.
    async fn settle(&mut self) -> bool {
        let mut failed = BTreeSet::new();
        loop {
            let (view, table) = (self.api.replica.view(), self.api.registry.table());
            let now = self.api.clock.now();
            let ca = self.api.pki.trust().bundle.clone();
            if std::mem::replace(&mut self.ca, ca) != self.ca {
                self.agenda = Agenda::default();
            }
            self.agenda.follow(&view, &table, now);
            let contents = self.api.aggregation.contents().borrow().clone();
            let aggregated = !self.api.backends().is_empty();
            let facts = Facts {
                view: &view,
                table: &table,
                ca: &self.ca,
                service_cidrs: &self.api.service_cidrs,
                now,
                aggregated: aggregated.then_some(&contents),
            };
            let work = self.agenda.take(&facts);
            if work.is_empty() {
                break;
            }
            failed.extend(self.act(work).await);
        }
        let again = !failed.is_empty();
        self.agenda.put_back(failed, self.api.clock.now());
        again
    }

    /// Proposes the commands and returns the subjects of those that failed.
    async fn act(&self, work: Vec<(Subject, Command)>) -> BTreeSet<Subject> {
        let proposals = work.into_iter().map(|(subject, command)| async move {
            let failed = match self.api.replica.propose(command, Some(self.term)).await {
                Ok(Outcome::Rejected(rejection @ (Rejection::Claimed { .. } | Rejection::Malformed(_)))) => {
                    tracing::warn!(%rejection, ?subject, "a lifecycle change was refused");
                    false
                }
                // On a conflict, the other write is a change itself, so the subject becomes due again.
                Ok(_) => false,
                Err(error) => {
                    tracing::warn!(%error, ?subject, "a lifecycle change will be tried again");
                    true
                }
            };
            failed.then_some(subject)
        });
        futures::stream::iter(proposals)
            .buffer_unordered(IN_FLIGHT)
            .filter_map(std::future::ready)
            .collect()
            .await
    }
}

#[cfg(test)]
mod tests;
