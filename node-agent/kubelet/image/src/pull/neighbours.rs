//! What a pull needs from other nodes that may have its layers. Nothing that they send is trusted.

use std::fmt::Debug;

use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::Blob;

/// The nodes that a download asks before it turns to the registry.
pub trait Neighbours: Debug + Send + Sync {
    /// Finds a node that sends `blob` from `offset` on. With `None`, the registry sends the rest.
    ///
    /// It is called again whenever an offer fails, with all failures of this download so far. The implementation sets
    /// every time limit, both for this call and for the offer's bytes.
    fn offer<'a>(
        &'a self,
        blob: Blob,
        offset: u64,
        failed: &'a [FailedOffer],
    ) -> BoxFuture<'a, Option<Offer>>;
}

/// The rest of a blob, from one node.
pub struct Offer {
    /// The node's name.
    pub node: String,
    /// The bytes in pieces of any size. An error says why no more will come.
    pub bytes: BoxStream<'static, Result<Vec<u8>, String>>,
}

/// An offer that broke off, was too long, or went into a blob with the wrong digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedOffer {
    /// The node's name.
    pub node: String,
    /// What went wrong.
    pub cause: String,
}
