//! The entry of `fuzz/` to the messages between servers.

use bytes::Bytes;

use crate::message::{self, Request};

/// Reads `input` as a request to server 0 of cluster 0, and as each answer.
pub fn decode(input: &[u8]) {
    let bytes = Bytes::copy_from_slice(input);
    let _ = Request::decode(bytes.clone(), 0, 0);
    let _ = litek8s_store::Entry::decode(bytes.clone());
    let _ = crate::membership::decode(bytes.clone());
    let body = || message::body(bytes.clone());
    let _ = body().map(|mut body| message::read_appended(&mut body));
    let _ = body().map(|mut body| message::read_voted(&mut body));
    let _ = body().map(|mut body| message::read_forwarded(&mut body));
}
