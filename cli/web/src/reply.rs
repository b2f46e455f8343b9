//! Responses to the browser, with the headers that confine the page.

use std::fmt::Display;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use litek8s_doctor::inspect::request;
use serde::Serialize;

pub(crate) const JSON: &str = "application/json";

/// The page loads only its own files, and the browser refuses every DOM call that would parse a string as markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Why a request has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Cause {
    /// The browser lacks the secret.
    Unauthenticated,
    Forbidden,
    NotFound,
    NotGet,
    Invalid,
    /// The cluster did not answer, or with an error of its own.
    Unavailable,
    /// The answer is being computed, and the page asks again.
    Pending,
}

/// The body of a response that is not a success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(cause: Cause, message: impl Display) -> Self {
        Self { cause, message: message.to_string() }
    }

    pub(crate) fn pending() -> Self {
        Self::new(Cause::Pending, "the answer is not ready yet")
    }

    /// The error with its sources, in one line.
    pub(crate) fn unavailable(error: impl Into<anyhow::Error>) -> Self {
        let text = format!("{:#}", error.into());
        Self::new(Cause::Unavailable, litek8s_daemon::message::readable(&text))
    }

    pub(crate) fn response(&self) -> Response<Full<Bytes>> {
        let mut response = respond(JSON, json(self).unwrap_or_default());
        *response.status_mut() = match self.cause {
            Cause::Unauthenticated => StatusCode::UNAUTHORIZED,
            Cause::Forbidden => StatusCode::FORBIDDEN,
            Cause::NotFound => StatusCode::NOT_FOUND,
            Cause::NotGet => StatusCode::METHOD_NOT_ALLOWED,
            Cause::Invalid => StatusCode::BAD_REQUEST,
            Cause::Unavailable => StatusCode::BAD_GATEWAY,
            Cause::Pending => StatusCode::SERVICE_UNAVAILABLE,
        };
        response
    }
}

impl From<request::Failure> for Failure {
    fn from(failure: request::Failure) -> Self {
        let cause = match failure.code {
            Some(403) => Cause::Forbidden,
            Some(404) => Cause::NotFound,
            Some(400 | 413 | 422) => Cause::Invalid,
            _ => Cause::Unavailable,
        };
        Self::new(cause, failure)
    }
}

pub(crate) fn json(value: &impl Serialize) -> Result<Bytes, Failure> {
    serde_json::to_vec(value).map(Bytes::from).map_err(Failure::unavailable)
}

pub(crate) fn respond(content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_the_cluster_gives_the_cause() {
        // The cluster's 401 is not the page's: the secret is still good.
        for (code, cause) in [(403, Cause::Forbidden), (400, Cause::Invalid), (401, Cause::Unavailable)] {
            assert_eq!(Failure::from(request::Failure::new(Some(code), "m")), Failure::new(cause, "m"));
        }
    }
}
