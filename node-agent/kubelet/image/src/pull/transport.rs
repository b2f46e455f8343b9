//! HTTP for one endpoint: which client a URL gets, and which redirects are followed with what.

use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{AUTHORIZATION, LOCATION};
use reqwest::{Client, Request, Response, Url, redirect};

use super::registries::{Endpoint, Tls, is_loopback};
use super::{Failure, RegistryOptions, tls};
use crate::error::excerpt;

const MAX_REDIRECTS: usize = 10;

/// What shows that an answer is genuine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Integrity {
    /// Only the connection, as for a tag or a token. No redirect may leave TLS.
    Connection,
    /// The digest that it is asked for by. It may come from anywhere.
    Digest,
}

/// Clients with the endpoint's TLS settings.
#[derive(Clone)]
pub(super) struct Transport {
    remote: Client,
    /// For an endpoint on loopback. Its exemption from verification does not extend to the hosts that it names.
    loopback: Option<Client>,
}

impl Transport {
    pub(super) async fn new(endpoint: &Arc<Endpoint>, options: &RegistryOptions) -> Result<Self, Failure> {
        let (endpoint, stall_timeout) = (Arc::clone(endpoint), options.stall_timeout);
        // It reads all of the machine's root certificates.
        let built = tokio::task::spawn_blocking(move || Self::build(&endpoint, stall_timeout)).await;
        built.map_err(|error| error.to_string()).flatten().map_err(Failure::Protocol)
    }

    fn build(endpoint: &Endpoint, stall_timeout: Duration) -> Result<Self, String> {
        let client = |for_loopback: bool| -> Result<Client, String> {
            let insecure_skip_verify =
                endpoint.tls.insecure_skip_verify || (for_loopback && endpoint.is_tls_optional);
            litek8s_http::builder(tls::config(&Tls { insecure_skip_verify, ..endpoint.tls.clone() })?)
                .redirect(redirect::Policy::none())
                .read_timeout(stall_timeout)
                // nginx sends a header in as many lines as its configuration has for it.
                .http1_allow_obsolete_multiline_headers_in_responses(true)
                .http1_allow_spaces_after_header_name_in_responses(true)
                .build()
                .map_err(|error| network(error).to_string())
        };
        Ok(Self {
            remote: client(false)?,
            loopback: is_loopback(&endpoint.base).then(|| client(true)).transpose()?,
        })
    }

    /// Follows redirects. Credentials stay with the server that they were meant for.
    pub(super) async fn send(&self, original: &Request, integrity: Integrity) -> Result<Response, Failure> {
        let (mut url, mut has_left_tls) = (original.url().clone(), false);
        for _ in 0..=MAX_REDIRECTS {
            let mut request = Request::new(original.method().clone(), url.clone());
            *request.headers_mut() = original.headers().clone();
            // From then on, anyone on the path may have chosen the URL.
            has_left_tls |= leaves_tls(original.url(), &url);
            if is_same_server(original.url(), &url) && !has_left_tls {
                *request.body_mut() =
                    original.body().and_then(|body| body.as_bytes()).map(|body| body.to_vec().into());
            } else {
                request.headers_mut().remove(AUTHORIZATION);
            }
            let client = self.loopback.as_ref().filter(|_| is_loopback(&url)).unwrap_or(&self.remote);
            let response = client.execute(request).await.map_err(network)?;
            let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
            match location.and_then(|value| url.join(&String::from_utf8_lossy(value.as_bytes())).ok()) {
                None => return Ok(response),
                Some(next) if integrity == Integrity::Connection && leaves_tls(&url, &next) => {
                    return Err(Failure::Protocol(
                        "the registry redirects a tag or a token to a server without TLS: correct its external URL".into(),
                    ));
                }
                Some(next) => url = next,
            }
        }
        Err(Failure::Protocol(format!("more than {MAX_REDIRECTS} redirects")))
    }
}

pub(super) fn leaves_tls(from: &Url, to: &Url) -> bool {
    from.scheme() == "https" && to.scheme() != "https"
}

/// Whether `to` has the origin of `from`, or differs from it only by TLS.
pub(super) fn is_same_server(from: &Url, to: &Url) -> bool {
    from.host() == to.host() && from.port() == to.port() && !leaves_tls(from, to)
}

/// Describes a failed connection by its deepest cause, and without the URL, which may be a signed one.
pub(super) fn network(error: reqwest::Error) -> Failure {
    let host = error.url().and_then(|url| url.host_str()).unwrap_or("the registry").to_owned();
    let was_connected = !error.is_connect() && !error.is_builder();
    if error.is_timeout() {
        let message = format!("timed out waiting for {host}");
        return if was_connected { Failure::TimedOut(message) } else { Failure::Network(message) };
    }
    let cause = excerpt(litek8s_http::root_cause(error));
    let hint = if cause.contains("InvalidContentType") {
        ": if it speaks plain HTTP, list it with http:// in registries.yaml"
    } else if cause.contains("UnknownIssuer") || cause.contains("CaUsedAsEndEntity") {
        ": set its CA certificate as ca_file in registries.yaml"
    } else if cause.contains("HandshakeFailure") || cause.contains("BadSignature") {
        ": it needs a cipher with ECDHE and GCM or ChaCha20, and an RSA key needs 2048 bits"
    } else {
        ""
    };
    let message = format!("the connection to {host} failed: {cause}{hint}");
    if was_connected { Failure::Closed(message) } else { Failure::Network(message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_follows_a_redirect_only_into_tls_on_its_own_host() {
        for (from, to, expected) in [
            ("https://a.test", "https://a.test:443/b", true),
            ("http://a.test", "https://a.test", true),
            ("https://a.test", "http://a.test", false),
            ("https://a.test", "https://a.test:9000", false),
            ("http://a.test", "https://b.a.test", false),
        ] {
            assert_eq!(is_same_server(&from.parse().unwrap(), &to.parse().unwrap()), expected, "{from} {to}");
        }
    }
}
