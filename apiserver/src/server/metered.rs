//! A response body that knows when the connection has written its frames.
//!
//! hyper takes frames until its buffers are full, which are some hundred KiB for each stream that is not read. It drops
//! a frame when it has written it, so what a frame owns lives exactly as long as the frame occupies memory.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;

use super::budget::Account;
use crate::response::{Body, BoxError};

/// After this many bytes a stream waits until the connection has written them.
const WINDOW: usize = 16 << 10;

/// Keeps `account` open until `body` is written. A body of unknown length is also produced no faster than it is written.
pub(super) fn body(body: Body, account: Arc<Account>) -> Body {
    let is_stream = hyper::body::Body::size_hint(&body).exact().is_none();
    Metered { body, account, is_stream, queued: 0, written: None }.boxed_unsync()
}

struct Metered {
    body: Body,
    account: Arc<Account>,
    is_stream: bool,
    /// The bytes since the last wait.
    queued: usize,
    /// Its sender is dropped with the last frame.
    written: Option<oneshot::Receiver<()>>,
}

/// Bytes, and a value that is dropped with them.
struct Owning<T>(Bytes, T);

impl<T> AsRef<[u8]> for Owning<T> {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Metered {
    fn track(&mut self, bytes: Bytes) -> Result<Bytes, BoxError> {
        if !self.is_stream {
            return Ok(Bytes::from_owner(Owning(bytes, self.account.clone())));
        }
        self.queued += bytes.len();
        if self.queued < WINDOW {
            return Ok(bytes);
        }
        let charge = self.account.admit_frame(bytes.len()).map_err(|status| status.message)?;
        let (sender, written) = oneshot::channel();
        (self.queued, self.written) = (0, Some(written));
        Ok(Bytes::from_owner(Owning(bytes, (charge, sender))))
    }
}

impl hyper::body::Body for Metered {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Some(written) = &mut self.written {
            // Nothing is ever sent.
            let _ = ready!(Pin::new(written).poll(cx));
            self.written = None;
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(frame.map(|frame| match frame?.into_data() {
            Ok(bytes) => self.track(bytes).map(Frame::data),
            Err(trailers) => Ok(trailers),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
