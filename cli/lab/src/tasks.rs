//! Runs async tasks in a member's network namespace, for tests that need hosts which this machine cannot reach.

use anyhow::Result;
use litek8s_daemon::eprintln;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::{Lab, Member};

/// A tokio runtime in the namespace of a member. Dropping it ends its tasks.
#[derive(Debug)]
pub struct Tasks(Option<Runtime>);

impl Tasks {
    /// Creates a runtime with this many threads.
    ///
    /// # Errors
    /// When there is no such member.
    pub fn inside(lab: &Lab, member: &Member, threads: usize) -> Result<Self> {
        let namespace = lab.namespace(member)?;
        let enter = move || {
            if let Err(error) = namespace.enter() {
                // The tasks' connections will then fail, which the test notices.
                eprintln!("{error}");
            }
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .on_thread_start(enter)
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Spawns a task on the runtime.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        match &self.0 {
            Some(runtime) => runtime.spawn(task),
            // The runtime is only `None` while this value is being dropped.
            None => tokio::spawn(task),
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        // Waiting for the tasks would block the caller, which is not allowed in an async context.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
