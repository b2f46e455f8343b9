//! The parts of a rustls configuration that can be replaced without a restart: the own certificate and the trusted CAs.

mod roots;
mod verifier;

use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

pub use roots::Roots;
pub use verifier::ServerVerifier;

use crate::pki::Identity;

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// rustls refuses the key, the certificate or the CA.
    #[error("TLS: {0}")]
    Rustls(#[from] rustls::Error),
    /// A text is not PEM.
    #[error("TLS: {0}")]
    Pem(#[from] rustls_pki_types::pem::Error),
    /// The verifier of client certificates cannot be built.
    #[error("TLS: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// The certificate that new connections get.
#[derive(Debug)]
pub struct ServingCertificate(RwLock<Arc<CertifiedKey>>);

impl ServingCertificate {
    /// Serves this certificate.
    pub fn new(identity: &Identity) -> Result<Self, TlsError> {
        Ok(Self(RwLock::new(Arc::new(certified_key(identity)?))))
    }

    /// Serves another certificate from the next connection on.
    pub fn replace(&self, identity: &Identity) -> Result<(), TlsError> {
        let key = Arc::new(certified_key(identity)?);
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = key;
        Ok(())
    }
}

impl ResolvesServerCert for ServingCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.read().unwrap_or_else(PoisonError::into_inner).clone())
    }
}

impl ResolvesClientCert for ServingCertificate {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.read().unwrap_or_else(PoisonError::into_inner).clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The certificate and key in the form that rustls needs.
pub fn certified_key(identity: &Identity) -> Result<CertifiedKey, TlsError> {
    let chain =
        CertificateDer::pem_slice_iter(identity.certificate.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes())?;
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    Ok(CertifiedKey::from_der(chain, key, &provider)?)
}
