//! The lock by which no container starts on a frozen claim. It freezes nothing itself.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use litek8s_podspec::claim_name;
use tokio::sync::watch;

use crate::pod::{name, namespace, pod_spec};

/// As `NAMESPACE/NAME`.
pub(crate) fn claims_of(pod: &Pod) -> BTreeSet<String> {
    let claims = pod_spec(pod).volumes.iter().flatten().filter_map(|volume| claim_name(name(pod), volume));
    claims.map(|claim| format!("{}/{claim}", namespace(pod))).collect()
}

/// Keeps a freeze apart from the starts on its claims, and from other freezes, with which it could share a pod.
#[derive(Default)]
pub(crate) struct FreezeLock(watch::Sender<Vec<Holder>>);

#[derive(Clone, PartialEq)]
struct Holder {
    is_freeze: bool,
    claims: BTreeSet<String>,
}

/// A hold on the [`FreezeLock`].
pub(crate) struct Guard {
    holders: watch::Sender<Vec<Holder>>,
    own: Holder,
}

impl FreezeLock {
    /// Waits until no claim of `pod` is frozen, and keeps it so.
    pub(crate) async fn begin_start(&self, pod: &Pod) -> Guard {
        let claims = claims_of(pod);
        let own = Holder { is_freeze: false, claims: claims.clone() };
        self.acquire(own, |other| other.is_freeze && !other.claims.is_disjoint(&claims)).await
    }

    /// Holds back new starts at once, so that a container that keeps crashing cannot keep the freeze waiting.
    pub(crate) async fn begin_freeze(&self, claims: &BTreeSet<String>) -> Guard {
        let guard =
            self.acquire(Holder { is_freeze: true, claims: claims.clone() }, |other| other.is_freeze).await;
        let is_quiet =
            |all: &Vec<Holder>| all.iter().all(|other| other.is_freeze || other.claims.is_disjoint(claims));
        drop(self.0.subscribe().wait_for(is_quiet).await);
        guard
    }

    async fn acquire(&self, own: Holder, excludes: impl Fn(&Holder) -> bool) -> Guard {
        let mut changes = self.0.subscribe();
        let add = |holders: &mut Vec<Holder>| {
            let is_free = !holders.iter().any(&excludes);
            holders.extend(is_free.then(|| own.clone()));
            is_free
        };
        while !self.0.send_if_modified(add) {
            // The sender is borrowed, so the channel cannot close.
            let _ = changes.changed().await;
        }
        Guard { holders: self.0.clone(), own }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.holders.send_modify(|holders| {
            if let Some(at) = holders.iter().position(|holder| *holder == self.own) {
                holders.swap_remove(at);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::pod;

    #[test]
    fn a_freeze_waits_for_starts_on_its_claims_and_holds_back_only_those() {
        let user = |claim| {
            pod(
                json!({"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]}),
            )
        };
        let (lock, database, other) = (FreezeLock::default(), user("data"), user("photos"));
        let (claims, starting) = (claims_of(&database), lock.begin_start(&database).now_or_never().unwrap());
        let mut freeze = Box::pin(lock.begin_freeze(&claims));
        assert!((&mut freeze).now_or_never().is_none());
        let mut next = Box::pin(lock.begin_start(&database));
        assert!((&mut next).now_or_never().is_none());
        drop(starting);
        let frozen = freeze.now_or_never().unwrap();
        assert!((&mut next).now_or_never().is_none() && lock.begin_start(&other).now_or_never().is_some());
        assert!(lock.begin_freeze(&claims_of(&other)).now_or_never().is_none());
        drop(frozen);
        assert!(next.now_or_never().is_some());
    }
}
