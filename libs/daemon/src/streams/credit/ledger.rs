//! What the streams of one side of a connection share. It has entries only for open streams, whatever the peer sends.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use super::window::INITIAL;

#[derive(Debug, Default)]
pub(super) struct Ledger(Mutex<Entries>);

/// The keys are the numbers of requests.
#[derive(Debug, Default)]
pub(super) struct Entries {
    is_open: bool,
    /// The bytes by which windows can still grow.
    pub(super) pool: u64,
    senders: BTreeMap<u64, Sender>,
    /// The limits that the peer has yet to get.
    grants: BTreeMap<u64, u64>,
    grants_waker: Option<Waker>,
}

#[derive(Debug)]
struct Sender {
    limit: u64,
    waker: Option<Waker>,
}

impl Ledger {
    pub(super) fn open(pool: u64) -> Self {
        Self(Mutex::new(Entries { is_open: true, pool, ..Entries::default() }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entries {
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn close(&mut self) {
        self.is_open = false;
        self.senders.values_mut().for_each(|sender| wake(&mut sender.waker));
        wake(&mut self.grants_waker);
    }

    /// The bytes that may follow those that were `sent`; at least one.
    pub(super) fn poll_credit(&mut self, request: u64, sent: u64, cx: &Context<'_>) -> Poll<u64> {
        if !self.is_open {
            return Poll::Ready(u64::MAX);
        }
        let sender = self.senders.entry(request).or_insert(Sender { limit: INITIAL, waker: None });
        if sender.limit > sent {
            return Poll::Ready(sender.limit - sent);
        }
        sender.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn raise_limit(&mut self, request: u64, limit: u64) {
        if let Some(sender) = self.senders.get_mut(&request) {
            sender.limit = sender.limit.max(limit);
            wake(&mut sender.waker);
        }
    }

    pub(super) fn remove_sender(&mut self, request: u64) {
        self.senders.remove(&request);
    }

    pub(super) fn grant(&mut self, request: u64, limit: u64) {
        self.grants.insert(request, limit);
        wake(&mut self.grants_waker);
    }

    /// `None` once it is closed.
    pub(super) fn poll_grants(&mut self, cx: &Context<'_>) -> Poll<Option<BTreeMap<u64, u64>>> {
        if self.is_open && self.grants.is_empty() {
            self.grants_waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(self.is_open.then(|| std::mem::take(&mut self.grants)))
    }

    pub(super) fn remove_receiver(&mut self, request: u64, borrowed: u64) {
        self.grants.remove(&request);
        self.pool += borrowed;
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}
