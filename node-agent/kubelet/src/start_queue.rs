//! Limits how many new pods start at the same time.
//!
//! A hundred pods that share the processors are all ready late, and each reports the steps of its slow start. In the
//! order of their arrival, most are ready sooner, and each is reported once.

use std::num::NonZeroUsize;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::pod::{has_claim_or_csi_volume, is_critical, is_ending};

/// A start also waits for the API and the disk, so one for each processor would leave them idle.
const SLOTS_PER_PROCESSOR: usize = 4;

/// The slots of a node. A pod holds one until it runs or its start turns out to be slow, as with an image pull.
pub(crate) struct StartQueue(Arc<Semaphore>);

impl StartQueue {
    pub(crate) fn new(processors: NonZeroUsize) -> Self {
        Self(Arc::new(Semaphore::new(SLOTS_PER_PROCESSOR * processors.get())))
    }

    /// Waits for a slot. A critical pod needs none, nor does one that is deleted before its turn, or one
    /// that may wait for a CSI driver.
    pub(crate) async fn enter<T>(
        &self,
        mut desired: watch::Receiver<T>,
        pod: fn(&T) -> &Pod,
    ) -> Option<OwnedSemaphorePermit> {
        let needs_none = |pod: &Pod| is_critical(pod) || is_ending(pod) || has_claim_or_csi_volume(pod);
        tokio::select! {
            biased;
            _ = desired.wait_for(|desired| needs_none(pod(desired))) => None,
            slot = self.0.clone().acquire_owned() => slot.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures::poll;
    use serde_json::{Value, from_value, json};

    use super::*;

    fn desired(pod: Value) -> Pod {
        from_value(pod).unwrap()
    }

    #[tokio::test]
    async fn pods_wait_in_order_unless_they_are_critical_or_deleted() {
        let queue = StartQueue::new(NonZeroUsize::MIN);
        let [plain, deleted] = [(); 2].map(|()| watch::Sender::new(desired(json!({}))));
        let mut slots = Vec::new();
        for _ in 0..SLOTS_PER_PROCESSOR {
            slots.push(queue.enter(plain.subscribe(), |pod| pod).await.unwrap());
        }
        let mut waiting =
            [&deleted, &plain, &plain].map(|pod| Box::pin(queue.enter(pod.subscribe(), |pod| pod)));
        for pod in &mut waiting {
            assert!(poll!(pod).is_pending());
        }

        let critical = json!({"spec": {"containers": [], "priority": 2_000_001_000}});
        let critical = watch::Sender::new(desired(critical));
        assert!(matches!(poll!(Box::pin(queue.enter(critical.subscribe(), |pod| pod))), Poll::Ready(None)));
        deleted.send_replace(desired(json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})));
        assert!(matches!(poll!(&mut waiting[0]), Poll::Ready(None)));

        slots.pop();
        assert!(poll!(&mut waiting[2]).is_pending());
        assert!(matches!(poll!(&mut waiting[1]), Poll::Ready(Some(_))));
    }
}
