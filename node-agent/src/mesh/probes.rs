//! Sends probes through the tunnel or a trusted LAN, with one ICMP socket for each interface and source address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_kernel::{Echo, KernelError, Netns};
use litek8s_plan::mesh::DEVICE;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// The capacity of the channel for answers.
const ANSWERS: usize = 1024;
/// The delay before a socket is read again after an error.
const PAUSE: Duration = Duration::from_millis(250);

/// The sender of an answer, and the number of the probe.
pub(super) type Answer = (IpAddr, u64);

/// The sockets, by interface and source address, and the answers that they have received.
pub(super) struct Probes {
    sockets: BTreeMap<(String, IpAddr), (Arc<Echo>, AbortHandle)>,
    answers: (mpsc::Sender<Answer>, mpsc::Receiver<Answer>),
}

impl Probes {
    pub(super) fn new() -> Self {
        Self { sockets: BTreeMap::new(), answers: mpsc::channel(ANSWERS) }
    }

    /// Sends a probe through the tunnel, or unencrypted on the interface `lan`. One that cannot be sent counts as lost, like
    /// any probe without an answer.
    pub(super) fn ask(&mut self, lan: Option<&str>, from: IpAddr, to: IpAddr, number: u64, size: u32) {
        let key = (lan.unwrap_or(DEVICE).to_owned(), from);
        let socket = match self.socket(&key) {
            Ok(socket) => socket,
            Err(error) => {
                tracing::debug!(%error, "cannot probe");
                return;
            }
        };
        if let Err(error) = socket.ask(to, number, usize::try_from(size).unwrap_or(usize::MAX)) {
            tracing::debug!(%error, %to, "a probe was not sent");
            // The interface may have been replaced by another with the same name.
            if let Some((_, task)) = lan.and_then(|_| self.sockets.remove(&key)) {
                task.abort();
            }
        }
    }

    fn socket(&mut self, key: &(String, IpAddr)) -> Result<Arc<Echo>, KernelError> {
        if let Some((socket, _)) = self.sockets.get(key) {
            return Ok(socket.clone());
        }
        let socket = Arc::new(Echo::open(&Netns::current()?, &key.0, key.1)?);
        let (hears, answers) = (socket.clone(), self.answers.0.clone());
        let task = tokio::spawn(async move {
            loop {
                match hears.answered().await {
                    // If the channel is full, the answer is dropped and its probe counts as lost.
                    Ok(answer) => drop(answers.try_send(answer)),
                    Err(error) => {
                        tracing::debug!(%error, "cannot hear answers to probes");
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
        });
        self.sockets.insert(key.clone(), (socket.clone(), task.abort_handle()));
        Ok(socket)
    }

    /// Waits for the next answer.
    pub(super) async fn answered(&mut self) -> Option<Answer> {
        self.answers.1.recv().await
    }

    /// Returns all other answers that have arrived already, without waiting.
    pub(super) fn waiting(&mut self) -> Vec<Answer> {
        let heard = std::iter::from_fn(|| self.answers.1.try_recv().ok());
        let mut answers: Vec<Answer> = heard.collect();
        answers.extend(self.sockets.values().flat_map(|(socket, _)| socket.waiting()));
        answers
    }

    /// Closes the sockets. They are bound to an interface, so this is needed when the device was replaced.
    pub(super) fn close(&mut self) {
        std::mem::take(&mut self.sockets).into_values().for_each(|(_, task)| task.abort());
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.close();
    }
}
