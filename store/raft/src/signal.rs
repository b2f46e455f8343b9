//! A notification for thousands of long-lived tasks, such as watches.
//!
//! Each of them runs seldom, so its memory is not in the processor's caches, and the time to serve them all is the number
//! of cache lines that they touch. With tokio's channels, a task locks a list whenever it is polled and links itself
//! into it for every wait. Here it registers once, and a poll reads one counter that all tasks share. Tasks are woken in
//! the order in which they registered, which is roughly the order of their memory.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Wakes its listeners each time it is raised. Clones are the same signal.
#[derive(Debug, Clone, Default)]
pub struct Signal(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// How often the signal was raised.
    raised: AtomicU64,
    /// The number of the next listener.
    next: AtomicU64,
    wakers: Mutex<BTreeMap<u64, Waker>>,
}

impl Signal {
    /// Wakes all listeners. They see what was written before this call.
    pub fn raise(&self) {
        self.0.raised.fetch_add(1, Ordering::Release);
        self.wakers().values().for_each(Waker::wake_by_ref);
    }

    /// Whether the signal has ever been raised.
    pub fn was_raised(&self) -> bool {
        self.count() > 0
    }

    /// A listener that has seen nothing yet: it is ready at once if the signal has ever been raised.
    pub fn listen(&self) -> Listener {
        let number = self.0.next.fetch_add(1, Ordering::Relaxed);
        Listener { signal: self.clone(), number, seen: 0, registered: None }
    }

    /// Returns as soon as the signal has ever been raised.
    pub async fn raised(&self) {
        self.listen().next().await;
    }

    /// Whether it has a clone or a listener.
    pub(crate) fn is_shared(&mut self) -> bool {
        Arc::get_mut(&mut self.0).is_none()
    }

    fn count(&self) -> u64 {
        self.0.raised.load(Ordering::Acquire)
    }

    fn wakers(&self) -> MutexGuard<'_, BTreeMap<u64, Waker>> {
        self.0.wakers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for a [`Signal`]. From its first wait until it is dropped, its task is woken whether it waits or not.
#[derive(Debug)]
pub struct Listener {
    signal: Signal,
    number: u64,
    seen: u64,
    /// A copy of the waker that the signal has, to compare with without its lock.
    registered: Option<Waker>,
}

impl Listener {
    /// Returns once the signal has been raised since the last return, however often. Cancel safe.
    pub async fn next(&mut self) {
        std::future::poll_fn(|cx| self.poll_next(cx)).await;
    }

    /// Stops waking the task until its next wait. What is raised meanwhile still counts.
    pub fn suspend(&mut self) {
        if self.registered.take().is_some() {
            self.signal.wakers().remove(&self.number);
        }
    }

    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<()> {
        // Registered before the counter is read: a concurrent `raise` either finds the waker or is counted.
        if !self.registered.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.signal.wakers().insert(self.number, cx.waker().clone());
            self.registered = Some(cx.waker().clone());
        }
        let count = self.signal.count();
        if std::mem::replace(&mut self.seen, count) == count { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.signal.wakers().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;
    use std::time::Duration;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicU64);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn is_ready(listener: &mut Listener, task: &Arc<Task>) -> bool {
        listener.poll_next(&Context::from_waker(&task.clone().into())).is_ready()
    }

    #[test]
    fn what_was_raised_before_a_wait_ends_one_wait() {
        let (signal, task) = (Signal::default(), Arc::default());
        let mut early = signal.listen();
        assert!(!is_ready(&mut early, &task) && !signal.was_raised());
        signal.raise();
        signal.raise();
        for mut listener in [early, signal.listen()] {
            assert!(is_ready(&mut listener, &task));
            assert!(!is_ready(&mut listener, &task));
        }
    }

    #[test]
    fn the_task_that_waited_last_is_woken_until_the_listener_is_dropped() {
        let (signal, tasks) = (Signal::default(), [Arc::default(), Arc::default()]);
        let mut listener = signal.listen();
        assert!(!tasks.iter().any(|task| is_ready(&mut listener, task)));
        signal.raise();
        drop(listener);
        signal.raise();
        assert_eq!(tasks.map(|task| Arc::into_inner(task).unwrap().0.into_inner()), [0, 1]);
    }

    #[test]
    fn a_suspended_listener_is_not_woken_and_misses_nothing() {
        let (signal, task) = (Signal::default(), Arc::default());
        let mut listener = signal.listen();
        assert!(!is_ready(&mut listener, &task));
        listener.suspend();
        signal.raise();
        assert_eq!(task.0.load(Ordering::Relaxed), 0);
        assert!(is_ready(&mut listener, &task));
        signal.raise();
        assert_eq!(task.0.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_listener_that_registers_while_the_signal_is_raised_is_woken() {
        for _ in 0..10_000 {
            let signal = Signal::default();
            let mut listener = signal.listen();
            let waiting = tokio::spawn(async move { listener.next().await });
            signal.raise();
            tokio::time::timeout(Duration::from_secs(30), waiting).await.unwrap().unwrap();
        }
    }
}
