//! The form of a collector of metrics. The program hands one in, so the server knows none.

use bytes::Bytes;
use futures::future::BoxFuture;

/// Answers authorized requests to a collector.
pub trait Handler: Send + Sync {
    /// Answers a request of the query API.
    fn query(&self, request: http::Request<Bytes>) -> BoxFuture<'_, http::Response<Bytes>>;

    /// What this server has scraped, as a delta for another server that has the scrapes with the digest `base`.
    fn scrapes_since(&self, base: u64) -> BoxFuture<'_, std::io::Result<Bytes>>;
}
