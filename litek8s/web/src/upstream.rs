//! Single GET requests to the cluster, limited in time and size.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use serde::Deserialize;

use crate::reply::{Cause, Failure};

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BODY_MIB: usize = 16;
/// The longest DNS subdomain (RFC 1123).
const MAX_NAME: usize = 253;

/// An error as a Kubernetes `Status` has it, or as Prometheus does.
#[derive(Deserialize)]
struct ErrorBody {
    #[serde(alias = "error")]
    message: String,
}

/// Whether `text` is a DNS subdomain, and so one segment of a path.
pub(crate) fn is_name(text: &str) -> bool {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.len() <= MAX_NAME
        && text.starts_with(alphanumeric)
        && text.chars().all(|c| alphanumeric(c) || matches!(c, '-' | '.'))
}

/// The body of a successful response.
pub(crate) async fn get(client: &Client, path: &str) -> Result<Bytes, Failure> {
    let late = |_| Failure::new(Cause::Unavailable, format!("no answer within {} s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, exchange(client, path)).await.map_err(late)?
}

async fn exchange(client: &Client, path: &str) -> Result<Bytes, Failure> {
    let request =
        Request::get(path).body(Body::empty()).map_err(|error| Failure::new(Cause::Invalid, error))?;
    let response = client.send(request).await.map_err(Failure::unavailable)?;
    let (status, mut body) = (response.status(), response.into_body());
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(Failure::unavailable)?.into_data() {
            bytes.extend_from_slice(&data);
        }
        if bytes.len() > MAX_BODY_MIB << 20 {
            return Err(Failure::new(
                Cause::Invalid,
                format!("the answer is over {MAX_BODY_MIB} MiB; ask for less"),
            ));
        }
    }
    if status.is_success() { Ok(bytes.into()) } else { Err(failure(status, &bytes)) }
}

fn failure(status: StatusCode, body: &[u8]) -> Failure {
    let cause = match status.as_u16() {
        403 => Cause::Forbidden,
        404 => Cause::NotFound,
        400 | 422 => Cause::Invalid,
        _ => Cause::Unavailable,
    };
    let message =
        serde_json::from_slice::<ErrorBody>(body).map_or_else(|_| status.to_string(), |body| body.message);
    Failure::new(cause, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_its_segment() {
        assert!(is_name("web-0") && is_name("a.b"));
        for text in ["", ".", "..", "a/exec", "a?x", "a#", "a%2f", "A", "ü", "a".repeat(254).as_str()] {
            assert!(!is_name(text), "{text}");
        }
    }

    #[test]
    fn errors_keep_the_words_of_the_server() {
        let status = br#"{"kind":"Status","message":"pods is forbidden"}"#;
        assert_eq!(
            failure(StatusCode::FORBIDDEN, status),
            Failure::new(Cause::Forbidden, "pods is forbidden")
        );
        let prometheus = br#"{"status":"error","errorType":"bad_data","error":"unclosed ("}"#;
        assert_eq!(failure(StatusCode::BAD_REQUEST, prometheus), Failure::new(Cause::Invalid, "unclosed ("));
        // The cluster's 401 is not the page's: the secret is still good.
        let expired = failure(StatusCode::UNAUTHORIZED, b"<html>");
        assert_eq!(expired, Failure::new(Cause::Unavailable, "401 Unauthorized"));
    }
}
