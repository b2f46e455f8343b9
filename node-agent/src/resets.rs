//! Ends TCP connections whose server is gone, without waiting for their clients to send something.
//!
//! A client accepts a reset only with the exact sequence number, which this node does not know. So it probes the client,
//! whose answer has that number:
//!
//! ```text
//! node ─ probe ─► client ─ ACK ─► node ─┬─► wherever the connection leads now, which resets it if it is unknown there
//!                                       └─► nowhere, so this node sends the reset
//! ```
//!
//! [`probe`] takes the first way, on which a wrong guess ends no connection. [`reset`] takes the second.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_kernel::{
    InboundConnection, KernelError, Netns, OpenConnection, Segment, SegmentSender, SegmentTap, Tapped,
};
use tokio::sync::watch;
use tokio::time::sleep;

/// How long a node may be silent before the connections that depend on it are reset. That outlasts the restart of a switch
/// or an agent. After a real death, clients hang for as long.
pub(crate) const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many probes are sent at once, and the pause after them, in which the interface's queue empties.
const BURST: usize = 64;
const BURST_PAUSE: Duration = Duration::from_millis(2);
/// How often a client is probed before it counts as gone too, and the time for each answer. Linux answers at most two
/// probes of a connection in a second.
const ATTEMPTS: u32 = 3;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A [`SegmentTap`] whose closing does not block the task.
#[derive(Debug)]
pub(crate) struct Tap(Option<SegmentTap>);

impl Tap {
    /// Observes the segments to these addresses.
    pub(crate) fn open(
        namespace: &Netns,
        tapped: Tapped,
        addresses: &BTreeSet<IpAddr>,
    ) -> Result<Self, KernelError> {
        let tap = Self(Some(SegmentTap::open(namespace, tapped)?));
        tap.observe(addresses).map(|()| tap)
    }

    /// Observes these addresses instead.
    pub(crate) fn observe(&self, addresses: &BTreeSet<IpAddr>) -> Result<(), KernelError> {
        self.0.as_ref().map_or(Ok(()), |tap| tap.observe(addresses))
    }

    /// Waits for the next segment. It is cancel safe.
    pub(crate) async fn receive(&self) -> Result<Segment, KernelError> {
        match &self.0 {
            Some(tap) => tap.receive().await,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        let tap = self.0.take();
        drop(tokio::task::spawn_blocking(move || drop(tap)));
    }
}

/// Makes each client send a segment now. Each connection comes with its client's last segment, if that is known.
pub(crate) async fn probe(
    namespace: &Netns,
    connections: &BTreeMap<InboundConnection, Option<Segment>>,
) -> Result<(), KernelError> {
    if !connections.is_empty() {
        let all = connections.iter().map(|(connection, last)| (*connection, *last));
        send_probes(&SegmentSender::open(namespace)?, all.collect()).await;
    }
    Ok(())
}

async fn send_probes(sender: &SegmentSender, connections: Vec<(InboundConnection, Option<Segment>)>) {
    for burst in connections.chunks(BURST) {
        for error in burst.iter().filter_map(|(one, last)| sender.probe(*one, last.as_ref()).err()) {
            tracing::debug!(%error, "failed to probe a client, which is reset when it sends again");
        }
        sleep(BURST_PAUSE).await;
    }
}

/// Resets the connections, and returns how many of their clients have answered. Dropping the future spares the rest.
pub(crate) async fn reset(namespace: &Netns, connections: &[OpenConnection]) -> Result<usize, KernelError> {
    let (mut rest, mut count) = (connections, 0);
    while !rest.is_empty() {
        let mut addresses = BTreeSet::new();
        let fitting = rest.iter().take_while(|one| {
            let has_room = addresses.len() + 2 <= SegmentTap::MAX_ADDRESSES;
            if has_room {
                addresses.extend([one.original.service.ip(), one.translated.service.ip()]);
            }
            has_room
        });
        let portion;
        (portion, rest) = rest.split_at(fitting.count());
        let tap = Tap::open(namespace, Tapped::All, &addresses)?;
        count += reset_observed(&tap, &SegmentSender::open(namespace)?, portion).await?;
    }
    Ok(count)
}

async fn reset_observed(
    tap: &Tap,
    sender: &SegmentSender,
    connections: &[OpenConnection],
) -> Result<usize, KernelError> {
    // The node's own segments are seen only after their translation.
    let by_either_form = connections.iter().flat_map(|one| [(one.translated, one), (one.original, one)]);
    let by_either_form: BTreeMap<InboundConnection, &OpenConnection> = by_either_form.collect();
    let silent = watch::Sender::new(BTreeSet::from_iter(connections.iter().map(|one| one.original)));
    let total = silent.borrow().len();
    let ask = async {
        for _ in 0..ATTEMPTS {
            let unanswered = silent.borrow().iter().map(|connection| (*connection, None)).collect();
            send_probes(sender, unanswered).await;
            sleep(ANSWER_TIMEOUT).await;
        }
    };
    let answer = async {
        while !silent.borrow().is_empty() {
            let segment = tap.receive().await?;
            // Each connection is reset once, so a new one with the same ports is safe.
            if let Some(acknowledged) = segment.acknowledged
                && let Some(one) = by_either_form.get(&segment.connection)
                && silent.send_if_modified(|silent| silent.remove(&one.original))
                && let Err(error) = sender.reset(one.original, acknowledged)
            {
                tracing::debug!(%error, "failed to reset a client, retrying");
                silent.send_modify(|silent| _ = silent.insert(one.original));
            }
        }
        Ok::<(), KernelError>(())
    };
    tokio::select! {
        () = ask => {}
        answered = answer => answered?,
    }
    Ok(total - silent.borrow().len())
}

#[cfg(test)]
mod tests;
