//! Waits until a volume is attached to this node and will stay so. The node never attaches or detaches anything itself.

use std::path::Path;
use std::time::Duration;

use crate::Code;
use k8s_openapi::api::storage::v1::{VolumeAttachment, VolumeAttachmentStatus};
use kube::Api;
use tokio::time::Instant;

use super::{Failure, Worker};
use crate::csi::api::send;
use crate::csi::error::{Error, Operation};
use crate::csi::messages::Map;
use crate::csi::node::in_use::attached;
use crate::csi::request::Request;

/// After how long a pod is told why it waits.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
const DETACHED: &str = "the volume was detached from this node while mounted, and has to be mounted again";

/// The default is that of a volume that needs no attachment.
#[derive(Default)]
pub(super) struct Attachment {
    uid: Option<String>,
    pub(super) publish_context: Map,
}

impl Worker {
    /// The CSIDriver must have been listed. Cancel-safe.
    pub(super) async fn wait_for_attachment(&mut self, request: &Request) -> Result<Attachment, Failure> {
        let (name, mut nodes) = (request.id.unique_name(), self.shared.client.node());
        let deadline = Instant::now() + REPORT_INTERVAL;
        loop {
            if request.inline
                || self.csi_driver.get().is_some_and(|driver| driver.spec.attach_required == Some(false))
            {
                return Ok(Attachment::default());
            }
            if nodes.borrow_and_update().as_ref().is_some_and(|node| attached(node).any(|one| one == name)) {
                break;
            }
            tokio::select! {
                _ = nodes.changed() => {}
                () = self.csi_driver.changed() => {}
                () = tokio::time::sleep_until(deadline) => return Err(Failure::Unattached(self.explain(request).await)),
            }
        }
        let failed = |cause: String| request.failed(Operation::Attach, cause);
        self.record.attached = true;
        self.shared.in_use.acquire(&name).await.map_err(failed)?;
        let (uid, status) = self.get_attachment().await.map_err(failed)?;
        if !status.attached {
            return Err(failed("its VolumeAttachment is not attached".to_owned()).into());
        }
        Ok(Attachment { uid, publish_context: status.attachment_metadata.unwrap_or_default() })
    }

    /// Lets no further pod use the mounts of an earlier attachment: another node may have written to the volume since.
    pub(super) async fn unstage_if_detached(
        &mut self,
        request: &Request,
        attachment: &Attachment,
    ) -> Result<(), String> {
        // Its driver expects other writers.
        let is_shared = request.has_access_mode("ReadWriteMany") || request.has_access_mode("ReadOnlyMany");
        let Some(uid) = attachment.uid.as_ref().filter(|_| !is_shared) else { return Ok(()) };
        if self.record.was_detached(uid) {
            if self.record.is_ready(&request.target) {
                return Ok(());
            }
            if self.record.targets().any(|(path, _)| path != request.target) {
                return Err(format!("{DETACHED}: delete the earlier pods that use it on this node"));
            }
            let staging = self.record.staging().map(Path::to_owned);
            for path in [&request.target].into_iter().chain(&staging) {
                self.undo(path).await.map_err(|error| format!("{DETACHED}: {error}"))?;
            }
        }
        self.record.attachment = Some(uid.clone());
        Ok(())
    }

    /// The UID and the status of the VolumeAttachment.
    async fn get_attachment(&self) -> Result<(Option<String>, VolumeAttachmentStatus), String> {
        let name = self.record.id.attachment(self.shared.client.node_name());
        let attachments = Api::<VolumeAttachment>::all(self.shared.client.kube());
        let attachment = send("get the VolumeAttachment", attachments.get(&name)).await?;
        match attachment.metadata.deletion_timestamp {
            Some(_) => Err("volume attachment is being deleted".to_owned()),
            None => Ok((attachment.metadata.uid, attachment.status.unwrap_or_default())),
        }
    }

    async fn explain(&self, request: &Request) -> Error {
        let Some(error) = self.get_attachment().await.ok().and_then(|(_, status)| status.attach_error) else {
            return request.failed(Operation::Attach, "the volume is not attached to this node yet");
        };
        let cause = error.message.unwrap_or_default();
        let updates_limit = self
            .csi_driver
            .get()
            .is_some_and(|driver| driver.spec.node_allocatable_update_period_seconds.is_some());
        if !updates_limit || error.error_code != Some(Code::ResourceExhausted as i32) {
            return request.failed(Operation::Attach, cause);
        }
        // First, or the scheduler would send the pod's replacement here again.
        self.shared.registry.update_limit(&request.id.driver).await;
        let message = format!(
            "Node has reached its volume attachment limit, rejecting pod. Volume {:?}: {cause}",
            request.name
        );
        Error { reason: Error::ATTACHMENT_LIMIT, message }
    }
}
