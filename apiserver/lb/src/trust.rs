//! Which servers a check trusts: those with a certificate of the cluster's CA or, if no CA is known, any server.

use std::sync::Arc;

use anyhow::Context;
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::pki;
use litek8s_daemon::tls::ServerVerifier;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;

use crate::Options;

/// What is known of the cluster's CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trust {
    /// TLS is not used: a server that accepts a TCP connection counts as ready.
    Tcp,
    /// No CA is known. Whoever answers at a server's address is believed.
    Anybody,
    /// The SHA-256 of the CA certificate. The certificate itself can come from any server.
    Hash(String),
    /// The CA certificate in DER.
    Ca(Vec<u8>),
}

impl Trust {
    /// The trust that the flags ask for.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub(crate) fn new(options: &Options) -> anyhow::Result<Self> {
        if options.tcp_check {
            return Ok(Self::Tcp);
        }
        if let Some(file) = &options.ca_file {
            let pem = std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
            let der = pki::der_of_pem(&pem).with_context(|| format!("--ca-file {}", file.display()))?;
            return Ok(Self::Ca(der));
        }
        if let Some(file) = &options.token_file {
            return Ok(Self::Hash(TokenSource::file(file).read()?.ca_hash().to_owned()));
        }
        Ok(options.ca_hash.clone().map_or(Self::Anybody, Self::Hash))
    }

    /// Trust in the CA certificate `pem`, if it has the known hash.
    ///
    /// # Errors
    /// When it is another certificate.
    pub(crate) fn recognise(&self, pem: &str) -> anyhow::Result<Self> {
        let is_known =
            |der: &Vec<u8>| matches!(self, Self::Hash(hash) if *hash == pki::sha256_fingerprint(der));
        let known = pki::ders_of_pem(pem)?.into_iter().find(is_known).map(Self::Ca);
        known.context(
            "the server's CA does not match the given hash: it belongs to another cluster, or is an impostor",
        )
    }

    fn tls(&self) -> anyhow::Result<Arc<ClientConfig>> {
        let verifier = match self {
            Self::Ca(der) => {
                let ca = CertificateDer::from(der.clone());
                RootCertStore::empty().add(ca.clone()).context("the CA cannot be used")?;
                ServerVerifier::trusting(vec![ca])
            }
            Self::Tcp | Self::Anybody | Self::Hash(_) => ServerVerifier::skip_verify(),
        };
        Ok(Arc::new(verifier.client()?.with_no_client_auth()))
    }
}

/// What is trusted, with the TLS configuration of the checks. It resumes sessions, so that a check needs no signature.
#[derive(Debug)]
pub(crate) struct Believer {
    pub(crate) trust: Trust,
    pub(crate) tls: Arc<ClientConfig>,
}

impl Believer {
    /// # Errors
    /// When the CA is no certificate.
    pub(crate) fn new(trust: Trust) -> anyhow::Result<Self> {
        Ok(Self { tls: trust.tls()?, trust })
    }
}
