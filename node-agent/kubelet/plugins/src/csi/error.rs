//! Failures, worded as the events of upstream's kubelet.
//!
//! # Reasons: Volumes
//!
//! - `FailedMapVolume`, `FailedUnMount`, `VolumeResizeFailed`: A CSI driver failed to provide a block volume, to
//!   unmount a volume, or to resize one.

use std::fmt::Display;

/// Why a volume is not mounted or unmounted yet, for a Warning event. The work is retried without another call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The event's reason.
    pub reason: &'static str,
    /// The event's message.
    pub message: String,
}

impl Error {
    /// The reason with which a pod is to fail, so that its controller replaces it on another node (KEP-4876).
    pub const ATTACHMENT_LIMIT: &'static str = "VolumeAttachmentLimitExceeded";
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Attach,
    Stage,
    Publish,
    Expand,
    Unpublish,
    Unstage,
}

impl Operation {
    pub(crate) fn failed(self, volume: &str, block: bool, cause: impl Display) -> Error {
        let (reason, name) = match (self, block) {
            (Self::Attach, false) => ("FailedMount", "MountVolume.WaitForAttach"),
            (Self::Stage, false) => ("FailedMount", "MountVolume.MountDevice"),
            (Self::Publish, false) => ("FailedMount", "MountVolume.SetUp"),
            (Self::Attach, true) => ("FailedMapVolume", "MapVolume.WaitForAttach"),
            (Self::Stage, true) => ("FailedMapVolume", "MapVolume.SetUpDevice"),
            (Self::Publish, true) => ("FailedMapVolume", "MapVolume.MapPodDevice"),
            (Self::Expand, _) => ("VolumeResizeFailed", "NodeExpandVolume.NodeExpandVolume"),
            (Self::Unpublish, _) => ("FailedUnMount", "UnmountVolume.TearDown"),
            (Self::Unstage, _) => ("FailedUnMount", "UnmountDevice"),
        };
        Error { reason, message: format!("{name} failed for volume {volume:?} : {cause}") }
    }
}
