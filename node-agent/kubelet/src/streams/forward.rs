//! `/portForward/NAMESPACE/POD?port=N`: a connection to a pod. Its two directions are the bodies of the request and the
//! response.

use bytes::Bytes;
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;

use super::containers::{ByteStream, Connection};

/// The read buffer's size in bytes.
const PIECE: usize = 32 * 1024;

/// The body of the response. Dropping it closes the connection.
pub(super) fn body(connection: Box<dyn Connection>, mut request: Incoming) -> ByteStream {
    let (read, mut write) = tokio::io::split(connection);
    let (sender, mut pieces) = mpsc::channel::<std::io::Result<Bytes>>(1);
    let inward = async move {
        loop {
            match request.frame().await {
                // The client's connection is broken.
                Some(Err(_)) => return,
                Some(Ok(frame)) => {
                    let Some(data) = frame.data_ref() else { continue };
                    if write.write_all(data).await.is_err() {
                        break;
                    }
                }
                None => break,
            }
        }
        // Only this direction has ended; the pod may continue to send.
        let _ = write.shutdown().await;
        std::future::pending().await
    };
    let outward = async move {
        let mut read = ReaderStream::with_capacity(read, PIECE);
        while let Some(data) = read.next().await {
            if sender.send(data).await.is_err() {
                return;
            }
        }
    };
    // In a task of its own, data from the client is forwarded even while the client does not read.
    let both = AbortOnDropHandle::new(tokio::spawn(async {
        tokio::select! {
            () = inward => {}
            () = outward => {}
        }
    }));
    let bytes = futures::stream::poll_fn(move |cx| {
        let _both = &both;
        pieces.poll_recv(cx)
    });
    bytes.boxed()
}
