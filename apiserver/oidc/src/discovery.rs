//! Fetches an issuer's keys by OpenID Connect Discovery 1.0: only over HTTPS, and bounded in time and size.

use std::time::Duration;

use litek8s_daemon::tls::ServerVerifier;
use litek8s_http::{BodyError, read_body, root_cause};
use litek8s_machinery::field::FieldError;
use reqwest::{Client, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;

use crate::config::IssuerConfig;
use crate::keys::KeySet;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_DOCUMENT_BYTES: u64 = 1024 * 1024;

/// Where an issuer's keys come from. Keys are kept across a reload as long as this stays the same.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Discovery {
    pub(crate) issuer: String,
    url: Url,
    /// Empty for those of the machine.
    authorities: Vec<CertificateDer<'static>>,
}

#[derive(Deserialize)]
struct ProviderMetadata {
    issuer: String,
    jwks_uri: String,
}

impl Discovery {
    pub(crate) fn new(config: &IssuerConfig) -> Result<Self, FieldError> {
        https_url("issuer.url", &config.url)?;
        let base = config.url.trim_end_matches('/');
        let url = match config.discovery_url.as_str() {
            "" => https_url("issuer.url", &format!("{base}/.well-known/openid-configuration"))?,
            url if url.trim_end_matches('/') == base => {
                return Err(FieldError::invalid(
                    "issuer.discoveryURL",
                    url,
                    "expected the URL of the document itself",
                ));
            }
            url => https_url("issuer.discoveryURL", url)?,
        };
        if !matches!(config.egress_selector_type.as_str(), "" | "controlplane") {
            return Err(FieldError::forbidden(
                "issuer.egressSelectorType",
                "not supported: the server always connects to issuers directly from its own machine",
            ));
        }
        let pem = config.certificate_authority.as_bytes();
        let authorities: Vec<_> = CertificateDer::pem_slice_iter(pem).map_while(Result::ok).collect();
        if authorities.is_empty() && !pem.is_empty() {
            return Err(FieldError::required(
                "issuer.certificateAuthority",
                "expected certificates in PEM format",
            ));
        }
        Ok(Self { issuer: config.url.clone(), url, authorities })
    }

    /// A client for [`Self::fetch`]. It obeys `HTTPS_PROXY` and `NO_PROXY`. Blocks to read the machine's CAs.
    pub(crate) fn client(&self) -> Result<Client, String> {
        let trusted = match self.authorities.as_slice() {
            [] => rustls_native_certs::load_native_certs().certs,
            given => given.to_vec(),
        };
        let tls = ServerVerifier::trusting(trusted)
            .client()
            .map_err(|error| error.to_string())?
            .with_no_client_auth();
        let builder =
            litek8s_http::builder(tls).https_only(true).timeout(REQUEST_TIMEOUT).pool_max_idle_per_host(0);
        builder.build().map_err(root_cause)
    }

    pub(crate) async fn fetch(&self, client: &Client) -> Result<KeySet, String> {
        let url = self.url.as_str();
        let body = get(client, url).await.map_err(|error| format!("{url}: {error}"))?;
        let ProviderMetadata { issuer, jwks_uri } = serde_json::from_slice(&body)
            .map_err(|error| format!("{url} is not an OpenID Connect discovery document: {error}"))?;
        if issuer != self.issuer {
            return Err(format!("{url} names the issuer {issuer:?}, but {:?} is configured", self.issuer));
        }
        let body = get(client, &jwks_uri).await.map_err(|error| format!("{jwks_uri}: {error}"))?;
        KeySet::parse(&body).map_err(|error| format!("{jwks_uri} is not a JSON Web Key Set: {error}"))
    }
}

/// The error leaves the URL out, because it may have a password.
fn https_url(path: &str, text: &str) -> Result<Url, FieldError> {
    let is_plain =
        |url: &Url| url.username().is_empty() && url.password().or(url.query()).or(url.fragment()).is_none();
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" && is_plain(url));
    url.ok_or_else(|| FieldError::required(path, "expected an https URL without user, query or fragment"))
}

async fn get(client: &Client, url: &str) -> Result<Vec<u8>, String> {
    let response = client.get(url).send().await.map_err(root_cause)?;
    if !response.status().is_success() {
        return Err(response.status().to_string());
    }
    read_body(response, MAX_DOCUMENT_BYTES).await.map_err(|error| match error {
        BodyError::TooLarge(limit) => format!("the response is larger than {limit} bytes"),
        BodyError::Network(error) => root_cause(error),
    })
}
