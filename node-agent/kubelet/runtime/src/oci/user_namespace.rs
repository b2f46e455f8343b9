//! What a pod's user namespace changes in the configuration of a container. Pure.

use std::path::PathBuf;

use serde_json::{Value, json};

use crate::error::{Result, RuntimeError};
use crate::id_range::IdRange;
use crate::{ContainerSpec, Propagation};

/// One that a supervisor holds.
#[derive(Debug)]
pub(crate) struct UserNamespace {
    pub(crate) range: IdRange,
    pub(crate) path: PathBuf,
}

impl UserNamespace {
    /// Sets the mappings in `linux`. The runtimes want them also for a namespace that they only join.
    pub(super) fn configure(&self, spec: &ContainerSpec, linux: &mut Value) -> Result<()> {
        let mut ids = [&spec.user.uid, &spec.user.gid].into_iter().chain(&spec.user.additional_gids);
        if let Some(id) = ids.find(|id| **id >= IdRange::LENGTH) {
            return Err(RuntimeError::Invalid(format!(
                "user or group {id} does not exist with hostUsers: false: use one below {}",
                IdRange::LENGTH
            )));
        }
        // The kernel would turn it into a slave mount without an error.
        if let Some(mount) = spec.mounts.iter().find(|mount| mount.propagation == Propagation::Bidirectional)
        {
            return Err(RuntimeError::Invalid(format!(
                "mounts below {} cannot propagate to the host with hostUsers: false",
                mount.destination
            )));
        }
        for field in ["uidMappings", "gidMappings"] {
            linux[field] = json!([{"containerID": 0, "hostID": self.range.first, "size": IdRange::LENGTH}]);
        }
        Ok(())
    }
}
