//! All that a sandbox is created with. New settings go here, because [`SandboxSpec`] is exhaustive.

use std::collections::BTreeMap;

use crate::SandboxSpec;

/// A sandbox. Make it from its [`SandboxSpec`], and then set the other fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SandboxConfig {
    /// Whether containers share a user namespace of their own, with the IDs 0 to 65535, and get their mounts idmapped.
    /// It excludes the host's network, IPC and PID namespaces.
    pub user_namespace: bool,
    /// The most bytes of huge pages, by page size in bytes. A size that is left out has no limit.
    pub huge_pages: BTreeMap<u64, u64>,
    /// The handler of its RuntimeClass; `None` is the node's own OCI runtime.
    pub handler: Option<String>,
    /// Its name, namespaces and limits.
    pub spec: SandboxSpec,
}

impl From<SandboxSpec> for SandboxConfig {
    fn from(spec: SandboxSpec) -> Self {
        Self { spec, ..Self::default() }
    }
}
