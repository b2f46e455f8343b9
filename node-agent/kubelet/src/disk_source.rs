//! What can fill a disk. The eviction guard measures these, and a pod that writes to one may have to wait for it.

use std::fmt;
use std::path::PathBuf;

/// Files that are measured together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The volume of the claim `NAMESPACE/NAME`.
    Claim(String),
    /// The directory that pods mount as a `hostPath` volume with this path.
    HostPath(PathBuf),
    /// The ephemeral storage of the pod with this UID.
    Pod(String),
}

impl Source {
    /// Whether its files stay when its writers are evicted.
    pub(crate) fn is_persistent(&self) -> bool {
        !matches!(self, Self::Pod(_))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim(claim) => write!(f, "the PVC {claim}"),
            Self::HostPath(path) => write!(f, "the hostPath {}", path.display()),
            Self::Pod(uid) => write!(f, "the pod with the UID {uid}"),
        }
    }
}
