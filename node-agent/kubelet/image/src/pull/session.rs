//! Requests to one endpoint with one login (OCI distribution specification, "Pull").
//!
//! A session lives for one attempt of one pull, so no token is ever lent to another pod, and an idle node holds no
//! connection and no root certificates.

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use litek8s_daemon::backoff::Exponential;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue, LOCATION, RANGE, RETRY_AFTER};
use reqwest::{Client, Method, Request, Response, StatusCode, redirect};
use serde::Deserialize;

use super::registries::Endpoint;
use super::{Failure, RegistryOptions, tls};
use crate::Digest;
use crate::credential::Login;
use crate::error::{excerpt, verify};
use crate::manifest::{Descriptor, MAX_DOCUMENT};

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json, */*";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// For the whole body of a manifest, a configuration or a token, which might otherwise come a byte at a time.
const BODY_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_REDIRECTS: usize = 10;
/// How often a request is repeated that was throttled, or a download that got no further.
pub(super) const MAX_RETRIES: u32 = 3;
/// A longer wait is left to the pod's back-off, so that its status shows the reason meanwhile.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

pub(super) struct Session {
    client: Client,
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) login: Option<Login>,
    pub(super) retry_delay: Duration,
    /// The answer to the latest challenge.
    authorization: Mutex<Option<HeaderValue>>,
}

/// A client with the endpoint's TLS settings. It obeys `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
pub(super) async fn client(endpoint: &Arc<Endpoint>, options: &RegistryOptions) -> Result<Client, Failure> {
    let (endpoint, stall_timeout) = (Arc::clone(endpoint), options.stall_timeout);
    // It reads all of the machine's root certificates.
    let built = tokio::task::spawn_blocking(move || build_client(&endpoint, stall_timeout)).await;
    built.map_err(|error| error.to_string()).flatten().map_err(Failure::Protocol)
}

fn build_client(endpoint: &Endpoint, stall_timeout: Duration) -> Result<Client, String> {
    let builder = Client::builder()
        .user_agent(concat!("litek8s/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(stall_timeout)
        .tls_backend_preconfigured(tls::config(&endpoint.tls)?);
    let builder = if endpoint.is_loopback() { builder.no_proxy() } else { builder };
    builder.build().map_err(|error| network(error).to_string())
}

impl Session {
    pub(super) fn new(
        client: Client,
        endpoint: Arc<Endpoint>,
        login: Option<Login>,
        options: &RegistryOptions,
    ) -> Self {
        Self { client, endpoint, login, retry_delay: options.retry_delay, authorization: Mutex::default() }
    }

    /// Whether the registry has asked who we are.
    pub(super) fn has_logged_in(&self) -> bool {
        self.authorization().is_some()
    }

    pub(super) async fn manifest(&self, version: &str) -> Result<Vec<u8>, Failure> {
        let response = self.request(Method::GET, "manifests", version, 0).await?;
        read_body(response, MAX_DOCUMENT).await
    }

    /// The digest of a manifest, if the registry tells it without the manifest.
    pub(super) async fn head_manifest(&self, version: &str) -> Result<Option<Digest>, Failure> {
        let response = self.request(Method::HEAD, "manifests", version, 0).await?;
        Ok(response
            .headers()
            .get("docker-content-digest")
            .and_then(|value| value.to_str().ok()?.parse().ok()))
    }

    pub(super) async fn config(&self, config: &Descriptor) -> Result<Vec<u8>, Failure> {
        let bytes = read_body(self.blob(config.digest, 0).await?, MAX_DOCUMENT).await?;
        verify(Digest::of(&bytes), config.digest).map_err(|error| error.within("image configuration"))?;
        Ok(bytes)
    }

    /// Asks for a blob from `offset` on. Unless the status is 206, the body starts at 0 nevertheless.
    pub(super) async fn blob(&self, digest: Digest, offset: u64) -> Result<Response, Failure> {
        self.request(Method::GET, "blobs", &digest.to_string(), offset).await
    }

    fn authorization(&self) -> Option<HeaderValue> {
        self.authorization.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sends a request, and once more if it is challenged: at first contact, and whenever a token has expired.
    async fn request(
        &self,
        method: Method,
        kind: &str,
        name: &str,
        offset: u64,
    ) -> Result<Response, Failure> {
        let mut request = Request::new(method, self.endpoint.url(kind, name));
        let headers = request.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES));
        headers.extend(self.authorization().map(|value| (AUTHORIZATION, value)));
        headers.extend(
            HeaderValue::from_str(&format!("bytes={offset}-"))
                .ok()
                .filter(|_| offset > 0)
                .map(|it| (RANGE, it)),
        );
        let mut response = self.send_with_retries(&request).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            // A host that we were redirected to may have its token, as with registry.k8s.io, but not our login.
            let is_own = response.url().origin() == request.url().origin();
            let anonymous = self.anonymous();
            if let Some(value) =
                (if is_own { self } else { &anonymous }).authorize(response.headers()).await?
            {
                if is_own {
                    *self.authorization.lock().unwrap_or_else(PoisonError::into_inner) = Some(value.clone());
                } else {
                    *request.url_mut() = response.url().clone();
                }
                request.headers_mut().insert(AUTHORIZATION, value);
                response = self.send_with_retries(&request).await?;
            }
        }
        if response.status().is_success() {
            return Ok(response);
        }
        Err(refusal(&format!("get {} {name}", kind.trim_end_matches('s')), response).await)
    }

    fn anonymous(&self) -> Self {
        let (client, endpoint) = (self.client.clone(), Arc::clone(&self.endpoint));
        Self { client, endpoint, login: None, retry_delay: self.retry_delay, authorization: Mutex::default() }
    }

    /// Repeats a request while the server is throttling or briefly unavailable.
    pub(super) async fn send_with_retries(&self, request: &Request) -> Result<Response, Failure> {
        let backoff = Exponential::new(self.retry_delay, Duration::MAX);
        for retry in 0..MAX_RETRIES {
            let response = self.send(request).await?;
            let wanted =
                response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            let delay = wanted.map_or(backoff.delay(retry), Duration::from_secs);
            if !matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504) || delay > MAX_RETRY_AFTER {
                return Ok(response);
            }
            drop(response);
            tokio::time::sleep(delay).await;
        }
        self.send(request).await
    }

    /// Follows redirects. Credentials stay with the origin that they were meant for, and TLS is never left.
    async fn send(&self, original: &Request) -> Result<Response, Failure> {
        let mut url = original.url().clone();
        for _ in 0..=MAX_REDIRECTS {
            let mut request = Request::new(original.method().clone(), url.clone());
            *request.headers_mut() = original.headers().clone();
            if url.origin() == original.url().origin() {
                *request.body_mut() =
                    original.body().and_then(|body| body.as_bytes()).map(|body| body.to_vec().into());
            } else {
                request.headers_mut().remove(AUTHORIZATION);
            }
            let response = self.client.execute(request).await.map_err(network)?;
            let location =
                response.headers().get(LOCATION).and_then(|value| url.join(value.to_str().ok()?).ok());
            match location.filter(|_| response.status().is_redirection()) {
                None => return Ok(response),
                Some(next) if url.scheme() == "https" && next.scheme() != "https" => {
                    return Err(Failure::Protocol("the registry redirects to a server without TLS".into()));
                }
                Some(next) => url = next,
            }
        }
        Err(Failure::Protocol(format!("more than {MAX_REDIRECTS} redirects")))
    }
}

pub(super) async fn read_body(mut response: Response, limit: u64) -> Result<Vec<u8>, Failure> {
    let read = async {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(network)? {
            if (body.len() + chunk.len()) as u64 > limit {
                return Err(Failure::Protocol(format!(
                    "the answer is larger than the limit of {limit} bytes"
                )));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    };
    let timed_out = |_| Failure::Network(format!("the answer took more than {BODY_TIMEOUT:?}"));
    tokio::time::timeout(BODY_TIMEOUT, read).await.map_err(timed_out)?
}

/// Describes an answer that is an error. Only a message in the registry's own format is quoted: the server may be
/// anything that a pod's author pointed the node to.
pub(super) async fn refusal(action: &str, response: Response) -> Failure {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<Detail>,
    }
    #[derive(Deserialize)]
    struct Detail {
        message: String,
    }
    let status = response.status();
    let body = read_body(response, 64 << 10).await.unwrap_or_default();
    let detail = serde_json::from_slice::<Errors>(&body).ok().and_then(|body| body.errors.into_iter().next());
    let detail = detail.map(|detail| format!(" ({})", excerpt(detail.message))).unwrap_or_default();
    let message = format!("failed to {action}: {status}{detail}");
    match status.as_u16() {
        401 | 403 => Failure::Refused(format!(
            "{message}: the repository does not exist or needs an image pull secret"
        )),
        404 | 405 => Failure::Refused(message),
        _ => Failure::Protocol(message),
    }
}

/// Describes a failed connection by its deepest cause, and without the URL, which may be a signed one.
pub(super) fn network(error: reqwest::Error) -> Failure {
    let host = error.url().and_then(|url| url.host_str()).unwrap_or("the registry").to_owned();
    let error = error.without_url();
    if error.is_timeout() {
        return Failure::Network(format!("timed out waiting for {host}"));
    }
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    let cause = causes.last().map(excerpt).unwrap_or_default();
    let hint = if cause.contains("InvalidContentType") {
        ": if it speaks plain HTTP, list it with http:// in registries.yaml"
    } else if cause.contains("UnknownIssuer") || cause.contains("CaUsedAsEndEntity") {
        ": name its authority as ca_file in registries.yaml"
    } else {
        ""
    };
    Failure::Network(format!("the connection to {host} failed: {cause}{hint}"))
}
