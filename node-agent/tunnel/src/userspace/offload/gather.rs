//! Collects the segments of a TCP stream that are being decrypted, so that they become one frame.
//!
//! The runtime interrupts the task that decrypts after about 32 packets. Without this, the kernel would get a frame of
//! 64 KiB in several parts, and route and acknowledge each.

use tokio::sync::mpsc::Receiver;

use super::coalesce::may_continue;

/// After how many turns without a packet the wait ends. One is not enough: the tasks of a turn run in any order.
const EMPTY_TURNS: usize = 2;

/// Adds queued packets to `batch` while its last one may be continued, up to `limit` packets. It lets the other tasks
/// run, but never sleeps.
pub(crate) async fn gather<P: AsRef<[u8]>>(queued: &mut Receiver<P>, batch: &mut Vec<P>, limit: usize) {
    let mut empty_turns = 0;
    while empty_turns < EMPTY_TURNS
        && batch.len() < limit
        && batch.last().is_some_and(|last| may_continue(last.as_ref()))
    {
        tokio::task::yield_now().await;
        let before = batch.len();
        batch.extend(std::iter::from_fn(|| queued.try_recv().ok()).take(limit - before));
        empty_turns = if batch.len() == before { empty_turns + 1 } else { 0 };
    }
}
