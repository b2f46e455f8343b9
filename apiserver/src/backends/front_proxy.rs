//! The identity of this server towards its backends: a client certificate from a CA that signs nothing else. A
//! backend that trusts this CA accepts the user named in the request's `X-Remote-*` headers (request header
//! authentication).

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use litek8s_daemon::pki::{Authority, Identity, Leaf, PkiError, Usage};
use litek8s_daemon::tls::certified_key;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

/// The certificate's common name, which backends are told to accept (`requestheader-allowed-names`).
pub(crate) const NAME: &str = "front-proxy-client";
const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The CA and the current client certificate. New connections use the current one.
pub(crate) struct FrontProxy {
    /// Locked while the certificate's files are written.
    authority: Mutex<Authority>,
    /// The CAs that backends should trust, in PEM.
    bundle: RwLock<String>,
    directory: std::path::PathBuf,
    current: Arc<Current>,
}

#[derive(Debug, Default)]
struct Current(RwLock<Option<Arc<CertifiedKey>>>);

impl FrontProxy {
    /// Opens `front-proxy-ca` and `front-proxy-client` in `directory`, or creates them.
    pub(super) fn open(directory: &Path, now: SystemTime) -> Result<Self, PkiError> {
        let authority = Authority::open(directory, "front-proxy-ca", now)?;
        let (bundle, authority) = (RwLock::new(authority.pem().to_owned()), Mutex::new(authority));
        let front_proxy =
            Self { authority, bundle, directory: directory.to_owned(), current: Arc::default() };
        front_proxy.refresh(now)?;
        Ok(front_proxy)
    }

    /// The certificates of the trusted CAs (PEM).
    pub(crate) fn ca(&self) -> String {
        self.bundle.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes a certificate of `authority`, which is among the CAs of `bundle`.
    pub(super) fn replace(
        &self,
        authority: Authority,
        bundle: String,
        now: SystemTime,
    ) -> Result<(), PkiError> {
        *self.authority.lock().unwrap_or_else(PoisonError::into_inner) = authority;
        self.refresh(now)?;
        *self.bundle.write().unwrap_or_else(PoisonError::into_inner) = bundle;
        Ok(())
    }

    /// A resolver that always gives the current client certificate.
    pub(super) fn certificate(&self) -> Arc<dyn ResolvesClientCert> {
        self.current.clone()
    }

    /// Renews the certificate if it is due.
    pub(crate) fn refresh(&self, now: SystemTime) -> Result<(), PkiError> {
        let leaf = Leaf {
            common_name: NAME.to_owned(),
            organizations: Vec::new(),
            hostnames: Vec::new(),
            addresses: Vec::new(),
            usage: Usage::Client,
            life: YEAR,
        };
        let authority = self.authority.lock().unwrap_or_else(PoisonError::into_inner);
        let (identity, new) = crate::full_disk::identity(&authority, &self.directory, NAME, &leaf, now)?;
        if new {
            tracing::info!("the certificate for aggregated servers is made");
        }
        self.current.set(&identity);
        Ok(())
    }
}

impl Current {
    fn set(&self, identity: &Identity) {
        match certified_key(identity) {
            Ok(key) => *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(key)),
            Err(error) => {
                tracing::error!(%error, "failed to load the front proxy's certificate, keeping the last one")
            }
        }
    }
}

impl ResolvesClientCert for Current {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn has_certs(&self) -> bool {
        true
    }
}
