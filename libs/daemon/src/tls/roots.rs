//! The CAs that TLS trusts, for clients and for servers. They can be replaced while connections are accepted.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::{ServerVerifier, TlsError};

/// Verifies servers, and through [`Roots::clients`] clients.
#[derive(Debug)]
pub struct Roots(RwLock<Verifiers>);

#[derive(Debug, Clone)]
struct Verifiers {
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<ServerVerifier>,
    /// rustls borrows these for as long as the verifier lives, so those of each rotation are leaked: some 100 bytes.
    subjects: &'static [DistinguishedName],
}

impl Verifiers {
    fn new(authorities: &[Vec<u8>]) -> Result<Self, TlsError> {
        let mut store = RootCertStore::empty();
        authorities.iter().try_for_each(|der| store.add(der.as_slice().into()))?;
        let (store, provider) = (Arc::new(store), Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let trusted = authorities.iter().cloned().map(CertificateDer::from).collect();
        Ok(Self {
            subjects: store.subjects().leak(),
            servers: Arc::new(ServerVerifier::new(trusted, &provider)),
            clients: WebPkiClientVerifier::builder_with_provider(store, provider).build()?,
        })
    }
}

impl Roots {
    /// Trusts these CA certificates, in DER.
    pub fn new(authorities: &[Vec<u8>]) -> Result<Self, TlsError> {
        Ok(Self(RwLock::new(Verifiers::new(authorities)?)))
    }

    /// Trusts these instead, from the next full handshake on.
    pub fn replace(&self, authorities: &[Vec<u8>]) -> Result<(), TlsError> {
        let verifiers = Verifiers::new(authorities)?;
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = verifiers;
        Ok(())
    }

    /// The verifier of clients, which must have a certificate if it is `mandatory`.
    pub fn clients(self: Arc<Self>, mandatory: bool) -> Arc<dyn ClientCertVerifier> {
        Arc::new(Clients { roots: self, mandatory })
    }

    fn get(&self) -> Verifiers {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ServerCertVerifier for Roots {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.get().servers.verify_server_cert(certificate, chain, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.get().servers.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.get().servers.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.get().servers.supported_verify_schemes()
    }
}

#[derive(Debug)]
struct Clients {
    roots: Arc<Roots>,
    mandatory: bool,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.roots.get().subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.roots.get().clients.verify_client_cert(certificate, chain, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.roots.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.roots.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.roots.supported_verify_schemes()
    }
}
