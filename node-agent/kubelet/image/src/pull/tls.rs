//! TLS to a registry. It takes certificates that OpenSSL makes by default and Go accepts, but webpki does not: a server's
//! that is marked as an authority, and a client's of X.509 version 1. Issuer, name and dates are checked all the same.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::registries::Tls;

/// Reads the files of `tls` and the machine's root certificates, of which there may be none. Blocks.
pub(super) fn config(tls: &Tls) -> Result<ClientConfig, String> {
    let given = |path: &Option<PathBuf>| path.clone().filter(|path| !path.as_os_str().is_empty());
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let mut trusted = given(&tls.ca_file).map(|path| certificates(&path)).transpose()?.unwrap_or_default();
    trusted.extend(rustls_native_certs::load_native_certs().certs);
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier {
            trusted,
            roots,
            algorithms,
            insecure: tls.insecure_skip_verify,
        }));
    match (given(&tls.cert_file), given(&tls.key_file)) {
        (None, None) => Ok(builder.with_no_client_auth()),
        (Some(cert), Some(key)) => {
            Ok(builder.with_client_cert_resolver(Arc::new(identity(&cert, &key, &provider)?)))
        }
        _ => Err("cert_file and key_file must be given together".into()),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("failed to read {}: {error}", path.display()))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    found
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or_else(|| format!("{} holds no certificate in PEM format", path.display()))
}

/// The certificate is for the server to judge, and is not parsed.
fn identity(cert: &Path, key: &Path, provider: &CryptoProvider) -> Result<SingleCertAndKey, String> {
    let der = PrivateKeyDer::from_pem_slice(&read(key)?).ok();
    let signer = der.and_then(|der| provider.key_provider.load_private_key(der).ok());
    let signer = signer.ok_or_else(|| format!("{} holds no usable key in PEM format", key.display()))?;
    Ok(CertifiedKey::new(certificates(cert)?, signer).into())
}

#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    /// The same, for webpki.
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    /// `insecure_skip_verify`.
    insecure: bool,
}

impl Verifier {
    /// Whether a certificate is valid for a server now, and is either trusted itself, or an authority's that a trusted one
    /// has signed.
    fn trusts_directly(&self, der: &CertificateDer<'_>, now: UnixTime) -> bool {
        let (Ok((_, leaf)), Ok(now)) =
            (parse_x509_certificate(der), ASN1Time::from_timestamp(now.as_secs().cast_signed()))
        else {
            return false;
        };
        let is_valid = |certificate: &X509Certificate<'_>| {
            let usage = certificate.extended_key_usage();
            certificate.validity().is_valid_at(now)
                && usage.is_ok_and(|usage| usage.is_none_or(|it| it.value.server_auth || it.value.any))
        };
        let is_issuer = |issuer: &X509Certificate<'_>| {
            issuer.subject().as_raw() == leaf.issuer().as_raw()
                && issuer.is_ca()
                && is_valid(issuer)
                && matches!(issuer.name_constraints(), Ok(None))
                && ![OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&leaf.signature_algorithm.algorithm)
                && leaf.verify_signature(Some(issuer.public_key())).is_ok()
        };
        let vouches = |trusted: &CertificateDer<'_>| {
            trusted[..] == der[..]
                || (leaf.is_ca()
                    && parse_x509_certificate(trusted).is_ok_and(|(_, issuer)| is_issuer(&issuer)))
        };
        is_valid(&leaf) && self.trusted.iter().any(vouches)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.insecure {
            let parsed = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, self.algorithms.all)
                .or_else(|error| if self.trusts_directly(leaf, now) { Ok(()) } else { Err(error) })?;
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.insecure {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.insecure {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls13_signature(message, leaf, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
