//! Verification of a backend's TLS certificate: by the CA bundle of its APIService, by the CAs that this machine
//! trusts, or not at all.

use std::sync::Arc;

use litek8s_daemon::pki::AnyCertificate;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

/// The certificate verifier for a backend: trusts the CAs in `bundle` (PEM), or those of the machine if it is empty.
/// `insecure` accepts any certificate.
pub(crate) fn trust(
    bundle: &[u8],
    insecure: bool,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, String> {
    if insecure {
        return Ok(Arc::new(AnyCertificate(provider.signature_verification_algorithms)));
    }
    let mut roots = RootCertStore::empty();
    let bundle = if bundle.is_empty() { system_bundle() } else { bundle.to_vec() };
    for certificate in CertificateDer::pem_slice_iter(&bundle) {
        let certificate = certificate.map_err(|error| format!("caBundle: {error}"))?;
        roots.add(certificate).map_err(|error| format!("caBundle: {error}"))?;
    }
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone()).build();
    Ok(verifier.map_err(|error| format!("caBundle: {error}"))?)
}

/// The CA bundle that this machine trusts (PEM); empty if there is none at the usual paths.
pub(crate) fn system_bundle() -> Vec<u8> {
    const FILES: [&str; 3] =
        ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
    FILES.iter().find_map(|file| std::fs::read(file).ok()).unwrap_or_default()
}
