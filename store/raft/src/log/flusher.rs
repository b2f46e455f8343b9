//! Runs the [`Writer`] of the log in one of three ways: in a thread that batches what queued up during the last sync
//! (real servers), in a task, or inline in the caller. The last two make the order of events deterministic for
//! simulations.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use tokio::sync::mpsc;

use super::writer::{Done, Operation, Progress, Request, Writer};
use crate::disk::{Disk, RETRY};
use crate::runtime::spawn;

/// The highest number of operations in one batch.
const BATCH: usize = 4096;

pub(crate) enum Flusher {
    Inline(Box<Mutex<Writer>>),
    Task(Mutex<Option<mpsc::UnboundedSender<Request>>>),
    Thread { sender: Mutex<Option<Sender<Request>>>, thread: Mutex<Option<JoinHandle<()>>> },
}

impl Flusher {
    pub(crate) fn inline(writer: Writer) -> Self {
        Self::Inline(Box::new(Mutex::new(writer)))
    }

    pub(crate) fn task(writer: Writer, disk: Arc<dyn Disk>) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        // The task ends when the sender is dropped.
        drop(spawn(run_in_turn(writer, receiver, disk)));
        Self::Task(Mutex::new(Some(sender)))
    }

    pub(crate) fn thread(writer: Writer) -> io::Result<Self> {
        let (sender, receiver) = channel();
        let thread =
            std::thread::Builder::new().name("raft-log".to_owned()).spawn(move || run(writer, &receiver))?;
        Ok(Self::Thread { sender: Mutex::new(Some(sender)), thread: Mutex::new(Some(thread)) })
    }

    pub(crate) fn submit(&self, operation: Operation, done: Done) {
        let operation = (operation, done);
        let refused = match self {
            Self::Inline(writer) => {
                let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
                // What is blocked continues with the next operation.
                writer.process(vec![operation]);
                None
            }
            Self::Task(sender) => {
                let sender = sender.lock().unwrap_or_else(PoisonError::into_inner);
                match sender.as_ref() {
                    Some(sender) => sender.send(operation).err().map(|refused| refused.0),
                    None => Some(operation),
                }
            }
            Self::Thread { sender, .. } => {
                let sender = sender.lock().unwrap_or_else(PoisonError::into_inner);
                match sender.as_ref() {
                    Some(sender) => sender.send(operation).err().map(|refused| refused.0),
                    None => Some(operation),
                }
            }
        };
        if let Some((_, done)) = refused {
            done(Err(io::Error::other("the log is closed")));
        }
    }

    /// Completes the submitted operations and ends the thread or task.
    pub(crate) fn stop(&self) {
        match self {
            Self::Inline(writer) => writer.lock().unwrap_or_else(PoisonError::into_inner).close(),
            Self::Task(sender) => drop(sender.lock().unwrap_or_else(PoisonError::into_inner).take()),
            Self::Thread { sender, thread } => {
                drop(sender.lock().unwrap_or_else(PoisonError::into_inner).take());
                let thread = thread.lock().unwrap_or_else(PoisonError::into_inner).take();
                if let Some(thread) = thread
                    && thread.join().is_err()
                {
                    tracing::error!("the thread of the raft log panicked");
                }
            }
        }
    }
}

fn run(mut writer: Writer, receiver: &Receiver<Request>) {
    while let Ok(first) = receiver.recv() {
        let mut operations = vec![first];
        operations.extend(receiver.try_iter().take(BATCH - 1));
        while writer.process(std::mem::take(&mut operations)) == Progress::Blocked {
            std::thread::sleep(RETRY);
        }
    }
    writer.close();
}

async fn run_in_turn(
    mut writer: Writer,
    mut receiver: mpsc::UnboundedReceiver<Request>,
    disk: Arc<dyn Disk>,
) {
    while let Some(first) = receiver.recv().await {
        // Operations that arrive during the simulated delay of the disk join the batch.
        writer.mark_busy();
        tokio::time::sleep(disk.delay()).await;
        let mut operations = vec![first];
        operations.extend(std::iter::from_fn(|| receiver.try_recv().ok()).take(BATCH - 1));
        while writer.process(std::mem::take(&mut operations)) == Progress::Blocked {
            tokio::time::sleep(RETRY).await;
        }
    }
    writer.close();
}
