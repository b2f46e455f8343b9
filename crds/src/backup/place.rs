//! The repositories that a BackupConfig names: the first, the second, and the former ones.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde::{Deserialize, Serialize};

use super::{BackupConfigSpec, Keep};

/// Where a repository is, and how it is opened. A change of these settings is tried before it comes into force.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Place {
    /// The location, as restic names it.
    pub repository: String,
    /// The node that has the directory, or that is in charge of a remote repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The Secret in [`SECRET_NAMESPACE`](super::SECRET_NAMESPACE).
    pub secret_name: String,
}

impl Place {
    /// The repository's name in the status and in messages. Directories of one path on two nodes are two repositories.
    pub fn location(&self) -> String {
        match self.node.as_ref().filter(|_| self.repository.starts_with('/')) {
            Some(node) => format!("{node}:{}", self.repository),
            None => self.repository.clone(),
        }
    }
}

/// The second repository, which is filled by `restic copy`. A setting that it lacks is taken from the first repository,
/// except for `append_only`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CopySpec {
    /// Where it is.
    #[serde(flatten)]
    pub place: Place,
    /// What is kept of each claim, and of the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    /// The highest rate of each upload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload_bytes_per_second: Option<Quantity>,
    /// How much of the repository is read back on an average day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify_bytes_per_day: Option<Quantity>,
    /// Whether the storage refuses to delete files. It is detected if this is not set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub append_only: Option<bool>,
}

impl BackupConfigSpec {
    /// The first repository, as the owner wants it.
    pub fn place(&self) -> Place {
        Place {
            repository: self.repository.clone(),
            node: self.node.clone(),
            secret_name: self.secret_name.clone(),
        }
    }

    /// These settings, with the first repository at another place.
    #[must_use]
    pub fn at(&self, Place { repository, node, secret_name }: Place) -> Self {
        Self { repository, node, secret_name, ..self.clone() }
    }

    /// The settings of the second repository, in the form of the first one's.
    pub fn of_copy(&self) -> Option<Self> {
        let CopySpec { place, keep, upload_bytes_per_second, verify_bytes_per_day, append_only } =
            self.copy.clone()?;
        let first = self.at(place);
        Some(Self {
            keep: keep.unwrap_or(first.keep),
            upload_bytes_per_second: upload_bytes_per_second.or(first.upload_bytes_per_second),
            verify_bytes_per_day: verify_bytes_per_day.or(first.verify_bytes_per_day),
            append_only,
            copy: None,
            ..first
        })
    }
}
