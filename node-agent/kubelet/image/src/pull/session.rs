//! Requests to one endpoint with one login (OCI distribution specification, "Pull").
//!
//! A session lives for one attempt of one pull, so no token is ever lent to another pod, and an idle node holds no
//! connection and no root certificates.

use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use flate2::bufread::MultiGzDecoder;
use litek8s_daemon::backoff::Exponential;
use litek8s_http::BodyError;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_ENCODING, HeaderValue, RANGE};
use reqwest::{Method, Request, Response, StatusCode, Url};
use serde::Deserialize;

use super::registries::Endpoint;
use super::transport::{Integrity, Transport, is_same_server, network};
use super::{Failure, RegistryOptions};
use crate::Digest;
use crate::credential::Login;
use crate::error::{excerpt, verify_bytes};
use crate::manifest::{Descriptor, MAX_DOCUMENT};

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json, */*";
/// For the whole body of a manifest, a configuration or a token, which might otherwise come a byte at a time.
const BODY_TIMEOUT: Duration = Duration::from_secs(120);
/// How many of the URLs of a foreign layer are tried.
const MAX_URLS: usize = 8;
/// How often a request is repeated that was throttled, or a download that got no further.
pub(super) const MAX_RETRIES: u32 = 3;
/// How often a manifest or a configuration is asked for if the connection breaks, as in containerd.
const MAX_ATTEMPTS: u32 = 5;
/// A longer wait is left to the pod's back-off, so that its status shows the reason meanwhile.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

pub(super) struct Session {
    transport: Transport,
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) login: Option<Login>,
    pub(super) retry_delay: Duration,
    /// Whether no other endpoint comes after this one.
    is_last: bool,
    /// The answer to the latest challenge.
    authorization: Mutex<Option<HeaderValue>>,
}

impl Session {
    pub(super) fn new(
        transport: Transport,
        endpoint: Arc<Endpoint>,
        login: Option<Login>,
        options: &RegistryOptions,
        is_last: bool,
    ) -> Self {
        Self {
            transport,
            endpoint,
            login,
            retry_delay: options.retry_delay,
            is_last,
            authorization: Mutex::default(),
        }
    }

    /// Whether the registry has asked who we are.
    pub(super) fn has_logged_in(&self) -> bool {
        self.authorization().is_some()
    }

    pub(super) async fn manifest(&self, version: &str) -> Result<Vec<u8>, Failure> {
        self.repeating(|| async {
            read_body(self.request_manifest(Method::GET, version).await?, MAX_DOCUMENT).await
        })
        .await
    }

    /// The digest of a manifest, if the registry tells it without the manifest.
    pub(super) async fn head_manifest(&self, version: &str) -> Result<Option<Digest>, Failure> {
        let response = self.repeating(|| self.request_manifest(Method::HEAD, version)).await?;
        Ok(response
            .headers()
            .get("docker-content-digest")
            .and_then(|value| value.to_str().ok()?.parse().ok()))
    }

    pub(super) async fn config(&self, config: &Descriptor) -> Result<Vec<u8>, Failure> {
        let bytes =
            self.repeating(|| async { read_body(self.blob(config, 0).await?, MAX_DOCUMENT).await }).await?;
        verify_bytes(&bytes, config.digest).map_err(|error| error.within("image configuration"))?;
        Ok(bytes)
    }

    /// Asks for a blob from `offset` on. Unless the status is 206, the body starts at 0 nevertheless.
    ///
    /// The URLs of a foreign layer come after the registry, so that a mirror that has a copy is enough. They get no login.
    pub(super) async fn blob(&self, blob: &Descriptor, offset: u64) -> Result<Response, Failure> {
        let digest = blob.digest.to_string();
        let mut result = self.blob_at(self.endpoint.url("blobs", &digest), &digest, offset).await;
        for url in blob.urls.iter().take(MAX_URLS) {
            let Ok(url) = Url::parse(url) else { continue };
            if result.is_err() && matches!(url.scheme(), "http" | "https") {
                let name = format!("{digest} from {}", excerpt(url.host_str().unwrap_or_default()));
                result = self.anonymous().blob_at(url, &name, offset).await;
            }
        }
        result
    }

    /// Repeats `attempt`, with its request for a token, when the connection breaks. A cache that fetches on demand may
    /// also be silent for long. That is waited out only at the last endpoint, so a mirror that hangs costs one timeout.
    async fn repeating<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        for _ in 1..MAX_ATTEMPTS {
            match attempt().await {
                Err(Failure::Closed(_)) => {}
                Err(Failure::TimedOut(_)) if self.is_last => {}
                result => return result.map_err(Failure::into_network),
            }
            tokio::time::sleep(self.retry_delay).await;
        }
        attempt().await.map_err(Failure::into_network)
    }

    async fn blob_at(&self, url: Url, name: &str, offset: u64) -> Result<Response, Failure> {
        let response = self.request(Method::GET, url, Integrity::Digest, offset).await?;
        successful(&format!("get blob {name}"), response).await
    }

    async fn request_manifest(&self, method: Method, version: &str) -> Result<Response, Failure> {
        let integrity =
            if version.parse::<Digest>().is_ok() { Integrity::Digest } else { Integrity::Connection };
        let response = self.request(method, self.endpoint.url("manifests", version), integrity, 0).await?;
        successful(&format!("get manifest {version}"), response).await
    }

    fn authorization(&self) -> Option<HeaderValue> {
        self.authorization.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sends a request, and once more if it is challenged: at first contact, and whenever a token has expired.
    async fn request(
        &self,
        method: Method,
        url: Url,
        integrity: Integrity,
        offset: u64,
    ) -> Result<Response, Failure> {
        let mut request = Request::new(method, url);
        let headers = request.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES));
        headers.extend(self.authorization().map(|value| (AUTHORIZATION, value)));
        headers.extend(
            HeaderValue::from_str(&format!("bytes={offset}-"))
                .ok()
                .filter(|_| offset > 0)
                .map(|it| (RANGE, it)),
        );
        let mut response = self.send_with_retries(&request, integrity).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            // A host that we were redirected to may have its token, as with registry.k8s.io, but not our login.
            let is_own = is_same_server(request.url(), response.url());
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
                response = self.send_with_retries(&request, integrity).await?;
            }
        }
        Ok(response)
    }

    fn anonymous(&self) -> Self {
        let (transport, endpoint) = (self.transport.clone(), Arc::clone(&self.endpoint));
        Self {
            transport,
            endpoint,
            login: None,
            retry_delay: self.retry_delay,
            is_last: self.is_last,
            authorization: Mutex::default(),
        }
    }

    /// Repeats a request while the server is throttling or briefly unavailable.
    pub(super) async fn send_with_retries(
        &self,
        request: &Request,
        integrity: Integrity,
    ) -> Result<Response, Failure> {
        let backoff = Exponential::new(self.retry_delay, Duration::MAX);
        for retry in 0..MAX_RETRIES {
            let response = self.transport.send(request, integrity).await?;
            let delay = litek8s_http::retry_after(&response).unwrap_or_else(|| backoff.delay(retry));
            if !matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504) || delay > MAX_RETRY_AFTER {
                return Ok(response);
            }
            drop(response);
            tokio::time::sleep(delay).await;
        }
        self.transport.send(request, integrity).await
    }
}

/// A manifest, a configuration or a token. A store of static files may send it in gzip, unasked.
pub(super) async fn read_body(response: Response, limit: u64) -> Result<Vec<u8>, Failure> {
    let too_large = || Failure::Protocol(BodyError::TooLarge(limit).to_string());
    let is_gzip = response.headers().get(CONTENT_ENCODING).is_some_and(|encoding| encoding == "gzip");
    let timed_out = |_| Failure::Network(format!("the answer took more than {BODY_TIMEOUT:?}"));
    let read = tokio::time::timeout(BODY_TIMEOUT, litek8s_http::read_body(response, limit));
    let body = read.await.map_err(timed_out)?.map_err(|error| match error {
        BodyError::TooLarge(_) => too_large(),
        BodyError::Network(error) => network(error),
    })?;
    if !is_gzip {
        return Ok(body);
    }
    let mut decoded = Vec::new();
    match MultiGzDecoder::new(body.as_slice()).take(limit + 1).read_to_end(&mut decoded) {
        Ok(len) if len as u64 > limit => Err(too_large()),
        Ok(_) => Ok(decoded),
        Err(error) => Err(Failure::Protocol(format!("failed to decompress the answer: {error}"))),
    }
}

pub(super) async fn successful(action: &str, response: Response) -> Result<Response, Failure> {
    if response.status().is_success() { Ok(response) } else { Err(refusal(action, response).await) }
}

/// Describes an answer that is an error. Only a message in the registry's own format is quoted: the server may be
/// anything that a pod's author pointed the node to.
async fn refusal(action: &str, response: Response) -> Failure {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<Detail>,
    }
    #[derive(Deserialize)]
    struct Detail {
        message: String,
    }
    let (status, host) = (response.status(), excerpt(response.url().host_str().unwrap_or_default()));
    let body = read_body(response, 64 << 10).await.unwrap_or_default();
    let detail = serde_json::from_slice::<Errors>(&body).ok().and_then(|body| body.errors.into_iter().next());
    let detail = detail.map(|detail| format!(" ({})", excerpt(detail.message))).unwrap_or_default();
    let message = format!("failed to {action}: {status}{detail}");
    match status.as_u16() {
        401 => Failure::Refused(format!(
            "{message}: the repository does not exist or needs an image pull secret"
        )),
        403 if detail.is_empty() => Failure::Refused(format!(
            "{message}: {host} gave no reason; a proxy, a firewall or the registry's CDN may be blocking this node"
        )),
        403 => Failure::Refused(format!(
            "{message}: check the image's name, the rights of its pull secret and the registry's policies"
        )),
        402 | 404 | 405 | 410 | 451 => Failure::Refused(message),
        _ => Failure::Protocol(message),
    }
}
