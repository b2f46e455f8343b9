//! What may be mounted of one volume. A path is entered before the call that mounts it, and leaves only when it is known to
//! be unmounted, so the record errs to one side whenever the agent dies. It holds no secret. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::csi::names::VolumeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    /// The call must be repeated before the path is used, and undone before it is forgotten.
    Uncertain,
    /// The call has succeeded, and the path was then a mount point.
    Mounted,
    /// The call has succeeded without a mount at the path, which CSI permits.
    Provided,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mount {
    /// `None` for the staging path.
    pub(crate) pod_uid: Option<String>,
    /// Of the PersistentVolume, or of an inline volume in its pod.
    pub(crate) name: String,
    pub(crate) block: bool,
    pub(crate) state: State,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) id: VolumeId,
    /// Whether it belongs in the Node's `volumesInUse`.
    pub(crate) attached: bool,
    /// The UID of the VolumeAttachment under which the first of the mounts was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) attachment: Option<String>,
    pub(crate) mounts: BTreeMap<PathBuf, Mount>,
}

impl Record {
    pub(crate) fn staging(&self) -> Option<&Path> {
        self.mounts.iter().find(|(_, mount)| mount.pod_uid.is_none()).map(|(path, _)| path.as_path())
    }

    /// The paths at which it may be published, each with its pod's UID.
    pub(crate) fn targets(&self) -> impl Iterator<Item = (&Path, &str)> {
        self.mounts.iter().filter_map(|(path, mount)| Some((path.as_path(), mount.pod_uid.as_deref()?)))
    }

    pub(crate) fn is_ready(&self, path: &Path) -> bool {
        self.mounts.get(path).is_some_and(|mount| mount.state != State::Uncertain)
    }

    pub(crate) fn set(&mut self, path: &Path, state: State) {
        if let Some(mount) = self.mounts.get_mut(path) {
            mount.state = state;
        }
    }

    /// Whether the volume was detached under its mounts. What the kernel has cached of it may then be outdated.
    pub(crate) fn was_detached(&self, attachment: &str) -> bool {
        !self.mounts.is_empty() && self.attachment.as_ref().is_some_and(|first| first != attachment)
    }

    /// The mounts are gone, but the driver may have state of its own to undo.
    pub(crate) fn rebooted(&mut self) {
        self.attachment = None;
        self.mounts.values_mut().for_each(|mount| mount.state = State::Uncertain);
    }

    /// Notes what others have unmounted. A pod would find an empty directory of the node's own disk there.
    pub(crate) fn verify(&mut self, is_mount_point: impl Fn(&Path) -> bool) {
        for (path, mount) in &mut self.mounts {
            if mount.state == State::Mounted && !is_mount_point(path) {
                mount.state = State::Uncertain;
            }
        }
    }
}
