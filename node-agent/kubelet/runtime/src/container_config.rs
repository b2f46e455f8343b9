//! All that a container is started with. New settings go here, because [`ContainerSpec`] is exhaustive.
//!
//! They reach the OCI runtime in `config.json`, which the agent writes, so a supervisor of any release can start them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::{AppArmor, ContainerSpec};

/// A container. Make it from its [`ContainerSpec`], and then set the other fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerConfig {
    /// Its process, files, privileges and limits.
    pub spec: ContainerSpec,
    /// The devices that it gets beside the default ones.
    pub devices: Vec<Device>,
    /// Its devices of the Container Device Interface, each as `vendor/class=name`.
    pub cdi_devices: Vec<String>,
    /// The paths of the image's `VOLUME`. Each that no mount covers gets a writable copy, which ends with the container.
    pub anonymous_volumes: Vec<String>,
    /// Options such as `noexec`, by the `destination` of their mount.
    pub mount_options: BTreeMap<String, Vec<String>>,
    /// Whether nothing in `/proc` and `/sys` is masked, and `/proc` is writable. It needs a user namespace.
    pub unmasked_proc: bool,
    /// The most bytes of huge pages, by page size in bytes. A size that is left out has only the pod's limit.
    pub huge_pages: BTreeMap<u64, u64>,
    /// The AppArmor profile.
    pub apparmor: AppArmor,
}

impl From<ContainerSpec> for ContainerConfig {
    fn from(spec: ContainerSpec) -> Self {
        Self { spec, ..Self::default() }
    }
}

/// A device of the host, for which a container gets a node and a rule in its cgroup. The node has the mode and the
/// owner that it has on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// A block or character device, a directory of such, or a link to either.
    pub source: PathBuf,
    /// The path in the container.
    pub destination: String,
    /// Whether the cgroup refuses to open it for writing. A privileged container can all the same.
    pub read_only: bool,
    /// Those of the letters `rwm` that the cgroup allows at most. Empty means all.
    pub permissions: String,
}

impl Device {
    /// A device that can be read and written.
    pub fn new(source: impl Into<PathBuf>, destination: impl Into<String>) -> Self {
        Self {
            source: source.into(),
            destination: destination.into(),
            read_only: false,
            permissions: String::new(),
        }
    }
}
