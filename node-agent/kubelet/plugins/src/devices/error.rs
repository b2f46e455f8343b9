//! Why a container does not have its devices yet. Each text is the message of its waiting state.

/// Trying again may succeed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The plugin of this resource has not listed its devices.
    #[error("waiting for the device plugin of {0} to register: check its pod on this node")]
    NotRegistered(String),
    /// Too many devices are unhealthy, or other containers have them.
    #[error("waiting for healthy devices of {resource}: requested {requested}, available {available}")]
    Insufficient {
        /// Its name.
        resource: String,
        /// The container's limit.
        requested: usize,
        /// The devices that it could have.
        available: usize,
    },
    /// A call has failed or timed out.
    #[error("the device plugin of {resource} failed in {method}: {cause}")]
    Call {
        /// Its name.
        resource: String,
        /// Such as `Allocate`.
        method: &'static str,
        /// The plugin's message, or what became of the call.
        cause: String,
    },
    /// The allocation is not on the disk.
    #[error("failed to save the allocation of devices: {0}")]
    Checkpoint(String),
}
