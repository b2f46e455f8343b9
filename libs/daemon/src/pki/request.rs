//! Creates a key and a certificate request for a machine that joins. The key never leaves the machine.

use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use super::PkiError;

/// A new key and its certificate request, both in PEM.
#[derive(Clone)]
pub struct KeyAndRequest {
    /// The private key, PKCS #8.
    pub key: String,
    /// The certificate request, signed by the key.
    pub request: String,
}

impl std::fmt::Debug for KeyAndRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyAndRequest").field("request", &self.request).finish_non_exhaustive()
    }
}

/// Creates an ECDSA P-256 key and a request for it. The signer decides what the certificate contains.
pub fn key_and_request(common_name: &str) -> Result<KeyAndRequest, PkiError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem();
    Ok(KeyAndRequest { request: request_for(&key, common_name)?, key })
}

/// A request for a key that exists. Both are PEM.
pub fn request_for(key: &str, common_name: &str) -> Result<String, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params.serialize_request(&KeyPair::from_pem(key)?)?.pem()?)
}

/// Refuses a subject on which rcgen's parser would panic: a relative distinguished name without an attribute.
pub(super) fn refuse_odd_subject(pem: &str) -> Result<(), PkiError> {
    let refuse = |reason: &str| PkiError::Request(reason.to_owned());
    let (_, block) =
        x509_parser::pem::parse_x509_pem(pem.as_bytes()).map_err(|_| refuse("not in PEM form"))?;
    let (_, request) =
        X509CertificationRequest::from_der(&block.contents).map_err(|_| refuse("not a PKCS #10 request"))?;
    let mut names = request.certification_request_info.subject.iter_rdn();
    if names.any(|name| name.iter().next().is_none()) {
        return Err(refuse("an empty relative name in the subject"));
    }
    Ok(())
}
