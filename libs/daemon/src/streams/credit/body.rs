//! The bodies of a stream: one waits for credit, and the other grants it as it is read. Neither copies data.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::ledger::Ledger;
use super::window::Window;
use crate::streams::MAX_CHUNK;

/// The least credit that a chunk takes. A receiver needs about as many bytes to keep one, and h2 closes a connection
/// with too many unread small ones.
const MIN_COST: usize = 256;

type Polled<E> = Poll<Option<Result<Frame<Bytes>, E>>>;

fn cost(chunk: &Bytes) -> u64 {
    chunk.len().max(MIN_COST) as u64
}

/// A body that gives only what the peer has granted, in chunks that each fit into one frame of HTTP/2.
#[derive(Debug)]
pub struct Sending<B> {
    ledger: Arc<Ledger>,
    request: u64,
    body: B,
    unsent: Bytes,
    sent: u64,
}

impl<B> Sending<B> {
    pub(super) fn new(ledger: Arc<Ledger>, request: u64, body: B) -> Self {
        Self { ledger, request, body, unsent: Bytes::new(), sent: 0 }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Sending<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<B::Error> {
        let this = self.get_mut();
        while this.unsent.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => this.unsent = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
        }
        let credit = ready!(this.ledger.lock().poll_credit(this.request, this.sent, cx));
        let most = u32::try_from(credit).unwrap_or(u32::MAX).min(MAX_CHUNK) as usize;
        let chunk = this.unsent.split_to(this.unsent.len().min(most));
        this.sent += cost(&chunk);
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map(|rest| SizeHint::with_exact(rest + self.unsent.len() as u64)).unwrap_or_default()
    }
}

impl<B> Drop for Sending<B> {
    fn drop(&mut self) {
        self.ledger.lock().remove_sender(self.request);
    }
}

/// A body that grants its sender credit as it is read.
#[derive(Debug)]
pub struct Receiving<B = Incoming> {
    ledger: Arc<Ledger>,
    request: u64,
    body: B,
    window: Window,
    waiting_since: Option<Instant>,
}

impl<B> Receiving<B> {
    pub(super) fn new(ledger: Arc<Ledger>, request: u64, body: B) -> Self {
        Self { ledger, request, body, window: Window::new(Instant::now()), waiting_since: None }
    }

    fn consume(&mut self, chunk: &Bytes) {
        let (now, mut ledger) = (Instant::now(), self.ledger.lock());
        let waited = now.duration_since(self.waiting_since.take().unwrap_or(now));
        if let Some(limit) = self.window.consume(cost(chunk), waited, now, &mut ledger.pool) {
            ledger.grant(self.request, limit);
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Receiving<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<B::Error> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        if polled.is_pending() {
            this.waiting_since.get_or_insert_with(Instant::now);
        } else if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(chunk) = frame.data_ref()
        {
            this.consume(chunk);
        }
        polled
    }
}

impl<B> Drop for Receiving<B> {
    fn drop(&mut self) {
        self.ledger.lock().remove_receiver(self.request, self.window.borrowed());
    }
}
