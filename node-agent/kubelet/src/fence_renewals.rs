//! Renews the leases of all fenced pods of the node with one write to the node's Lease, and only while there are any.
//!
//! The leader releases pods by a write to the same object, so each answer shows every release before it. A request
//! waits for no earlier one, and a late answer counts: a slow line shortens the lease by its round trip and no more.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use litek8s_client::Client;
use litek8s_protocol::fence::{
    ANNOTATION_RELEASED, ANNOTATION_RENEWAL, LEASE_DURATION, LEASE_NAMESPACE, released,
};
use litek8s_runtime::BootTime;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a renewal that has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const FIELD_MANAGER: &str = "litek8s-agent";

/// A renewal that the cluster has stored.
#[derive(Debug)]
pub(crate) struct Renewal {
    /// From before its request.
    pub(crate) sent: BootTime,
    /// The resourceVersion of the write.
    pub(crate) revision: u64,
    /// The UIDs of the pods for which it does not count.
    pub(crate) released: BTreeSet<String>,
}

/// The answered renewal that was sent last.
pub(crate) type Subscription = watch::Receiver<Option<Arc<Renewal>>>;

#[derive(Default)]
pub(crate) struct Renewals {
    newest: watch::Sender<Option<Arc<Renewal>>>,
    subscribed: Notify,
}

impl Renewals {
    /// Has a renewal sent now, and further ones while the result lives.
    pub(crate) fn subscribe(&self) -> Subscription {
        let subscription = self.newest.subscribe();
        self.subscribed.notify_one();
        subscription
    }

    /// Never returns.
    pub(crate) async fn run(&self, client: &Client) {
        self.run_with(|sent| renew(client, sent)).await;
    }

    async fn run_with<F: Future<Output = anyhow::Result<Renewal>>>(&self, renew: impl Fn(BootTime) -> F) {
        let (mut in_flight, mut due, mut is_failing) = (FuturesUnordered::new(), Instant::now(), false);
        loop {
            tokio::select! {
                biased;
                () = self.subscribed.notified() => due = Instant::now(),
                Some(answer) = in_flight.next() => match answer {
                    Ok(renewal) => {
                        is_failing = false;
                        self.publish(renewal);
                    }
                    Err(error) => {
                        due = due.min(Instant::now() + RETRY_INTERVAL);
                        if !std::mem::replace(&mut is_failing, true) {
                            tracing::warn!(
                                %error,
                                retry = true,
                                "failed to renew the leases of fenced pods, retrying"
                            );
                        }
                    }
                },
                () = sleep_until(due), if !self.newest.is_closed() => {
                    due = Instant::now() + INTERVAL;
                    in_flight.push(renew(BootTime::now()));
                }
            }
        }
    }

    fn publish(&self, renewal: Renewal) {
        if self.newest.borrow().as_ref().is_none_or(|newest| newest.sent < renewal.sent) {
            self.newest.send_replace(Some(Arc::new(renewal)));
        }
    }
}

async fn renew(client: &Client, sent: BootTime) -> anyhow::Result<Renewal> {
    // A patch that changes nothing is not stored, and the leader would not see it.
    let unique = format!("{} {}", Timestamp::now(), sent.since_boot().as_nanos());
    let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_RENEWAL: unique}}}));
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    let leases = Api::<Lease>::namespaced(client.kube(), LEASE_NAMESPACE);
    let lease = timeout(LEASE_DURATION, leases.patch(client.node_name(), &params, &patch)).await??;
    let annotation = |name: &str| lease.annotations().get(name).map_or("", String::as_str);
    anyhow::ensure!(annotation(ANNOTATION_RENEWAL) == unique, "an admission webhook has changed the renewal");
    let released = released(annotation(ANNOTATION_RELEASED)).map(str::to_owned).collect();
    Ok(Renewal { sent, revision: lease.resource_version().unwrap_or_default().parse()?, released })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn on_a_slow_line_every_answer_counts_unless_a_newer_one_came_first() {
        let (renewals, requests, start) = (Renewals::default(), Cell::new(0), Instant::now());
        let server = renewals.run_with(|sent| {
            let revision = requests.replace(requests.get() + 1);
            async move {
                tokio::time::sleep(Duration::from_secs(if revision == 1 { 10 } else { 7 })).await;
                Ok(Renewal { sent, revision, released: BTreeSet::new() })
            }
        });
        let pod = async {
            let mut subscription = renewals.subscribe();
            for (second, revision) in [(7, 0), (11, 2), (13, 3)] {
                subscription.changed().await.unwrap();
                let newest = subscription.borrow().as_ref().unwrap().revision;
                assert_eq!((start.elapsed().as_secs(), newest), (second, revision));
            }
            drop(subscription);
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert!(requests.get() <= 8, "a node without fenced pods writes nothing");
        };
        tokio::select! {
            () = server => unreachable!(),
            () = pod => {}
        }
    }
}
