//! Expands a published volume when its claim asks for it. Only the claims of drivers with `EXPAND_VOLUME` are watched. The
//! watch only prompts: each attempt reads the claim, and writes its status with that version as a precondition.

use std::sync::Arc;

use crate::Code;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::Patch;
use kube::{Api, Resource, ResourceExt};
use litek8s_client::{EventType, Selector};
use litek8s_podspec::quantity::units;
use serde_json::{Value, json};

use super::{Targets, Worker};
use crate::csi::api::{self, Watched, patch_params, send};
use crate::csi::error::{Error, Operation};
use crate::csi::expansion::{self, Expansion};
use crate::csi::messages::{Capability, CapacityRange, ExpandRequest};
use crate::csi::request::Request;
use crate::csi::table::Shared;

pub(super) struct Expander {
    claims: Api<PersistentVolumeClaim>,
    claim: Watched<PersistentVolumeClaim>,
    selector: Selector,
    /// See [`expansion::needed`].
    known_size: i64,
    /// The version of the claim for which nothing is left to do.
    handled: Option<String>,
    /// Whether the driver has refused because the volume is in use. It is asked again before the next pod starts.
    needs_remount: bool,
}

pub(super) async fn claim_changed(expander: Option<&mut Expander>) {
    match expander {
        Some(expander) => expander.claim.changed().await,
        None => std::future::pending().await,
    }
}

impl Worker {
    /// Starts or ends the watch. A node may read a claim only while one of its pods uses it.
    pub(super) fn watch_claim(&mut self, targets: &Targets) {
        let wanted = targets.values().find_map(|target| {
            let request = target.request.as_ref()?;
            let claim = request.claim.as_ref()?;
            let namespace = claim.namespace.as_deref()?;
            Some((
                request.capacity,
                namespace,
                Selector::named(claim.name.as_deref()?).in_namespace(namespace),
            ))
        });
        self.expander.take_if(|expander| {
            wanted.as_ref().is_none_or(|(_, _, selector)| *selector != expander.selector)
        });
        if self.expander.is_none()
            && let Some((known_size, namespace, selector)) = wanted
            && let Some(driver) = self.shared.registry.get(&self.record.id.driver)
            && driver.capabilities.has(Capability::ExpandVolume)
        {
            let claims = Api::namespaced(self.shared.client.kube(), namespace);
            let claim = Watched::new(&self.shared.client, selector.clone());
            self.expander =
                Some(Expander { claims, claim, selector, known_size, handled: None, needs_remount: false });
        }
    }

    /// The request at whose target the volume is to be expanded now, a writable one if there is any.
    pub(super) fn expansion_request(&self, targets: &Targets) -> Option<Arc<Request>> {
        let expander = self.expander.as_ref().filter(|expander| !expander.needs_remount)?;
        let claim =
            expander.claim.get().filter(|claim| claim.metadata.resource_version != expander.handled)?;
        expansion::needed(&claim, expander.known_size)?;
        let volume = claim.spec.as_ref()?.volume_name.as_ref()?;
        let requests = targets.values().filter_map(|target| target.request.clone());
        requests
            .filter(|request| request.name == *volume && self.record.is_ready(&request.target))
            .min_by_key(|request| request.read_only)
    }

    pub(super) async fn expand_before_use(&mut self, targets: &Targets) -> Result<(), Error> {
        self.watch_claim(targets);
        if let Some(expander) = &mut self.expander {
            (expander.handled, expander.needs_remount) = (None, false);
            // If the claim comes later, so does the expansion.
            let _ = expander.claim.listed().await;
        }
        self.expand(targets).await
    }

    pub(super) async fn expand(&mut self, targets: &Targets) -> Result<(), Error> {
        let Some(request) = self.expansion_request(targets) else { return Ok(()) };
        let Some(expander) = &mut self.expander else { return Ok(()) };
        let Some(watched) = expander.claim.get() else { return Ok(()) };
        let staging = self.record.staging().map(|path| path.display().to_string()).unwrap_or_default();
        if let Err(cause) = expander.attempt(&self.shared, &request, &watched.name_any(), staging).await {
            let error = request.failed(Operation::Expand, cause);
            self.shared.client.recorder().record(
                request.pod.clone(),
                EventType::Warning,
                error.reason,
                &error.message,
            );
            return Err(error);
        }
        expander.handled = watched.resource_version();
        Ok(())
    }
}

impl Expander {
    async fn attempt(
        &mut self,
        shared: &Shared,
        request: &Request,
        name: &str,
        staging_target_path: String,
    ) -> Result<(), String> {
        let mut claim = send("get the claim", self.claims.get(name)).await?;
        let Some(needed) = expansion::needed(&claim, self.known_size) else { return Ok(()) };
        let objects = [request.pod.clone(), claim.object_ref(&())];
        let record = |type_: EventType, reason: &str, result: &str, detail: &str| {
            let message =
                format!("MountVolume.NodeExpandVolume {result} for volume {:?} {detail}", request.name);
            for object in &objects {
                shared.client.recorder().record(object.clone(), type_, reason, &message);
            }
        };
        if request.read_only {
            record(EventType::Warning, "FileSystemResizeFailed", "failed", "requested read-only file system");
            return Ok(());
        }
        let driver = shared.registry.require(&request.id.driver).await?;
        let secrets = api::secret(&shared.client, request.source.node_expand_secret_ref.as_ref()).await?;
        let size = match &needed {
            Expansion::Allocated(size) => {
                claim = self.patch_status(&claim, expansion::started()).await?;
                size.clone()
            }
            Expansion::Shared(size) => size.clone(),
            Expansion::Legacy => volume_capacity(shared, &request.name).await?,
        };
        let message = ExpandRequest {
            volume_id: request.id.handle.clone(),
            volume_path: request.target.display().to_string(),
            capacity_range: Some(CapacityRange { required_bytes: units(&size) }),
            staging_target_path,
            volume_capability: Some(request.capability(&driver.capabilities)),
            secrets,
        };
        if let Err(error) = driver.expand(message).await {
            let cause = format!("Expander.NodeExpand failed to expand the volume : {error}");
            if matches!(needed, Expansion::Allocated(_))
                && !error.uncertain
                && error.code != Code::Unavailable
            {
                let status = expansion::refused(&claim, &size, error.code, &cause, Time(Timestamp::now()));
                self.patch_status(&claim, status).await.map_err(|also| format!("{cause}; {also}"))?;
            }
            self.needs_remount = error.code == Code::FailedPrecondition;
            return Err(cause);
        }
        self.known_size = units(&size);
        if !matches!(needed, Expansion::Shared(_)) {
            self.patch_status(&claim, expansion::finished(&claim, &size)).await?;
        }
        record(EventType::Normal, "FileSystemResizeSuccessful", "succeeded", shared.client.node_name());
        Ok(())
    }

    async fn patch_status(
        &self,
        claim: &PersistentVolumeClaim,
        status: Value,
    ) -> Result<PersistentVolumeClaim, String> {
        let patch = Patch::Merge(
            json!({"metadata": {"resourceVersion": claim.resource_version()}, "status": status}),
        );
        send("update the PVC's status", self.claims.patch_status(&claim.name_any(), &patch_params(), &patch))
            .await
    }
}

async fn volume_capacity(shared: &Shared, name: &str) -> Result<Quantity, String> {
    let volumes = Api::<PersistentVolume>::all(shared.client.kube());
    let spec = send("get the PersistentVolume", volumes.get(name)).await?.spec.unwrap_or_default();
    expansion::storage(spec.capacity.as_ref())
        .cloned()
        .ok_or_else(|| "the PersistentVolume has no capacity".to_owned())
}
