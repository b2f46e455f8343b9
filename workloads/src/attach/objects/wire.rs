//! The fields that are read of each kind, as the API spells them.

use serde::Deserialize;
use serde::de::IgnoredAny;

/// A list that may be absent. Earlier releases stored `null` items.
pub(super) type List<T> = Option<Vec<Option<T>>>;

pub(super) fn items<T>(list: List<T>) -> impl Iterator<Item = T> {
    list.into_iter().flatten().flatten()
}

#[derive(Deserialize)]
pub(super) struct Parts<Spec, Status> {
    pub(super) spec: Option<Spec>,
    pub(super) status: Option<Status>,
}

/// Declares structs in which every field may be absent.
macro_rules! fields {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(super) struct $name {
            $(pub(super) $field: $type),*
        }
    )*};
}

fields! {
    PodSpec { node_name: String, volumes: List<PodVolume> }
    PodVolume { name: String, persistent_volume_claim: Option<ClaimSource>, ephemeral: Option<IgnoredAny> }
    ClaimSource { claim_name: String }
    PodStatus {
        phase: String,
        container_statuses: List<ContainerStatus>,
        init_container_statuses: List<ContainerStatus>,
        ephemeral_container_statuses: List<ContainerStatus>,
    }
    ContainerStatus { state: Option<ContainerState> }
    ContainerState { waiting: Option<IgnoredAny>, terminated: Option<IgnoredAny> }

    ClaimSpec { volume_name: String }

    VolumeSpec { csi: Option<CsiSource>, access_modes: List<String>, claim_ref: Option<ClaimRef> }
    CsiSource { driver: String, volume_handle: String }
    ClaimRef { namespace: String, name: String, uid: String }

    DriverSpec { attach_required: Option<bool> }

    AttachmentSpec { node_name: String, source: AttachmentSource }
    AttachmentSource { persistent_volume_name: String }
    AttachmentStatus { attached: bool, attach_error: Option<VolumeError>, detach_error: Option<VolumeError> }
    VolumeError { message: String, time: Option<String> }

    NodeSpec { taints: List<Taint> }
    Taint { key: String }
    NodeStatus { conditions: List<Condition>, volumes_attached: List<Attached>, volumes_in_use: List<String> }
    Condition { r#type: String, status: String, reason: Option<String> }
    Attached { name: String, device_path: String }
}
