//! Serial numbers, which carry the epoch in which a certificate was signed. The epoch is a counter of the cluster that
//! every rotation and revocation raises, so "signed before" can be decided without trusting any clock.

use std::time::SystemTime;

use rcgen::SerialNumber;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The start of a serial number with an epoch.
const MARK: &[u8] = b"lk8s";
/// The bytes after mark and epoch that make a number unique. RFC 5280 §4.1.2.2 allows 20 bytes in all.
const UNIQUE: usize = 11;

/// The serial number of the certificate for `public_key` that ends at `end`.
pub(super) fn serial_number(epoch: u32, public_key: &[u8], end: SystemTime) -> SerialNumber {
    let nanos = end.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();
    let hash = Sha256::digest([public_key, &nanos.to_be_bytes()].concat());
    SerialNumber::from_slice(&[MARK, &epoch.to_be_bytes(), &hash[..UNIQUE]].concat())
}

/// The epoch of a certificate in DER; 0 for one that an earlier version or another program signed.
pub fn epoch_of(der: &[u8]) -> u32 {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return 0 };
    match certificate.raw_serial().strip_prefix(MARK).and_then(|rest| rest.split_first_chunk()) {
        Some((epoch, unique)) if unique.len() == UNIQUE => u32::from_be_bytes(*epoch),
        _ => 0,
    }
}
