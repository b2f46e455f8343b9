//! HTTP upgrades: detects the requested protocol, builds the 101 response, and connects two upgraded connections.

use http::header::{CONNECTION, HeaderName, HeaderValue, UPGRADE};
use http::{HeaderMap, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use crate::response::{self, Response};

/// Whether the client asks to upgrade to this protocol.
pub(crate) fn asks_for(headers: &HeaderMap, protocol: &str) -> bool {
    let has = |name: HeaderName, wanted: &str| words(headers, &name).any(|w| w.eq_ignore_ascii_case(wanted));
    has(CONNECTION, "upgrade") && has(UPGRADE, protocol)
}

/// The comma-separated values of all headers with this name.
pub(crate) fn words<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|word| !word.is_empty())
}

/// The 101 response, after which the connection carries `protocol`.
pub(crate) fn switching(protocol: &'static str) -> Response {
    let mut response = http::Response::new(response::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(protocol));
    response
}

/// Copies bytes between two upgraded connections until both directions end or one fails.
pub(crate) async fn splice(ours: OnUpgrade, theirs: OnUpgrade) -> std::io::Result<()> {
    let (ours, theirs) = tokio::try_join!(ours, theirs).map_err(std::io::Error::other)?;
    tokio::io::copy_bidirectional(&mut TokioIo::new(ours), &mut TokioIo::new(theirs)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_is_named_in_both_headers() {
        let headers = |connection: &'static str, upgrade: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONNECTION, HeaderValue::from_static(connection));
            headers.append(UPGRADE, HeaderValue::from_static(upgrade));
            headers
        };
        assert!(asks_for(&headers("keep-alive, Upgrade", "WebSocket"), "websocket"));
        assert!(asks_for(&headers("upgrade", "h2c, SPDY/3.1"), "SPDY/3.1"));
        assert!(!asks_for(&headers("keep-alive", "websocket"), "websocket"));
        assert!(!asks_for(&headers("upgrade", "SPDY/3.1"), "websocket"));
    }
}
