//! The queue of a built-in controller, and its backoff.

use std::time::Duration;

use jiff::Timestamp;
use litek8s_reconcile::backoff::Exponential;
use litek8s_store::ObjectKey;

/// The delays before a key whose syncs fail is synced again.
const BACKOFF: Exponential = Exponential::new(Duration::from_millis(100), Duration::from_secs(30));

pub(super) type WorkQueue = litek8s_reconcile::work_queue::WorkQueue<ObjectKey, Timestamp>;

/// Ends a sync that has failed. The key is queued after its backoff at the latest.
pub(super) fn retry(queue: &mut WorkQueue, key: ObjectKey, requeue_at: Option<Timestamp>, now: Timestamp) {
    let at = now.checked_add(BACKOFF.delay(queue.failures(&key))).unwrap_or(Timestamp::MAX);
    queue.retry(key, requeue_at.map_or(at, |requeue_at| requeue_at.min(at)), now);
}

#[cfg(test)]
mod tests {
    use litek8s_store::GroupResource;

    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new(GroupResource::new("", "pods"), "default", name)
    }

    fn at(milliseconds: i64) -> Timestamp {
        Timestamp::from_millisecond(milliseconds).unwrap()
    }

    #[test]
    fn each_key_has_its_own_backoff_until_it_succeeds() {
        let (mut queue, mut now) = (WorkQueue::default(), 0);
        queue.add(key("a"));
        for delay in [100, 200, 400] {
            let failing = queue.pop().unwrap();
            retry(&mut queue, failing, None, at(now));
            queue.fire_timers(at(now + delay - 1));
            assert_eq!(queue.pop(), None);
            now += delay;
            queue.fire_timers(at(now));
        }
        queue.add(key("b"));
        let (a, b) = (queue.pop().unwrap(), queue.pop().unwrap());
        retry(&mut queue, b, None, at(now));
        assert_eq!(queue.next_timer(), Some(at(now + 100)));
        queue.cancel_timer(&key("b"));
        queue.done(a, Some(at(now)), at(now));
        let a = queue.pop().unwrap();
        retry(&mut queue, a, None, at(now));
        assert_eq!(queue.next_timer(), Some(at(now + 100)));
    }
}
