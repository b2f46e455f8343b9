//! Requests to the API, limited in time and size. All of them are `GET`s.
//!
//! # Reasons: doctor: not checked
//!
//! - `Forbidden`, `RequestFailed`: A permission is missing, or a request failed.

use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use litek8s_daemon::message::readable;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::finding::{Area, Finding, Severity};
use super::quotation::first_line;

/// The time for one request, or for all pages of one list.
const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BODY_MIB: usize = 16;
/// The most failed checks of `/readyz` that are kept.
const MAX_FAILED_CHECKS: usize = 20;

/// A request without the wanted answer. In JSON it is its message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(transparent)]
#[error("{message}")]
pub struct Failure {
    /// The HTTP status, if there was a response.
    #[serde(skip)]
    pub code: Option<u16>,
    /// The cause, in words.
    pub message: String,
}

impl Failure {
    /// A failure with this status and cause.
    pub fn new(code: Option<u16>, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Whether the user lacks a right.
    pub fn is_forbidden(&self) -> bool {
        matches!(self.code, Some(401 | 403))
    }

    /// The finding that `what` was not checked because of this.
    pub fn unchecked(&self, area: Area, what: &str) -> Finding {
        let (reason, cure) = match self.is_forbidden() {
            true => ("Forbidden", "use a kubeconfig that has this permission"),
            false => ("RequestFailed", "see the findings about the servers, and run this again"),
        };
        Finding::new(Severity::Unchecked, area, what, reason, &self.message).with_cure(cure)
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        if let Some(kube::Error::Api(status)) = error.downcast_ref() {
            return Self { code: Some(status.code), message: first_line(&status.message) };
        }
        Self { code: None, message: readable(&format!("{error:#}")).into_owned() }
    }
}

/// The result of `request`, if it comes in time.
pub(super) async fn limited<T>(request: impl Future<Output = anyhow::Result<T>>) -> Result<T, Failure> {
    let late = |_| Failure { code: None, message: format!("no answer within {} s", TIMEOUT.as_secs()) };
    Ok(tokio::time::timeout(TIMEOUT, request).await.map_err(late)??)
}

/// The body of a successful response. That of another one is the failure's message.
pub async fn text(client: &Client, path: &str) -> Result<String, Failure> {
    send(client, http::Request::get(path)).await
}

/// Whether there is an object at `path`. Only its row of a table is asked for: even its metadata may hold its content,
/// in the annotation of `kubectl apply`.
pub(super) async fn exists(client: &Client, path: &str) -> Result<bool, Failure> {
    let request = http::Request::get(format!("{path}?includeObject=None"))
        .header(http::header::ACCEPT, "application/json;as=Table;v=v1;g=meta.k8s.io");
    match send(client, request).await {
        Err(failure) if failure.code == Some(404) => Ok(false),
        answer => answer.map(|_| true),
    }
}

async fn send(client: &Client, request: http::request::Builder) -> Result<String, Failure> {
    limited(async {
        let (head, mut body) = client.send(request.body(Body::empty())?).await?.into_parts();
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
            if bytes.len() > MAX_BODY_MIB << 20 {
                let message = format!("the response is larger than {MAX_BODY_MIB} MiB; narrow the request");
                return Ok(Err(Failure::new(Some(413), message)));
            }
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Ok(if head.status.is_success() { Ok(text) } else { Err(refusal(head.status, text.trim())) })
    })
    .await?
}

/// The words of a Kubernetes `Status`, of Prometheus or of a health check, but not a proxy's HTML.
fn refusal(status: StatusCode, body: &str) -> Failure {
    let document: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
    let plain = (!body.is_empty() && !body.starts_with('<')).then_some(body);
    let message = document["message"].as_str().or(document["error"].as_str()).or(plain);
    let checks = body.lines().filter(|line| line.starts_with("[-]")).take(MAX_FAILED_CHECKS);
    let checks = checks.map(first_line).reduce(|all, next| format!("{all}\n{next}"));
    Failure::new(
        Some(status.as_u16()),
        checks.or(message.map(first_line)).unwrap_or_else(|| status.to_string()),
    )
}

/// The server's `gitVersion`.
pub async fn version(client: &Client) -> Result<String, Failure> {
    Ok(json::<k8s_openapi::apimachinery::pkg::version::Info>(client, "/version").await?.git_version)
}

/// Like [`text`], decoded.
pub async fn json<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, Failure> {
    let unreadable = |error: serde_json::Error| {
        Failure::new(
            None,
            format!("failed to parse the response to {path}: {}", first_line(&error.to_string())),
        )
    };
    serde_json::from_str(&text(client, path).await?).map_err(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_keep_the_words_of_the_server() {
        for (body, message) in [
            (r#"{"kind":"Status","message":"pods is forbidden"}"#, "pods is forbidden"),
            (r#"{"status":"error","errorType":"bad_data","error":"unclosed ("}"#, "unclosed ("),
            ("[-]disk failed", "[-]disk failed"),
            (
                "[+]ping ok\n[-]disk failed\n[-]leader failed\nreadyz check failed",
                "[-]disk failed\n[-]leader failed",
            ),
            ("a proxy's page\nwith more lines", "a proxy's page…"),
            (&"é".repeat(1000), &("é".repeat(400) + "…")),
            ("<html>", "401 Unauthorized"),
        ] {
            assert_eq!(refusal(StatusCode::UNAUTHORIZED, body), Failure::new(Some(401), message));
        }
    }
}
