//! How a pod goes on from its checkpoint before a server has listed it.

use std::time::Duration;

use k8s_openapi::api::core::v1::Container;
use litek8s_image::Image;
use tokio::sync::watch;

use super::{Desired, Source, Worker};
use crate::offline::{Hold, SavedPod};
use crate::standby;

/// How long a server that answers may take to list the pods.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

impl Worker {
    /// Holds a pod that has no sandbox, as after a boot, until the API has said whether it still exists. Without a server,
    /// one that cannot harm a replacement goes on.
    pub(super) async fn wait_for_server(&mut self, desired: &mut watch::Receiver<Desired>) {
        let runs = self.sandbox_status.as_ref().is_some_and(|status| status.borrow().alive);
        if self.desired.source != Source::Checkpoint || runs || self.state.is_terminating() {
            return;
        }
        let client = self.host.client.clone();
        let _ = tokio::time::timeout(LIST_TIMEOUT, client.unless_offline(desired.changed())).await;
        self.desired = desired.borrow_and_update().clone();
        if self.desired.source != Source::Checkpoint {
            return;
        }
        let persistent_volumes = &self.volumes.objects().persistent_volumes().await;
        let saved = SavedPod { pod: &self.desired.pod, preassigned: self.preassigned, persistent_volumes };
        let (host, pod) = (self.host.clone(), self.desired.pod.clone());
        let has_claims = !persistent_volumes.is_empty();
        self.hold =
            saved.hold(client.node_name()).or_else(|| standby::hold(&host, &pod).filter(|_| has_claims));
        let Some(reason) = &self.hold else { return };
        tracing::info!(pod = self.name(), %reason, "the pod waits for a server");
        // A fenced pod gives up its volumes meanwhile.
        self.update_fence();
        self.publish(&self.status.clone().unwrap_or_default());
        let needs_standby = matches!(self.hold, Some(Hold::Standby(_)));
        while !self.state.is_terminating() {
            tokio::select! {
                () = standby::confirmed(&host, &pod), if needs_standby => break,
                _ = desired.changed() => break,
                Some(event) = self.events.1.recv() => self.handle(event),
            }
        }
        self.desired = desired.borrow_and_update().clone();
        self.hold = None;
    }

    /// The image of the container's last run, to be used whatever the pull policy: a node that reaches no server is
    /// unlikely to reach a registry.
    pub(super) fn last_image(&self, container: &Container) -> Option<Image> {
        let (_, last) = self.state.instances().find(|(name, _)| *name == container.name)?;
        let applies =
            self.desired.source == Source::Checkpoint && container.image.as_ref() == Some(&last.image.name);
        self.images.get(&container.name).filter(|_| applies).cloned()
    }
}
