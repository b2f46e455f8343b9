//! Serves the UDP sockets in turns of one batch each. A datagram that can be answered at once takes no task.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use tokio_util::task::TaskTracker;

use crate::datagrams::{self, Batch, Datagrams};
use crate::limiter::{Limiter, lock};
use crate::message::Transport;
use crate::queues;
use crate::resolver::{Outcome, Resolver};

/// The most datagrams that wait for their answer, in all and of one client.
const MAX_DEFERRED: (usize, usize) = (1024, 256);
/// The pause after a datagram could not be received.
const RETRY: Duration = Duration::from_millis(100);

pub(super) struct UdpServer<'a> {
    /// The socket that outlasts the agent, and then any that [`queues::split`] has added.
    sockets: Vec<Arc<Datagrams>>,
    resolver: &'a Arc<Resolver>,
    tasks: &'a TaskTracker,
    deferred: Limiter<IpAddr>,
    batch: Mutex<Batch>,
}

impl<'a> UdpServer<'a> {
    pub(super) fn new(sockets: Vec<Datagrams>, resolver: &'a Arc<Resolver>, tasks: &'a TaskTracker) -> Self {
        Self {
            sockets: sockets.into_iter().map(Arc::new).collect(),
            resolver,
            tasks,
            deferred: Limiter::new(MAX_DEFERRED.0, MAX_DEFERRED.1),
            batch: Mutex::new(Batch::new()),
        }
    }

    /// Never returns. Cancel-safe.
    pub(super) async fn run(&self) {
        join_all(self.sockets.iter().map(|socket| self.serve(socket))).await;
    }

    /// Answers what waits in the sockets that end with this agent, and leaves later queries in the first.
    pub(super) fn close(self) {
        let [first, others @ ..] = self.sockets.as_slice() else { return };
        if !others.is_empty() && queues::merge(first).is_ok() {
            for socket in others {
                while self.answer_batch(socket).unwrap_or(false) {}
            }
        }
    }

    async fn serve(&self, socket: &Arc<Datagrams>) {
        loop {
            if let Err(error) = self.take_turn(socket).await {
                tracing::warn!(%error, retry = true, "failed to receive a DNS query, retrying");
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    async fn take_turn(&self, socket: &Arc<Datagrams>) -> io::Result<()> {
        let mut ready = socket.readable().await?;
        if self.answer_batch(socket)? {
            tokio::task::yield_now().await;
        } else {
            // The kernel has found the queue empty, so another call would only confirm that.
            ready.clear_ready();
        }
        Ok(())
    }

    /// Returns whether more queries may be waiting.
    fn answer_batch(&self, socket: &Arc<Datagrams>) -> io::Result<bool> {
        let mut batch = lock(&self.batch);
        socket.receive(&mut batch)?;
        for (sender, packet, response) in batch.queries() {
            let Some(client) = datagrams::ip(sender) else { continue };
            let Outcome::Deferred(request) = self.resolver.handle(client, packet, Transport::Udp, response)
            else {
                continue;
            };
            let Some(permit) = self.deferred.acquire(client) else {
                self.resolver.refuse(request, response);
                continue;
            };
            let (socket, resolver, sender) = (socket.clone(), self.resolver.clone(), *sender);
            self.tasks.spawn(async move {
                let (_permit, mut response) = (permit, Vec::new());
                resolver.finish(client, request, &mut response).await;
                socket.send(&sender, &response);
            });
        }
        socket.respond(&batch);
        Ok(batch.is_full())
    }
}
