//! Reports work on a volume that does not end. It is not repeated: each attempt would block another thread.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Resource;
use litek8s_client::{Client, EventType};

/// After how long work is reported.
pub(super) const SLOW: Duration = Duration::from_secs(15);

/// A Warning event that a pod gets if some work is slow.
pub(crate) struct SlowWarning {
    client: Client,
    pod: ObjectReference,
    reason: &'static str,
    message: String,
}

impl SlowWarning {
    /// `what` says what has not happened, such as `volume "data" is not ready`.
    pub(crate) fn new(client: &Client, pod: &Pod, reason: &'static str, what: &str) -> Self {
        let message = format!("{what} after {} s, waiting: its file system does not answer", SLOW.as_secs());
        Self { client: client.clone(), pod: pod.object_ref(&()), reason, message }
    }

    /// Adds another possible cause.
    pub(super) fn or(self, cause: &str) -> Self {
        Self { message: format!("{}, or {cause}", self.message), ..self }
    }

    pub(crate) async fn during<T>(self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        if let Ok(result) = tokio::time::timeout(SLOW, &mut work).await {
            return result;
        }
        self.client.recorder().record(self.pod, EventType::Warning, self.reason, self.message);
        work.await
    }
}
