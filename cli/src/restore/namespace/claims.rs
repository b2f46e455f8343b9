//! Where the PersistentVolumeClaims of a namespace get their data, also those without a restore point, such as a CSI driver's.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::backup::ANNOTATION_BACKUP;
use serde_json::json;

use super::object::Saved;

/// Where a claim's data comes from.
pub(super) enum Data {
    /// A restore point.
    Restored,
    /// A volume that already waits for the claim, for example after an interrupted restore.
    Reserved(String),
    /// The claim still exists, and keeps its data.
    Kept,
    /// The PersistentVolume that it was bound to, which has outlived it.
    Volume(Box<PersistentVolume>),
    /// It had none, or its owner had excluded it from backups.
    Empty,
    Lost,
}

impl Data {
    /// For a claim that no longer exists, and has no restore point.
    pub(super) async fn of_deleted(client: &Client, claim: &Saved) -> Result<Self> {
        let metadata = &claim.json["metadata"];
        let Some(name) = claim.json["spec"]["volumeName"].as_str() else { return Ok(Self::Empty) };
        let volume = Api::<PersistentVolume>::all(client.clone()).get_opt(name).await;
        let volume = volume.with_context(|| format!("failed to read the PersistentVolume {name}"))?;
        let is_left_for_it = |volume: &PersistentVolume| {
            let spec = json!(volume.spec);
            volume.metadata.deletion_timestamp.is_none()
                && spec["persistentVolumeReclaimPolicy"] == "Retain"
                && ["namespace", "name"].iter().all(|field| spec["claimRef"][field] == metadata[field])
        };
        Ok(match volume.filter(is_left_for_it) {
            Some(volume) => Self::Volume(volume.into()),
            None if metadata["annotations"][ANNOTATION_BACKUP] == "false" => Self::Empty,
            None => Self::Lost,
        })
    }

    /// A line of the plan. A restore point has lines of its own.
    pub(super) fn describe(&self, claim: &str) -> Option<String> {
        Some(match self {
            Self::Restored => return None,
            Self::Reserved(volume) => {
                format!("Bind the PVC {claim} to the volume {volume}, which is reserved for it")
            }
            Self::Kept => format!("Keep the present data of the PVC {claim}"),
            Self::Volume(volume) => {
                format!("Bind the PVC {claim} to its previous volume {}", volume.name_any())
            }
            Self::Empty => format!("Start the PVC {claim} empty"),
            Self::Lost => {
                format!("Start the PVC {claim} EMPTY, because it has no restore point of that time")
            }
        })
    }
}

/// Lets a new claim of the same name bind a volume that was released.
pub(super) async fn reserve(client: &Client, volume: &PersistentVolume) -> Result<()> {
    let patch = json!({
        "metadata": {"resourceVersion": volume.resource_version()},
        "spec": {"claimRef": {"uid": null, "resourceVersion": null}},
    });
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let patched = volumes.patch(&volume.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await;
    patched.map(drop).with_context(|| format!("failed to reserve the volume {}", volume.name_any()))
}
