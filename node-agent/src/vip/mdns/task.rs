//! Runs the responder of each link that has names, and reports its problems.
//!
//! # Reasons: Events of Services
//!
//! - `MdnsNameConflict`: Another host uses a `.local` name of the Service's VIP.
//! - `MdnsFailed`: The node cannot publish a `.local` name of the Service's VIP.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use litek8s_client::{Client, EventType};
use litek8s_daemon::backoff::jitter;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::Publication;
use super::responder::{Output, PROBE_INTERVAL, Responder};
use super::sockets::Sockets;
use super::wire::{self, Message};

/// The pause after a link's sockets have failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// In bytes (RFC 6762, section 17).
const MAX_RECEIVED: usize = 9000;

/// Answers for the names that are `wanted` on each interface. When the agent stops, the names are not withdrawn, because
/// the VIPs stay too.
pub(crate) async fn run(client: Client, mut wanted: watch::Receiver<BTreeMap<String, Publication>>) {
    let (mut links, mut tasks) = (BTreeMap::<String, watch::Sender<Publication>>::new(), JoinSet::new());
    while wanted.changed().await.is_ok() {
        let wanted = wanted.borrow_and_update().clone();
        for (_, link) in links.extract_if(.., |interface, _| !wanted.contains_key(interface)) {
            link.send_modify(|publication| publication.names.clear());
        }
        while tasks.try_join_next().is_some() {}
        for (interface, publication) in wanted {
            if let Some(link) = links.get(&interface) {
                link.send_replace(publication);
            } else {
                let (sender, wanted) = watch::channel(publication);
                tasks.spawn(Link { client: client.clone(), interface: interface.clone(), wanted }.run());
                links.insert(interface, sender);
            }
        }
    }
}

struct Link {
    client: Client,
    interface: String,
    wanted: watch::Receiver<Publication>,
}

impl Link {
    /// Returns when the sender of `wanted` is gone.
    async fn run(mut self) {
        let mut has_failed = false;
        while self.wanted.has_changed().is_ok() && !self.wanted.borrow().names.is_empty() {
            let Err(error) = self.respond().await else {
                has_failed = false;
                continue;
            };
            if !std::mem::replace(&mut has_failed, true) {
                self.report_failure(&error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Answers until the link's state changes, or the sender of `wanted` is gone.
    async fn respond(&mut self) -> io::Result<()> {
        let link = self.wanted.borrow().link.clone();
        let mut sockets = Sockets::open(&self.interface, link.index)?;
        let (mut responder, mut packet) = (Responder::default(), vec![0; MAX_RECEIVED]);
        self.wanted.mark_changed();
        loop {
            let deadline = responder.deadline();
            tokio::select! {
                changed = self.wanted.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    let wanted = self.wanted.borrow_and_update().clone();
                    let names = wanted.names.iter().map(|(label, name)| (label.as_str(), &name.addresses)).collect();
                    let start = Instant::now() + jitter(Duration::ZERO, PROBE_INTERVAL);
                    self.act(responder.update(&wanted.networks, names, start), &sockets, None).await;
                    if wanted.link != link {
                        return Ok(());
                    }
                }
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.act(responder.tick(Instant::now()), &sockets, None).await;
                }
                received = sockets.receive(&mut packet) => {
                    let (length, sender) = received?;
                    if let Some(message) = Message::parse(&packet[..length]) {
                        self.act(responder.receive(&message, sender, Instant::now()), &sockets, Some(sender)).await;
                    }
                }
            }
        }
    }

    async fn act(&self, output: Output, sockets: &Sockets, sender: Option<SocketAddr>) {
        for packet in wire::pack(output.multicast) {
            sockets.send(&packet, None).await;
        }
        if let Some(response) = output.unicast {
            sockets.send(&response.encode(), sender).await;
        }
        let interface = &self.interface;
        for (name, host) in output.established {
            tracing::info!(name = format!("{host}.local"), interface, "answering multicast DNS queries");
            if name != host {
                let message = format!(
                    "another device on {interface} answers for {name}.local, so the Service answers to {host}.local instead"
                );
                self.warn(&name, "MdnsNameConflict", message);
            }
        }
    }

    /// Tells each Service once.
    fn report_failure(&self, error: &io::Error) {
        let names = self.wanted.borrow().names.clone();
        let by_service = BTreeMap::from_iter(names.iter().map(|(label, name)| (&name.service.uid, label)));
        let advice = match error.kind() == io::ErrorKind::AddrInUse {
            true => "; if Avahi runs on the node, set its disallow-other-stacks to no",
            false => "",
        };
        for label in by_service.into_values() {
            let message = format!(
                "failed to publish {label}.local, retrying: cannot use UDP port 5353 on {} ({error}){advice}",
                self.interface
            );
            self.warn(label, "MdnsFailed", message);
        }
    }

    fn warn(&self, label: &str, reason: &str, message: String) {
        tracing::warn!("{message}");
        if let Some(name) = self.wanted.borrow().names.get(label) {
            self.client.recorder().record(name.service.clone(), EventType::Warning, reason, message);
        }
    }
}
