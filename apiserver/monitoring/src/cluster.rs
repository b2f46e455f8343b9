//! What the collector needs from the server that it runs in.

use bytes::Bytes;
use futures::future::BoxFuture;

/// How a server reaches a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Its agent is connected to this server.
    Agent,
    /// It runs an upstream kubelet, which every server dials.
    Kubelet,
    /// Its agent is connected to another server, or to none.
    Elsewhere,
}

/// Why a node or a server gave no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchError {
    /// The HTTP status.
    pub code: u16,
    /// The reason.
    pub message: String,
}

/// The cluster as one server sees it. The collector sets the time limits.
pub trait Cluster: Send + Sync + 'static {
    /// The name of this server.
    fn server_name(&self) -> String;

    /// The text of this server's `/metrics`. It is called on a thread that may block.
    fn own_metrics(&self) -> Option<String>;

    /// The names of all Nodes. It is called on a thread that may block.
    fn nodes(&self) -> Vec<(String, Reach)>;

    /// The names of the other servers.
    fn other_servers(&self) -> Vec<String>;

    /// Gets at most `limit` bytes from a path of a node.
    fn get_from_node<'a>(
        &'a self,
        node: &'a str,
        path: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>>;

    /// Gets at most `limit` bytes of [`Monitor::scrapes_since`](crate::Monitor::scrapes_since) from another server.
    fn scrapes_of_server_since<'a>(
        &'a self,
        server: &'a str,
        base: u64,
        limit: usize,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>>;
}
