//! `/portForward/NAMESPACE/POD?port=N`: a connection to a pod. Its two directions are the bodies of the request and the
//! response.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use http_body_util::BodyExt;
use litek8s_daemon::streams::MAX_CHUNK;
use litek8s_daemon::streams::credit::Receiving;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::io::poll_read_buf;
use tokio_util::task::AbortOnDropHandle;

use super::containers::{ByteStream, Connection};

/// The least room for a read, in bytes. It doubles while reads fill it.
const MIN_READ: usize = 8 * 1024;
/// As many chunks wait in HTTP/2 at most while a long copy runs.
const MAX_LENT: usize = 3;

/// The body of the response. Dropping it closes the connection.
pub(super) fn body(connection: Box<dyn Connection>, request: Receiving) -> ByteStream {
    let (read, write) = tokio::io::split(connection);
    // In a task of its own, data from the client is forwarded even while the client does not read.
    let inward = AbortOnDropHandle::new(tokio::spawn(copy(request, write)));
    let mut reader = Reader { read, room: MIN_READ, buffer: BytesMut::new(), lent: VecDeque::new() };
    let chunks = futures::stream::poll_fn(move |cx| {
        let _inward = &inward;
        reader.poll_chunk(cx).map(Result::transpose)
    });
    chunks.boxed()
}

struct Reader<R> {
    read: R,
    room: usize,
    buffer: BytesMut,
    /// Earlier buffers, to be used again once their chunks are sent. glibc would give their pages back to the kernel.
    lent: VecDeque<BytesMut>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        if self.buffer.capacity() < self.room / 2 {
            self.replace_buffer();
        }
        let Poll::Ready(read) = poll_read_buf(Pin::new(&mut self.read), cx, &mut self.buffer) else {
            self.lent.clear();
            return Poll::Pending;
        };
        // A program that refuses an upload answers and then resets. An error would make HTTP/2 drop the unsent answer.
        let length = match read {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
            read => read?,
        };
        self.room = (2 * length).clamp(MIN_READ, MAX_CHUNK as usize);
        Poll::Ready(Ok((length > 0).then(|| self.buffer.split().freeze())))
    }

    fn replace_buffer(&mut self) {
        let room = self.room;
        self.lent.push_front(std::mem::take(&mut self.buffer));
        let free = self.lent.iter_mut().position(|buffer| buffer.try_reclaim(room));
        self.buffer =
            free.and_then(|at| self.lent.remove(at)).unwrap_or_else(|| BytesMut::with_capacity(room));
        self.lent.truncate(MAX_LENT);
    }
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

#[cfg(test)]
mod tests {
    use tokio_util::io::StreamReader;

    use super::*;

    #[tokio::test]
    async fn a_reset_ends_the_body_after_the_pods_answer() {
        let sent = [Ok(Bytes::from("413")), Err(io::Error::from(io::ErrorKind::ConnectionReset))];
        let read = StreamReader::new(futures::stream::iter(sent));
        let mut reader = Reader { read, room: MIN_READ, buffer: BytesMut::new(), lent: VecDeque::new() };
        for expected in [Some(Bytes::from("413")), None] {
            assert_eq!(std::future::poll_fn(|cx| reader.poll_chunk(cx)).await.unwrap(), expected);
        }
    }
}
