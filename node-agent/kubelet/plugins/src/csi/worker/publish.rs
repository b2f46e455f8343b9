//! Stages and publishes a volume for a pod. A target is never ready before it has been checked and given to `fsGroup`.
//!
//! # Reasons: Volumes
//!
//! - `VolumeNotMounted`: The CSI driver published the volume as a plain directory.

use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt;
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use litek8s_client::EventType;
use tokio_util::sync::CancellationToken;

use super::attachment::Attachment;
use super::{Failure, Worker};
use crate::csi::api;
use crate::csi::disk::{self, blocking};
use crate::csi::driver::Driver;
use crate::csi::error::Operation;
use crate::csi::messages::{Capability, PublishRequest, StageRequest};
use crate::csi::record::State;
use crate::csi::request::Request;

/// What both calls need.
struct Prerequisites {
    driver: Arc<Driver>,
    spec: CSIDriverSpec,
    attachment: Attachment,
}

impl Worker {
    pub(super) async fn set_up(&mut self, request: &Arc<Request>) -> Result<(), Failure> {
        let entry = self.entry.clone();
        let given = tokio::select! {
            biased;
            () = entry.goal_changed.notified() => return Err(Failure::Interrupted),
            given = self.prerequisites(request) => given?,
        };
        let failed = |cause: String| request.failed(Operation::Stage, cause);
        self.unstage_if_detached(request, &given.attachment).await.map_err(failed)?;
        let staging = self.stage(request, &given).await.map_err(failed)?;
        // Staging can take minutes.
        if entry.unwanted(&request.target).now_or_never().is_some() {
            return Err(Failure::Interrupted);
        }
        Ok(self
            .publish(request, &given, staging)
            .await
            .map_err(|cause| request.failed(Operation::Publish, cause))?)
    }

    /// Cancel-safe.
    async fn prerequisites(&mut self, request: &Request) -> Result<Prerequisites, Failure> {
        let failed = |cause: String| request.failed(Operation::Publish, cause);
        if self.record.mounts.values().any(|mount| mount.block != request.block) {
            return Err(failed("the volume is in use on this node with another volumeMode".to_owned()).into());
        }
        let object = self.csi_driver.listed().await.map_err(failed)?;
        request.check_lifecycle_mode(object.as_ref().map(|object| &object.spec)).map_err(failed)?;
        let first_call = if request.inline { Operation::Publish } else { Operation::Stage };
        let absent = |cause: String| request.failed(first_call, cause);
        // Nothing is attached without the driver, and its absence is the better explanation.
        self.shared.registry.require(&request.id.driver).await.map_err(absent)?;
        let attachment = self.wait_for_attachment(request).await?;
        let driver = self.shared.registry.require(&request.id.driver).await.map_err(absent)?;
        let spec = self.csi_driver.get().map(|object| object.spec.clone()).unwrap_or_default();
        Ok(Prerequisites { driver, spec, attachment })
    }

    /// Returns the staging path, if the volume has one.
    async fn stage(
        &mut self,
        request: &Arc<Request>,
        given: &Prerequisites,
    ) -> Result<Option<PathBuf>, String> {
        if request.inline || !given.driver.capabilities.has(Capability::StageUnstageVolume) {
            return Ok(None);
        }
        let path = match self.record.staging() {
            Some(path) if self.record.is_ready(path) => return Ok(Some(path.to_owned())),
            Some(path) => path.to_owned(),
            None => self.shared.root.staging(&request.id, &request.name, request.block),
        };
        let secrets = api::secret(&self.shared.client, request.source.node_stage_secret_ref.as_ref()).await?;
        let message = StageRequest {
            volume_id: request.id.handle.clone(),
            publish_context: given.attachment.publish_context.clone(),
            staging_target_path: path.display().to_string(),
            volume_capability: Some(request.capability(&given.driver.capabilities)),
            secrets,
            volume_context: request.source.volume_attributes.clone().unwrap_or_default(),
        };
        self.mount(&path, request, given.driver.stage(message)).await?;
        let state = disk::state(&path).map_err(|error| error.to_string())?;
        self.set_state(&path, state).await;
        Ok(Some(path))
    }

    async fn publish(
        &mut self,
        request: &Arc<Request>,
        given: &Prerequisites,
        staging: Option<PathBuf>,
    ) -> Result<(), String> {
        let client = &self.shared.client;
        let mut secrets = api::secret(client, request.source.node_publish_secret_ref.as_ref()).await?;
        let mut volume_context = request.volume_context(&given.spec);
        let tokens = api::tokens(client, &given.spec, &request.pod, &request.service_account).await?;
        match given.spec.service_account_token_in_secrets {
            Some(true) => secrets.extend(tokens),
            Some(false) | None => volume_context.extend(tokens),
        }
        let message = PublishRequest {
            volume_id: request.id.handle.clone(),
            publish_context: given.attachment.publish_context.clone(),
            staging_target_path: staging.clone().unwrap_or_default().display().to_string(),
            target_path: request.target.display().to_string(),
            volume_capability: Some(request.capability(&given.driver.capabilities)),
            readonly: request.read_only,
            secrets,
            volume_context,
        };
        self.mount(&request.target, request, given.driver.publish(message)).await?;
        self.accept(request, given, staging).await
    }

    /// Makes a published target ready, unless the pod's data would end up on the node's own disk.
    async fn accept(
        &mut self,
        request: &Arc<Request>,
        given: &Prerequisites,
        staging: Option<PathBuf>,
    ) -> Result<(), String> {
        let (target, is_first) = (request.target.clone(), !self.record.is_ready(&request.target));
        if is_first
            && let Some(staging) = staging.clone()
            && self.while_wanted(request, move |_| disk::shows_empty_staging(&target, &staging)).await?
        {
            // In this order: once the volume is staged, a target that is left would no longer be recognised.
            self.undo(&request.target).await.map_err(|error| error.message)?;
            self.invalidate_staging().await;
            return Err("the driver reported success, but has staged nothing".to_owned());
        }
        let (shared, owned) = (self.shared.clone(), request.clone());
        let ownership = request.ownership(&given.spec, &given.driver.capabilities);
        let state = self
            .while_wanted(request, move |cancelled| {
                let state = disk::accept_target(&shared.root, &owned, staging.as_deref())?;
                if let Some((group, policy)) = ownership {
                    group
                        .apply_until(&owned.target.canonicalize()?, policy, &|| cancelled.is_cancelled())
                        .map_err(std::io::Error::other)?;
                }
                Ok(state)
            })
            .await?;
        if is_first
            && state == State::Provided
            && !request.inline
            && !request.block
            && !request.target.is_symlink()
        {
            let message = format!(
                "The driver {} has published volume {:?} as a directory without a mount: its files are on the node's own disk",
                request.id.driver, request.name
            );
            self.shared.client.recorder().record(
                request.pod.clone(),
                EventType::Warning,
                "VolumeNotMounted",
                message,
            );
        }
        self.set_state(&request.target, state).await;
        Ok(())
    }

    /// Runs blocking work inside the volume, whose file system may hang. The pod's deletion does not wait for it.
    async fn while_wanted<T: Send + 'static>(
        &self,
        request: &Request,
        work: impl FnOnce(CancellationToken) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let cancelled = CancellationToken::new();
        let _guard = cancelled.clone().drop_guard();
        tokio::select! {
        result = blocking(move || work(cancelled)) => result,
        () = self.entry.unwanted(&request.target) => Err("the pod has terminated".to_owned()),
        }
    }
}
