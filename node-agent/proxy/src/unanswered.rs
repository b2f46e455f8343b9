//! Finds the endpoints that leave connections unanswered while no server can update the EndpointSlices. A pod may have
//! been deleted just before the servers were lost, or evicted by its node since.
//!
//! With many connections this takes longer, because Linux limits the rate of ICMP errors. It does not find a pod with
//! `hostNetwork`, or one that exists and refuses TCP connections. Those keep their share until a server answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use litek8s_client::Client;
use litek8s_kernel::{Connection, Conntrack, KernelError, Netns, Review};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::index::Event;
use crate::inputs::Protocol;
use crate::ranking::Target;

/// The time between two readings of the whole conntrack table.
const INTERVAL: Duration = Duration::from_secs(5);
/// For how long after the last heartbeat the EndpointSlices count as current.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports those endpoints to the index; never returns. Reads nothing while a server answers.
pub(crate) async fn run(client: Client, netns: Netns, events: mpsc::UnboundedSender<Event>) {
    let kernel = Arc::new((Conntrack::default(), netns));
    let mut has_failed = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        if client.diagnostics().server_contact().is_some_and(|time| time.elapsed() < CONTACT_TIMEOUT) {
            continue;
        }
        let kernel = kernel.clone();
        let Ok(result) = spawn_blocking(move || read(&kernel.0, &kernel.1)).await else { continue };
        let is_first_failure = !std::mem::replace(&mut has_failed, result.is_err());
        match result {
            Ok(targets) if !targets.is_empty() => drop(events.send(Event::Unanswered(targets))),
            Err(error) if is_first_failure => {
                tracing::warn!(%error, retry = true, "failed to list unanswered connections, retrying");
            }
            Ok(_) | Err(_) => {}
        }
    }
}

fn read(conntrack: &Conntrack, netns: &Netns) -> Result<BTreeSet<Target>, KernelError> {
    let mut targets = BTreeSet::new();
    conntrack.review(netns, |flow| {
        targets.extend(unanswered_target(flow));
        Review::Keep
    })?;
    Ok(targets)
}

/// Only translated flows count, so a probe that gets no answer causes no further one.
fn unanswered_target(flow: &Connection) -> Option<Target> {
    let protocol = Protocol::from_number(flow.protocol)?;
    (!flow.answered && flow.server != flow.destination).then_some((protocol, flow.server))
}
