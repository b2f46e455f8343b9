//! Sends one round of ARP probes and neighbour solicitations at a time for the election, and collects the answers. It
//! judges nothing, and has no socket while the API answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::IpNet;
use litek8s_kernel::{KernelError, Netns, Prober};
use litek8s_plan::Interface;
use tokio::sync::{mpsc, watch};

use crate::vip::connectivity::{ByInterface, Round};
use crate::vip::owner::Event;

/// How long a round waits for answers.
const ROUND: Duration = Duration::from_millis(500);
/// The same while only the return of the link is awaited.
const SHORT_ROUND: Duration = Duration::from_millis(200);
/// How many addresses that were not probed a round records on an interface.
const MAX_UNSOLICITED: usize = 16;

/// The request for one round.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    pub(crate) probes: ByInterface,
    /// Which of them are VIPs.
    pub(crate) vips: BTreeSet<IpAddr>,
    pub(crate) interfaces: BTreeMap<String, Interface>,
    pub(crate) is_short: bool,
}

impl Request {
    /// The sender of the ARP request for a host. One that boots takes a probe without a sender as a conflict on its
    /// address (RFC 5227, section 2.1.1).
    fn sender(&self, interface: &str, target: IpAddr) -> Option<Ipv4Addr> {
        match self.interfaces.get(interface)?.foreign.iter().find(|own| own.contains(&target))? {
            IpNet::V4(own) if !self.vips.contains(&target) => Some(own.addr()),
            IpNet::V4(_) | IpNet::V6(_) => None,
        }
    }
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
        let round = Round { probed: request.probes, ..heard.unwrap_or_default() };
        if events.send(Event::Round(round)).await.is_err() {
            return;
        }
    }
}

async fn probe(prober: &mut Option<Prober>, request: &Request) -> Result<Round, KernelError> {
    let prober = match prober {
        Some(prober) => prober,
        None => prober.insert(Prober::open(&Netns::current()?)?),
    };
    for (interface, addresses) in &request.probes {
        let mut by_sender: BTreeMap<_, Vec<IpAddr>> = BTreeMap::new();
        for &address in addresses {
            by_sender.entry(request.sender(interface, address)).or_default().push(address);
        }
        for (sender, addresses) in by_sender {
            // An error means that the interface is down or missing, which counts as no answer.
            let _ = prober.ask_from(interface, &addresses, sender).await;
        }
    }
    let duration = if request.is_short { SHORT_ROUND } else { ROUND };
    let (mut round, mut end) = (Round::default(), std::pin::pin!(tokio::time::sleep(duration)));
    loop {
        let (claim, is_reply) = tokio::select! {
            // On a busy machine an answer may be waiting when its round ends.
            biased;
            claim = prober.receive() => claim?,
            () = &mut end => return Ok(round),
        };
        // A second interface on the same segment answers for the node's own addresses.
        if request.interfaces.values().all(|own| own.mac != Some(claim.mac))
            && let Some((interface, _)) =
                request.interfaces.iter().find(|(_, own)| own.index == claim.interface)
            && let Some(probed) = request.probes.get(interface)
        {
            if !probed.contains(&claim.address) {
                let there = round.overheard.entry(interface.clone()).or_default();
                if there.len() < MAX_UNSOLICITED {
                    there.insert(claim.address);
                }
            } else if is_reply {
                round.heard.entry(interface.clone()).or_default().insert(claim.address);
            }
        }
    }
}
