//! Whether a receiver has accepted a request. Some receivers refuse with a status of 200, and say so only in the body. An
//! error never quotes the response, which may repeat the URL. Pure.

use std::time::Duration;

use http::StatusCode;
use serde_json::Value;

/// How much of a body is read. The refusals are short.
pub(crate) const MAX_BODY: u64 = 4096;
/// A receiver cannot silence notifications for longer with one response.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// Why a request was not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) message: String,
    /// Whether the receiver has refused the request's content, and so would refuse it again. A wrong token or URL is not
    /// final, because the owner can correct it.
    pub(crate) is_final: bool,
    /// How long the receiver wants no further request.
    pub(crate) retry_after: Duration,
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, is_final: false, retry_after: Duration::ZERO }
    }
}

pub(crate) fn check_status(status: StatusCode, retry_after: Option<Duration>) -> Result<(), Failure> {
    let advice = match status.as_u16() {
        200..=299 => return Ok(()),
        300..=399 => "; redirects are not followed, so use the final URL",
        401 | 403 => "; check the token",
        400 | 404 | 405 | 410 | 415 | 422 => "; check the URL and the format",
        _ => "",
    };
    Err(Failure {
        message: format!("the receiver answered {status}{advice}"),
        is_final: matches!(status.as_u16(), 400 | 413 | 422) && retry_after.is_none(),
        retry_after: retry_after.unwrap_or_default().min(MAX_RETRY_AFTER),
    })
}

/// For the body of a response with a status of 2xx.
pub(crate) fn check_body(body: &[u8]) -> Result<(), String> {
    // Uptime Kuma and Slack answer `{"ok": false}`, and Rocket.Chat `{"success": false}`.
    let is_refusal = |json: Value| json["ok"] == false || json["success"] == false;
    let error = match body.trim_ascii() {
        // The answers of Healthchecks.io to a ping that it has not recorded.
        b"OK (not found)" => "the receiver does not know this check; copy the check's URL again",
        b"OK (rate limited)" => "the receiver ignored the request because of its rate limit",
        body if serde_json::from_slice(body).is_ok_and(is_refusal) => {
            "the receiver answered that it has not accepted the request; check the URL, and that its monitor or \
             webhook is active"
        }
        _ => return Ok(()),
    };
    Err(error.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_in_the_body_is_a_failure_and_is_not_quoted() {
        for body in [
            "OK (not found)",
            "OK (not found)\r\n",
            "OK (rate limited)",
            r#"{"ok":false,"msg":"Monitor hunter2 not found or not active."}"#,
            r#"{"success": false}"#,
        ] {
            assert!(!check_body(body.as_bytes()).unwrap_err().contains("hunter2"), "{body}");
        }
        for body in ["", "OK", "Created", r#"{"ok":true}"#, "[]", r#"{"message":"Pod a: OK (not found)"}"#] {
            assert_eq!(check_body(body.as_bytes()), Ok(()), "{body}");
        }
    }
}
