//! All that a sandbox is created with. New settings go here, because [`SandboxSpec`] is exhaustive.

use crate::SandboxSpec;

/// A sandbox. Make it from its [`SandboxSpec`], and then set the other fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SandboxConfig {
    /// Its name, namespaces and limits.
    pub spec: SandboxSpec,
}

impl From<SandboxSpec> for SandboxConfig {
    fn from(spec: SandboxSpec) -> Self {
        Self { spec, ..Self::default() }
    }
}
