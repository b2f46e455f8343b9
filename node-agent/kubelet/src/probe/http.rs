//! `httpGet`: one connection for each request, no proxy, no check of the certificate, redirects on the same host only.

use std::error::Error;
use std::io;

use bytes::Bytes;
use http::header::{ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, LOCATION, TRANSFER_ENCODING, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::HTTPGetAction;

use super::Endpoint;

/// The most bytes of a body that are read.
const BODY_BYTES: usize = 10 * 1024;
const MAX_REDIRECTS: usize = 10;
/// The Kubernetes version in `User-Agent`.
const VERSION: &str = "1.37";

/// The last answer, after redirects.
#[derive(Debug)]
pub(super) struct Answer {
    status: StatusCode,
    location: Option<String>,
    body: Vec<u8>,
}

impl Answer {
    async fn read(response: Response<Incoming>) -> anyhow::Result<Self> {
        let ((head, mut rest), mut body) = (response.into_parts(), Vec::new());
        let ends_at_close =
            ![CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| head.headers.contains_key(name));
        while body.len() < BODY_BYTES
            && let Some(frame) = rest.frame().await
        {
            match frame {
                // Python's servers close without TLS' `close_notify`, which Go does not ask for.
                Err(error) if ends_at_close && is_unexpected_eof(&error) => break,
                frame => body.extend_from_slice(&frame?.into_data().unwrap_or_default()),
            }
        }
        body.truncate(BODY_BYTES);
        let location = head.headers.get(LOCATION).and_then(|value| value.to_str().ok());
        Ok(Self { status: head.status, location: location.map(str::to_owned), body })
    }

    /// A redirect that was not followed succeeds with a warning. That has the body only if the answer is the pod's own:
    /// a probe with a `host` could otherwise show a pod's author what only the node may read.
    pub(super) fn into_result(self, is_own: bool) -> Result<Option<String>, String> {
        match self.status.as_u16() {
            200..300 => Ok(None),
            300..400 if is_own => Ok(Some(format!(
                "Probe terminated redirects, Response body: {}",
                String::from_utf8_lossy(&self.body)
            ))),
            300..400 => Ok(Some("Probe terminated redirects".to_owned())),
            code => Err(format!("HTTP probe failed with statuscode: {code}")),
        }
    }
}

fn is_unexpected_eof(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
}

#[derive(Debug, Clone, PartialEq)]
struct Url {
    tls: bool,
    endpoint: Endpoint,
    path: String,
}

pub(super) async fn get(endpoint: Endpoint, action: &HTTPGetAction, agent: &str) -> Result<Answer, String> {
    let path = action.path.as_deref().unwrap_or_default();
    let path = format!("/{}", path.strip_prefix('/').unwrap_or(path)).replace(' ', "%20");
    let mut url = Url { tls: action.scheme.as_deref() == Some("HTTPS"), endpoint, path };
    let (headers, http2) = (headers(action, agent)?, action.protocol.as_deref() == Some("HTTP2"));
    for _ in 0..=MAX_REDIRECTS {
        let answer = url.request(&headers, http2).await.map_err(|error| format!("Get \"{url}\": {error}"))?;
        let location = answer.location.as_deref().filter(|_| answer.status.is_redirection());
        let next = location.and_then(|location| url.join(location));
        match next.filter(|next| next.endpoint.host == url.endpoint.host) {
            Some(next) => url = next,
            None => return Ok(answer),
        }
    }
    Err(format!("Get \"{url}\": stopped after {MAX_REDIRECTS} redirects"))
}

fn headers(action: &HTTPGetAction, agent: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for header in action.http_headers.iter().flatten() {
        let parsed = HeaderName::try_from(&header.name).ok().zip(HeaderValue::try_from(&header.value).ok());
        let (name, value) =
            parsed.ok_or_else(|| format!("the header {:?} is not valid HTTP", header.name))?;
        headers.append(name, value);
    }
    let agent = HeaderValue::try_from(format!("{agent}/{VERSION}")).map_err(|error| error.to_string())?;
    for (name, default) in [(USER_AGENT, agent), (ACCEPT, HeaderValue::from_static("*/*"))] {
        // An empty value asks for no such header.
        if headers.entry(&name).or_insert(default).is_empty() {
            headers.remove(name);
        }
    }
    Ok(headers)
}

impl Url {
    async fn request(&self, headers: &HeaderMap, http2: bool) -> anyhow::Result<Answer> {
        let mut request = Request::get(&self.path).body(Empty::<Bytes>::new())?;
        *request.headers_mut() = headers.clone();
        request.headers_mut().entry(HOST).or_insert(self.endpoint.to_string().try_into()?);
        let io = TokioIo::new(self.endpoint.open(self.tls, http2).await?);
        if http2 {
            // HTTP/2 has the host in the URI.
            let host = request.headers_mut().remove(HOST).unwrap_or(HeaderValue::from_static(""));
            *request.uri_mut() = format!("{}://{}{}", self.scheme(), host.to_str()?, self.path).parse()?;
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
            return beside(connection, async { Answer::read(sender.send_request(request).await?).await })
                .await;
        }
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        let (mut sender, connection) =
            hyper::client::conn::http1::Builder::new().title_case_headers(true).handshake(io).await?;
        beside(connection, async { Answer::read(sender.send_request(request).await?).await }).await
    }

    /// Where a `Location` leads from here.
    fn join(&self, location: &str) -> Option<Self> {
        let location = location.split('#').next()?;
        let uri = location.parse::<Uri>().ok().filter(|uri| uri.scheme().is_some());
        let Some(uri) = uri else {
            if let Some(rest) = location.strip_prefix("//") {
                return self.join(&format!("{}://{rest}", self.scheme()));
            }
            let directory = self.path.split('?').next()?.rsplit_once('/')?.0;
            let path = if location.starts_with('/') {
                location.to_owned()
            } else {
                format!("{directory}/{location}")
            };
            return Some(Self { path, ..self.clone() });
        };
        let tls = uri.scheme_str() == Some("https");
        let host = uri.host()?.trim_matches(['[', ']']).to_owned();
        let endpoint = Endpoint { host, port: uri.port_u16().unwrap_or(if tls { 443 } else { 80 }) };
        Some(Self { tls, endpoint, path: uri.path_and_query().map_or("/", |path| path.as_str()).to_owned() })
    }

    fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}{}", self.scheme(), self.endpoint, self.path)
    }
}

/// Drives a connection for as long as an exchange on it takes. The exchange reports the connection's errors.
pub(super) async fn beside<T>(connection: impl Future, exchange: impl Future<Output = T>) -> T {
    let mut exchange = std::pin::pin!(exchange);
    tokio::select! {
        result = &mut exchange => result,
        _ = connection => exchange.await,
    }
}
