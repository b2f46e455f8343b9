//! The time limit of a request: the server's, or a shorter one from the `timeout` parameter.

use std::time::Duration;

use litek8s_machinery::duration;
use litek8s_machinery::status::Status;

use crate::request::RequestInfo;

/// The time limit of a request. Watches and streams have none; they end by their own rules.
pub(super) fn of(info: &RequestInfo, limit: Duration) -> Result<Option<Duration>, Status> {
    if info.is_long_running() {
        return Ok(None);
    }
    let Some(text) = info.query.get("timeout").filter(|text| !text.is_empty()) else {
        return Ok(Some(limit));
    };
    let nanos = duration::parse(text).and_then(|nanos| u64::try_from(nanos).ok());
    let wanted = nanos.map(Duration::from_nanos).ok_or_else(|| {
        Status::bad_request(format!("invalid timeout specified in the request URL - {text:?}"))
    })?;
    // Zero means the server's own limit.
    Ok(Some(if wanted.is_zero() { limit } else { wanted.min(limit) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(url: &str) -> Result<Option<u128>, Status> {
        let info = RequestInfo::parse(&http::Method::GET, &url.parse().unwrap()).unwrap();
        of(&info, Duration::from_secs(60)).map(|limit| limit.map(|limit| limit.as_millis()))
    }

    #[test]
    fn a_client_may_ask_for_less_than_the_limit() {
        assert_eq!(limit("/api/v1/pods").unwrap(), Some(60_000));
        assert_eq!(limit("/api/v1/pods?timeout=1.5s").unwrap(), Some(1_500));
        assert_eq!(limit("/api/v1/pods?timeout=1m30s").unwrap(), Some(60_000));
        assert_eq!(limit("/api/v1/pods?timeout=0s").unwrap(), Some(60_000));
        assert_eq!(limit("/api/v1/pods?watch=1&timeout=1s").unwrap(), None);
        for bad in ["x", "1", "s", "-1s", "1x", "."] {
            assert_eq!(limit(&format!("/api/v1/pods?timeout={bad}")).unwrap_err().code, 400, "{bad}");
        }
    }
}
