//! `/portForward/NAMESPACE/POD?port=N`: a connection to a pod. Its two directions are the bodies of the request and the
//! response.

use std::pin::Pin;
use std::task::{Poll, ready};

use bytes::BytesMut;
use futures::StreamExt;
use http_body_util::BodyExt;
use litek8s_daemon::streams::MAX_CHUNK;
use litek8s_daemon::streams::credit::Receiving;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio_util::io::poll_read_buf;
use tokio_util::task::AbortOnDropHandle;

use super::containers::{ByteStream, Connection};

/// The least room for a read, in bytes. It doubles while reads fill it.
const MIN_READ: usize = 8 * 1024;

/// The body of the response. Dropping it closes the connection.
pub(super) fn body(connection: Box<dyn Connection>, request: Receiving) -> ByteStream {
    let (mut read, write) = tokio::io::split(connection);
    // In a task of its own, data from the client is forwarded even while the client does not read.
    let inward = AbortOnDropHandle::new(tokio::spawn(copy(request, write)));
    let (mut buffer, mut room) = (BytesMut::new(), MIN_READ);
    let chunks = futures::stream::poll_fn(move |cx| {
        let _inward = &inward;
        if buffer.capacity() < room / 2 && !buffer.try_reclaim(room) {
            buffer = BytesMut::with_capacity(room);
        }
        let length = ready!(poll_read_buf(Pin::new(&mut read), cx, &mut buffer))?;
        room = (2 * length).clamp(MIN_READ, MAX_CHUNK as usize);
        Poll::Ready((length > 0).then(|| std::io::Result::Ok(buffer.split().freeze())))
    });
    chunks.boxed()
}

async fn copy(mut request: Receiving, mut to: impl AsyncWrite + Unpin) {
    while let Some(frame) = request.frame().await {
        // The stream is broken, and hyper drops the response.
        let Ok(frame) = frame else { return };
        let Some(data) = frame.data_ref() else { continue };
        if to.write_all(data).await.is_err() {
            break;
        }
    }
    // Only this direction has ended; the pod may continue to send.
    let _ = to.shutdown().await;
}
