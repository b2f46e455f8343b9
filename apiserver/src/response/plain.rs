//! Responses whose media type is not negotiated.

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use litek8s_machinery::status::{Reason, Status};
use serde_json::Value;

use super::{Output, Response, full};

/// A response with a `Status` as JSON, as filters return it.
pub(crate) fn failure(status: &Status) -> Response {
    let mut response = super::status(status, Output::JSON);
    let retry = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    if retry > 0 && !response.headers().contains_key(RETRY_AFTER) {
        response.headers_mut().insert(RETRY_AFTER, retry.into());
    }
    if status.reason == Reason::Unauthorized {
        let bearer = HeaderValue::from_static("Bearer realm=\"litek8s\"");
        response.headers_mut().insert(http::header::WWW_AUTHENTICATE, bearer);
    }
    response
}

/// A response with a JSON document.
pub(crate) fn json_answer(code: StatusCode, value: &Value) -> Response {
    text(code, "application/json", value.to_string().into_bytes())
}

/// A response with a body of this content type.
pub(crate) fn text(code: StatusCode, content_type: &'static str, body: Vec<u8>) -> Response {
    let mut response = http::Response::new(full(body));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// 405 for a path that is not a resource.
pub(crate) fn method_not_allowed() -> Response {
    let message = "the server does not allow this method on the requested resource";
    failure(&Status::new(405, Reason::MethodNotAllowed, message))
}
