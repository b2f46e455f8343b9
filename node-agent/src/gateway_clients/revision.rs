//! What the kernel's table records of the saved inputs, so that the next agent can tell whether its files are as new. Pure.

use sha2::{Digest, Sha256};

use super::local::Local;
use crate::client_gateways::ClientGateways;

/// A digest of both as they are saved.
pub(super) fn of(known: &ClientGateways, local: &Local) -> u32 {
    let digest = Sha256::digest(serde_json::to_vec(&(known, local)).unwrap_or_default());
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}
