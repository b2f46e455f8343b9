//! Texts with several CA certificates, as a cluster has them while and after its CA is rotated.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::certificate::pem_of_der;
use super::{PkiError, sha256_fingerprint};

/// All certificates of a PEM text, in DER; at least one.
pub fn ders_of_pem(pem: &str) -> Result<Vec<Vec<u8>>, PkiError> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).map(|der| der.map(|der| der.to_vec()));
    all.collect::<Result<Vec<_>, _>>().ok().filter(|all| !all.is_empty()).ok_or(PkiError::NotACertificate)
}

/// The certificate of `bundle` that has this fingerprint, in PEM. The fingerprint vouches for none of the others.
pub fn pinned(bundle: &str, fingerprint: &str) -> Option<String> {
    let found = ders_of_pem(bundle).ok()?.into_iter().find(|der| sha256_fingerprint(der) == fingerprint);
    found.map(|der| pem_of_der(&der))
}

/// Whether the key of the certificate `ca` signed `certificate`. Both are DER; no time is compared.
pub fn is_signed_by(certificate: &[u8], ca: &[u8]) -> bool {
    match (X509Certificate::from_der(certificate), X509Certificate::from_der(ca)) {
        (Ok((_, certificate)), Ok((_, ca))) => certificate.verify_signature(Some(ca.public_key())).is_ok(),
        _ => false,
    }
}
