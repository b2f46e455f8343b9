//! The controllers that complete the API's own promises about objects: they empty namespaces, collect garbage, maintain
//! the default objects of namespaces, and remove expired Events and deleted CustomResourceDefinitions.
//!
//! A `decide` function examines one key in a view of the store and returns the commands it needs. They go to the store
//! directly, without admission. Nothing is polled: the only timers are for the expiry of Events.

mod address;
mod controllers;
mod definition;
mod edit;
mod expiry;
mod garbage;
mod namespace;
mod namespace_defaults;
mod removal;
mod service_cidr;
mod triggers;
mod uids;

use litek8s_store::ObjectKey;
use litek8s_workloads::Change;

use super::controller::{Context, Controller, Work};
use super::work_queue::WorkQueue;
use controllers::{CONTROLLERS, Facts, Lifecycle};
pub(super) use uids::Uids;

pub(super) fn controllers() -> impl Iterator<Item = Box<dyn Controller>> {
    CONTROLLERS.iter().map(|controller| Box::new(*controller) as Box<dyn Controller>)
}

fn facts<'a>(cx: &Context<'a>) -> Facts<'a> {
    let Context { api, view, table, uids, ca, now, .. } = *cx;
    Facts { view, table, uids, ca, service_cidrs: &api.service_cidrs, now, aggregated: None }
}

impl Controller for Lifecycle {
    fn name(&self) -> &'static str {
        self.name
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        self.list_keys(&facts(cx), queue);
    }

    fn on_change(&mut self, cx: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        (self.on_event)(&facts(cx), change.event, queue);
    }

    fn on_backend_change(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        if self.waits_for_backends {
            queue.extend(triggers::terminating_namespaces(cx.view));
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let has_backends = self.waits_for_backends && !cx.api.backends().is_empty();
        let contents = has_backends.then(|| cx.api.aggregation.contents().borrow().clone());
        let decision = (self.decide)(&Facts { aggregated: contents.as_deref(), ..facts(cx) }, key);
        Work { requeue_at: decision.requeue_at, ..Work::proposing(cx, decision.commands) }
    }
}

#[cfg(test)]
mod tests;
