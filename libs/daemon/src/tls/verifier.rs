//! The verifier of our TLS clients. It takes what Go takes and webpki does not: a server's certificate that is itself
//! among the trusted ones, or that is marked as an authority, as OpenSSL does by default. Issuer, name and dates are
//! checked all the same.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

/// webpki's verification of a server, which also takes a certificate that is marked as an authority.
#[derive(Debug)]
pub struct ServerVerifier {
    trusted: Vec<CertificateDer<'static>>,
    /// The same, for webpki.
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    insecure: bool,
}

impl ServerVerifier {
    /// Trusts these certificates, and those that they have signed.
    pub fn new(trusted: Vec<CertificateDer<'static>>, provider: &CryptoProvider) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Self { trusted, roots, algorithms: provider.signature_verification_algorithms, insecure: false }
    }

    /// [`Self::new`] with the provider that all of litek8s uses.
    pub fn trusting(trusted: Vec<CertificateDer<'static>>) -> Self {
        Self::new(trusted, &crypto::aws_lc_rs::default_provider())
    }

    /// Verifies nothing. The certificate is not even parsed, so it may be of X.509 version 1, or have a short key.
    pub fn skip_verify() -> Self {
        Self::trusting(Vec::new()).insecure(true)
    }

    /// The configuration of a client with this verifier, for TLS 1.2 and 1.3, up to its own certificate.
    ///
    /// # Errors
    /// When the provider supports neither version.
    pub fn client(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        let provider = Arc::new(crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(self)))
    }

    /// With `true`, nothing at all is verified.
    #[must_use]
    pub fn insecure(self, insecure: bool) -> Self {
        Self { insecure, ..self }
    }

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

impl ServerCertVerifier for ServerVerifier {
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
