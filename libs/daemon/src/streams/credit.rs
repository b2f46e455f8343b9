//! Flow control with a window of its own size for each stream.
//!
//! A copy over a long line needs a window of megabytes. hyper gives all streams of a connection the same one, so streams
//! that nobody reads would hold gigabytes, or use up the connection's window and block the others. Therefore HTTP/2's
//! stream window is out of reach here, and receivers grant credit as QUIC's `MAX_STREAM_DATA` does (RFC 9000 §4.1).
//!
//! Both sides name [`HEADER`] in the upgrade, or else HTTP/2's windows stay small and rule alone. The server numbers its
//! requests in the same header, and keeps one request to [`URI`] open. Both bodies of that one are grants: a request's
//! number and a limit, each of 64 bits in big-endian order. HTTP/2's connection window bounds a peer that ignores them.

mod body;
mod ledger;
mod window;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, HeaderName};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};

pub use body::{Receiving, Sending};

use super::{CONNECTION_WINDOW, STREAM_WINDOW};
use ledger::Ledger;

/// Offers and accepts credit in the upgrade, and has the number of a request afterwards.
pub const HEADER: HeaderName = HeaderName::from_static("litek8s-credit");
/// The target of the request that carries the grants.
pub const URI: &str = "http://agent/credit";
/// The bytes by which the windows of one side of a connection can grow together.
const POOL: u32 = 32 << 20;
/// Room in the connection's window for grants, and for the last chunk of each stream.
const MARGIN: u32 = 1 << 20;

/// One side of a connection. The default is that with a peer of an earlier release: it limits and grants nothing.
#[derive(Debug, Clone, Default)]
pub struct Credit(Arc<Ledger>);

impl Credit {
    /// By the peer's headers in the upgrade.
    pub fn negotiate(headers: &HeaderMap) -> Self {
        if headers.contains_key(HEADER) { Self(Arc::new(Ledger::open(POOL.into()))) } else { Self::default() }
    }

    /// Whether it was negotiated, and its grants have not ended.
    pub fn is_used(&self) -> bool {
        self.0.lock().is_open()
    }

    /// The HTTP/2 windows of a stream and of the connection, in bytes.
    pub fn http2_windows(&self) -> (u32, u32) {
        match self.is_used() {
            true => (POOL, CONNECTION_WINDOW + POOL + MARGIN),
            false => (STREAM_WINDOW, CONNECTION_WINDOW),
        }
    }

    /// Wraps the body that this side sends for a request.
    pub fn sending<B>(&self, request: u64, body: B) -> Sending<B> {
        Sending::new(self.0.clone(), request, body)
    }

    /// Wraps the body that this side receives for a request.
    pub fn receiving<B>(&self, request: u64, body: B) -> Receiving<B> {
        Receiving::new(self.0.clone(), request, body)
    }

    /// The body that this side sends at [`URI`], and the reader of the other.
    pub fn grants(&self) -> (Grants, GrantReader) {
        (Grants(self.0.clone()), GrantReader(self.0.clone()))
    }
}

/// This side's grants. They end with their [`GrantReader`].
#[derive(Debug)]
pub struct Grants(Arc<Ledger>);

impl Body for Grants {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.lock().poll_grants(cx).map(|grants| {
            let numbers = grants?.into_iter().flat_map(<[u64; 2]>::from);
            Some(Ok(Frame::data(numbers.flat_map(u64::to_be_bytes).collect())))
        })
    }
}

/// Applies the peer's grants. Once it is dropped, no stream waits for credit.
#[derive(Debug)]
pub struct GrantReader(Arc<Ledger>);

impl GrantReader {
    /// Returns when the body ends or breaks.
    pub async fn read(self, mut body: impl Body<Data = Bytes> + Unpin) {
        let mut unread = BytesMut::new();
        while let Some(Ok(frame)) = body.frame().await {
            unread.extend_from_slice(&frame.into_data().unwrap_or_default());
            while unread.len() >= size_of::<[u64; 2]>() {
                let (request, limit) = (unread.get_u64(), unread.get_u64());
                self.0.lock().raise_limit(request, limit);
            }
        }
    }
}

impl Drop for GrantReader {
    fn drop(&mut self) {
        self.0.lock().close();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::Full;
    use tokio::time::timeout;

    use super::*;

    const LONG: usize = 20 << 20;

    fn side() -> Credit {
        Credit::negotiate(&HeaderMap::from_iter([(HEADER, 1.into())]))
    }

    fn long() -> Full<Bytes> {
        vec![0; LONG].into()
    }

    /// The bytes that a body gives until it waits or ends.
    async fn drain(body: &mut (impl Body<Data = Bytes, Error = Infallible> + Unpin)) -> usize {
        let mut length = 0;
        while let Ok(Some(Ok(frame))) = timeout(Duration::from_secs(1), body.frame()).await {
            length += frame.into_data().unwrap().len();
        }
        length
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_stream_that_is_read_gets_credit() {
        let (agent, server) = (side(), side());
        let ((_, reader), (grants, _open)) = (agent.grants(), server.grants());
        let reading = tokio::spawn(reader.read(grants));
        let (mut unread, mut read) =
            (agent.sending(1, long()), server.receiving(2, agent.sending(2, long())));
        assert_eq!(drain(&mut read).await, LONG);
        assert_eq!(drain(&mut unread).await, STREAM_WINDOW as usize);
        assert!(server.0.lock().pool < u64::from(POOL));
        drop(read);
        assert_eq!(server.0.lock().pool, u64::from(POOL));
        reading.abort();
        assert_eq!(drain(&mut unread).await, LONG - STREAM_WINDOW as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn with_an_earlier_release_the_windows_of_http2_rule() {
        let credit = Credit::negotiate(&HeaderMap::new());
        assert_eq!(credit.http2_windows(), (STREAM_WINDOW, CONNECTION_WINDOW));
        assert_eq!(drain(&mut credit.sending(0, long())).await, LONG);
    }
}
