//! A provisioner that cannot make a volume for the selected node removes the claim's annotation. The pod then gives up
//! that node, waits, and is scheduled again, to a node that has failed less often if there is one.

use std::time::Duration;

use litek8s_reconcile::backoff::Exponential;

use super::Scheduler;
use crate::action::MAX_BACKOFF;
use crate::pod::PodInfo;
use crate::storage::Claim;
use crate::{Action, Event, Key};

const BACKOFF: Exponential = Exponential::new(Duration::from_secs(1), MAX_BACKOFF);

impl Scheduler {
    /// Takes the change of a claim.
    pub(super) fn track_provisioning(&mut self, key: &Key, old: Option<&Claim>, new: Option<&Claim>) {
        let failures = &mut self.cluster.storage.provisioning_failures;
        let Some(new) = new.filter(|claim| claim.volume.is_none()) else {
            failures.remove(key);
            return;
        };
        let Some(node) = old.and_then(Claim::selected_node).filter(|_| new.selected_node().is_none()) else {
            return;
        };
        *failures.entry(key.clone()).or_default().entry(node.to_owned()).or_default() += 1;
        let assumed =
            self.cluster.host(node).into_iter().flat_map(|host| host.pods()).filter(|pod| pod.node.is_none());
        let waiting = assumed.filter(|pod| pod.claims.iter().any(|used| used.key == *key));
        self.to_reschedule.extend(waiting.map(|pod| (pod.key().clone(), key.clone())));
    }

    /// Puts a pod that is in flight back into the queue, and returns the Event that says why.
    pub(super) fn reschedule(&mut self, pod: &PodInfo, claim: &Key, now: Duration) -> Action {
        let by_node = self.cluster.storage.provisioning_failures.get(claim);
        let failures: u32 = by_node.into_iter().flat_map(|by_node| by_node.values()).sum();
        self.release(pod.key());
        self.queue.retry_at(pod.key(), now + BACKOFF.delay(failures.saturating_sub(1)));
        let message = format!("binding volumes: provisioning failed for PVC {:?}", claim.name);
        Action::Record(Event::warning(&pod.reference, "FailedScheduling", message))
    }
}
