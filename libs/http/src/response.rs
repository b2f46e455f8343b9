//! Reads a response without trusting its server to end it.

use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::Response;
use reqwest::header::RETRY_AFTER;

/// Why a body was not read to its end.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// It has more than this many bytes.
    #[error("the answer is larger than the limit of {0} bytes")]
    TooLarge(u64),
    /// The connection failed or stalled.
    #[error(transparent)]
    Network(#[from] reqwest::Error),
}

/// The whole body, of at most `limit` bytes.
///
/// # Errors
/// As soon as more has arrived, whatever length the server has announced.
pub async fn read_body(mut response: Response, limit: u64) -> Result<Vec<u8>, BodyError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if (body.len() + chunk.len()) as u64 > limit {
            return Err(BodyError::TooLarge(limit));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// How long the server asks us to wait before the next request (RFC 9110, section 10.2.3). It can be any length.
pub fn retry_after(response: &Response) -> Option<Duration> {
    delay(response.headers().get(RETRY_AFTER)?.to_str().ok()?, Timestamp::now())
}

/// The header has a number of seconds or a date. A date in the past asks for nothing.
fn delay(header: &str, now: Timestamp) -> Option<Duration> {
    let until = || DateTimeParser::new().parse_timestamp(header).ok()?.duration_since(now).try_into().ok();
    header.parse().ok().map(Duration::from_secs).or_else(until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        for (header, seconds) in [
            ("120", Some(120)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(90)),
            ("Wed, 31 Dec 1969 23:00:00 GMT", None),
            ("-1", None),
            ("soon", None),
        ] {
            assert_eq!(delay(header, Timestamp::UNIX_EPOCH), seconds.map(Duration::from_secs), "{header}");
        }
    }
}
