//! The async runtime that openraft's tasks use: tokio, with two additions for simulations. Time is left to tokio, which
//! can pause it.
//!
//! Each replica has a seed for openraft's random timeouts and optionally a [`Pause`] that freezes it. Both are
//! inherited by every task that the replica spawns.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use openraft::TokioRuntime;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::rt::{AsyncRuntime, OptionalSend};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

/// Tokio's runtime with random numbers from the seed that is passed to `Seeded::scope`.
pub(crate) type Seeded = DeterministicRng<TokioRuntime>;

tokio::task_local! {
    static PAUSE: Option<Pause>;
}

/// Freezes all tasks of a replica while time continues, as SIGSTOP does with a process. Clones control the same
/// replica.
#[derive(Clone, Default)]
pub struct Pause(Arc<Mutex<Held>>);

#[derive(Default)]
struct Held {
    held: bool,
    waiting: Vec<Waker>,
}

impl Pause {
    fn lock(&self) -> MutexGuard<'_, Held> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Freezes the tasks.
    pub fn hold(&self) {
        self.lock().held = true;
    }

    /// Lets the tasks continue where they were.
    pub fn release(&self) {
        let waiting = {
            let mut held = self.lock();
            held.held = false;
            std::mem::take(&mut held.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Runs `work` as a part of the replica, so that it is frozen together with it.
    pub async fn keep<T>(&self, work: impl Future<Output = T>) -> T {
        kept(Some(self.clone()), work).await
    }

    fn holds(&self, context: &Context<'_>) -> bool {
        let mut held = self.lock();
        if held.held {
            held.waiting.push(context.waker().clone());
        }
        held.held
    }
}

pub(crate) async fn kept<T>(pause: Option<Pause>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(PAUSE.scope(pause.clone(), work));
    let step = |context: &mut Context<'_>| match pause.as_ref().is_some_and(|pause| pause.holds(context)) {
        true => Poll::Pending,
        false => work.as_mut().poll(context),
    };
    poll_fn(step).await
}

fn inherited<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    kept(PAUSE.try_with(Clone::clone).ok().flatten(), work)
}

/// Spawns a task that inherits the replica's seed and [`Pause`] from the current one.
pub(crate) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(inherited(work))
}

/// Runs a blocking read. On a multi-threaded runtime, the other tasks of this thread continue on another one; on a
/// single-threaded runtime they wait.
pub(crate) fn reading<T>(read: impl FnOnce() -> T) -> T {
    match Handle::try_current() {
        Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::MultiThread => {
            tokio::task::block_in_place(read)
        }
        Ok(_) | Err(_) => read(),
    }
}

/// The runtime type that openraft is instantiated with.
#[derive(Debug)]
pub(crate) struct Runtime(Seeded);

impl AsyncRuntime for Runtime {
    type JoinError = <Seeded as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Seeded as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Seeded as AsyncRuntime>::Sleep;
    type Instant = <Seeded as AsyncRuntime>::Instant;
    type TimeoutError = <Seeded as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Seeded as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <Seeded as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Seeded as AsyncRuntime>::Mpsc;
    type Watch = <Seeded as AsyncRuntime>::Watch;
    type Oneshot = <Seeded as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Seeded as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        Seeded::spawn(inherited(future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Seeded::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Seeded::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Seeded::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Seeded::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Seeded::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Seeded::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Seeded::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_paused_replica_stands_still_with_the_tasks_it_spawned() {
        let (pause, begun) = (Pause::default(), Instant::now());
        let counting = pause.keep(async {
            let inner = spawn(async move {
                sleep(Duration::from_millis(10)).await;
                begun.elapsed()
            });
            inner.await.unwrap()
        });
        pause.hold();
        let release = async {
            sleep(Duration::from_secs(1)).await;
            pause.release();
        };
        let (woken, ()) = tokio::join!(counting, release);
        assert_eq!(woken, Duration::from_millis(1010), "it was not even begun before");
    }
}
