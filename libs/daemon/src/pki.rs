//! The PKI of the cluster: its CA and the certificates that it signs, with ECDSA P-256 keys in PEM files that only
//! their owner can read. Private keys never arrive from outside.

mod authority;
mod bundle;
mod certificate;
mod clock;
mod name;
mod request;
mod serial;
mod unverified;

use std::path::PathBuf;

pub use authority::{Authority, Identity, Leaf, Usage};
pub use bundle::{ders_of_pem, is_signed_by, pinned};
pub use certificate::{CertificateInfo, der_of_pem, inspect, inspect_der, renewal_due, sha256_fingerprint};
pub use clock::{ClockError, check_clock, date};
pub use request::{KeyAndRequest, key_and_request, request_for};
pub use serial::epoch_of;
pub use unverified::AnyCertificate;

/// Why a certificate cannot be made or read.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// Only one of a key and its certificate exists.
    #[error("{present} exists without {missing}; restore it from a backup or remove both")]
    Half {
        /// The file that exists.
        present: PathBuf,
        /// The file that is missing.
        missing: PathBuf,
    },
    /// The key does not belong to the certificate.
    #[error("{certificate} and {key} do not belong together")]
    Mismatch {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// The text has no certificate in PEM.
    #[error("no certificate in PEM form")]
    NotACertificate,
    /// The certificate request is unreadable or not signed by its own key.
    #[error("the certificate request cannot be accepted: {0}")]
    Request(String),
    /// A name cannot be encoded in a certificate.
    #[error("{0:?} is not allowed in a certificate")]
    Name(String),
    /// The library cannot create the certificate.
    #[error("cannot make the certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

#[cfg(test)]
mod tests;
