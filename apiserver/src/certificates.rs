//! CertificateSigningRequests: who may approve and sign them, which of them this server approves and signs itself
//! with the cluster's CA, and when they are deleted.

mod asked;
pub(crate) mod decide;
mod signer;
mod strategy;

pub(crate) use strategy::CertificateRequests;

pub(crate) const GROUP: &str = "certificates.k8s.io";
pub(crate) const RESOURCE: &str = "certificatesigningrequests";
/// The condition of an approved request.
const APPROVED: &str = "Approved";
/// The condition of a denied request.
const DENIED: &str = "Denied";
/// The condition of an approved request that the signer could not sign.
const FAILED: &str = "Failed";

/// Whether the request has the condition `kind`.
fn has_condition(object: &serde_json::Value, kind: &str) -> bool {
    object["status"]["conditions"].as_array().is_some_and(|list| list.iter().any(|c| c["type"] == kind))
}

#[cfg(test)]
mod tests;
