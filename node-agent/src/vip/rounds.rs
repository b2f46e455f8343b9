//! Sends one round of ARP probes and neighbour solicitations at a time for the election, and collects the answers. It
//! judges nothing, and has no socket while the API answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_kernel::{Asker, KernelError, Netns, Prober};
use litek8s_plan::Mac;
use tokio::sync::{mpsc, watch};

use crate::vip::connectivity::{ByInterface, Round};
use crate::vip::owner::Event;

/// How long a round waits for answers.
const ROUND: Duration = Duration::from_millis(500);
/// How many addresses that were not probed a round records on an interface.
const MAX_UNSOLICITED: usize = 16;

/// The request for one round.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    pub(crate) probes: ByInterface,
    /// The names of the node's interfaces, by index.
    pub(crate) interfaces: BTreeMap<u32, String>,
    /// Their hardware addresses. A second interface on the same segment answers for the node's own addresses.
    pub(crate) own: BTreeSet<Mac>,
}

/// Answers each request with an [`Event::Round`].
pub(crate) async fn run(mut requests: watch::Receiver<Option<Request>>, events: mpsc::Sender<Event>) {
    let (mut prober, mut failing) = (None, false);
    while requests.changed().await.is_ok() {
        let Some(request) = requests.borrow_and_update().clone() else {
            // An open socket would collect claims that are outdated when they are read.
            prober = None;
            continue;
        };
        let heard = probe(&mut prober, &request).await;
        if let Err(error) = &heard {
            if !failing {
                tracing::warn!(%error, "failed to probe routers and nodes; this node counts as isolated");
            }
            tokio::time::sleep(ROUND).await;
        }
        failing = heard.is_err();
        let round = Round { probed: request.probes, heard: heard.unwrap_or_default() };
        if events.send(Event::Round(round)).await.is_err() {
            return;
        }
    }
}

async fn probe(prober: &mut Option<Prober>, request: &Request) -> Result<ByInterface, KernelError> {
    let prober = match prober {
        Some(prober) => prober,
        None => prober.insert(Prober::open(&Netns::current()?)?),
    };
    for (interface, addresses) in &request.probes {
        let addresses: Vec<IpAddr> = addresses.iter().copied().collect();
        // An error means that the interface is down or missing, which counts as no answer.
        let _ = prober.ask(interface, &addresses, Asker::Ourselves).await;
    }
    let (mut heard, mut end) = (ByInterface::new(), std::pin::pin!(tokio::time::sleep(ROUND)));
    loop {
        let claim = tokio::select! {
            // On a busy machine an answer may be waiting when its round ends.
            biased;
            claim = prober.heard() => claim?,
            () = &mut end => return Ok(heard),
        };
        if !request.own.contains(&claim.mac)
            && let Some(interface) = request.interfaces.get(&claim.interface)
            && let Some(probed) = request.probes.get(interface)
        {
            let there = heard.entry(interface.clone()).or_default();
            if probed.contains(&claim.address) || there.len() < probed.len() + MAX_UNSOLICITED {
                there.insert(claim.address);
            }
        }
    }
}
