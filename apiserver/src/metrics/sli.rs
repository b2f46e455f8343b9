//! The time that a request waits for admission webhooks and for a seat. Both depend on how the cluster is configured,
//! so Kubernetes' service level indicator for the latency of the API leaves them out.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static EXCLUDED: Cell<Duration>;
}

/// The output of a request's future, and for how long it held an [`Excluded`].
pub(crate) async fn measure<F: Future>(request: F) -> (F::Output, Duration) {
    EXCLUDED.scope(Cell::default(), async { (request.await, EXCLUDED.with(Cell::get)) }).await
}

/// Leaves the time until it is dropped out of the current request's latency.
#[must_use]
pub(crate) struct Excluded(Instant);

impl Excluded {
    pub(crate) fn begin() -> Self {
        Self(Instant::now())
    }
}

impl Drop for Excluded {
    fn drop(&mut self) {
        // The writes of the built-in controllers pass admission without being requests.
        let _ = EXCLUDED.try_with(|total| total.set(total.get() + self.0.elapsed()));
    }
}
