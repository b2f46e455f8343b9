//! Probes suspect endpoints until they answer. A node that boots without a server cannot tell others which of its pods
//! have started; a connection can. Nothing runs while no endpoint is suspect.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use litek8s_client::Backoff;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

use crate::index::Event;
use crate::inputs::{Protocol, ServiceKey};
use crate::ranking::Target;

/// Longer than the 3 s after which a node reports that nobody answers ARP for an address.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Adds the round trip of a slow line, so that a target that has failed does not pass because that report is late.
const TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(7);
/// A NetworkPolicy may drop probes and admit clients, so an endpoint passes after so many in a row got no answer.
const MAX_UNANSWERED: u32 = 3;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
const MAX_CONCURRENT: usize = 64;

/// The running probes.
pub(crate) struct Probes {
    tasks: BTreeMap<ServiceKey, BTreeMap<Target, AbortOnDropHandle<()>>>,
    permits: Arc<Semaphore>,
    /// A task sends at most two.
    results: mpsc::UnboundedSender<Event>,
}

impl Probes {
    pub(crate) fn new(results: mpsc::UnboundedSender<Event>) -> Self {
        Self { tasks: BTreeMap::new(), permits: Arc::new(Semaphore::new(MAX_CONCURRENT)), results }
    }

    /// Replaces the targets of a Service.
    pub(crate) fn set(&mut self, service: ServiceKey, targets: BTreeSet<Target>) {
        let mut tasks = self.tasks.remove(&service).unwrap_or_default();
        // A target that has passed may have become a suspect again before this call.
        tasks.retain(|target, task| targets.contains(target) && !task.is_finished());
        for target in targets {
            tasks.entry(target).or_insert_with(|| {
                let (service, results) = (service.clone(), self.results.clone());
                let report = move |passed| {
                    drop(results.send(Event::Probed { service: service.clone(), target, passed }))
                };
                AbortOnDropHandle::new(tokio::spawn(run(target, self.permits.clone(), report)))
            });
        }
        if !tasks.is_empty() {
            self.tasks.insert(service, tasks);
        }
    }
}

/// Reports the first failure, and that the target has passed.
async fn run(target: Target, permits: Arc<Semaphore>, report: impl Fn(bool)) {
    let (mut backoff, mut unanswered, mut has_failed) = (BACKOFF, 0, false);
    while unanswered < MAX_UNANSWERED {
        let timeout = if has_failed { TIMEOUT_AFTER_FAILURE } else { TIMEOUT };
        match probe(target, timeout, &permits).await {
            Some(true) => break,
            Some(false) => {
                unanswered = 0;
                if !std::mem::replace(&mut has_failed, true) {
                    report(false);
                }
            }
            None => unanswered += 1,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    report(true);
}

/// Whether the target is there; `None` without evidence. Only TCP can be probed without knowing the application, and
/// for other protocols its refusal shows that the pod exists.
async fn probe((protocol, address): Target, timeout: Duration, permits: &Semaphore) -> Option<bool> {
    let _permit = permits.acquire().await.ok()?;
    match tokio::time::timeout(timeout, TcpStream::connect(address)).await.ok()?.map_err(|error| error.kind())
    {
        Ok(_) => Some(true),
        Err(ErrorKind::ConnectionRefused) => Some(protocol != Protocol::Tcp),
        Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => Some(false),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_tcp_endpoint_fails_until_it_listens_and_a_udp_endpoint_only_has_to_exist() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (address, service) = (socket.local_addr().unwrap(), ServiceKey::new("default", "web"));
        let (sender, mut results) = mpsc::unbounded_channel();
        let mut probes = Probes::new(sender);
        let mut next = async || tokio::time::timeout(Duration::from_secs(30), results.recv()).await.unwrap();

        for _ in 0..2 {
            probes.set(service.clone(), [(Protocol::Udp, address)].into());
            assert!(matches!(next().await, Some(Event::Probed { passed: true, .. })));
        }
        probes.set(service, [(Protocol::Tcp, address)].into());
        assert!(matches!(next().await, Some(Event::Probed { passed: false, .. })));
        let _listener = socket.listen(1).unwrap();
        assert!(matches!(next().await, Some(Event::Probed { passed: true, .. })));
    }
}
