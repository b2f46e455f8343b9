//! Sends the questions of address conflict detection, and listens for other hosts that claim our addresses.
//!
//! Questions have an unspecified sender address (RFC 5227, section 2.1.1; RFC 4862, section 5.4.2). The questions of
//! others are ignored: nodes that monitor their neighbours ask in the same way, without intending to use the address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_kernel::{Asker, Prober};
use litek8s_plan::Mac;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::vip::contest::Place;
use crate::vip::owner::Event;

/// When an address is asked for, counted from the first question: twice before it is used, and twice when it may be in
/// use already.
const QUESTIONS: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(15), Duration::from_millis(500), Duration::from_millis(1500)];
/// The shortest interval between two reports about the same address, since a holder keeps repeating its claim.
const TELL: Duration = Duration::from_millis(200);
/// The pause after the socket failed.
const RETRY: Duration = Duration::from_secs(1);

/// The addresses to ask for, by interface.
pub(crate) type Questions = BTreeMap<String, Vec<IpAddr>>;
/// The addresses that this node has or is going to have, each with the hardware addresses whose claims to it are not a
/// conflict.
pub(crate) type Ours = BTreeMap<Place, BTreeSet<Mac>>;

/// Asks and listens until the owner task ends. `watched` has the VIPs, and then the addresses of pools that are probed.
pub(crate) async fn run(
    prober: Prober,
    mut asked: mpsc::Receiver<Questions>,
    watched: [watch::Receiver<Ours>; 2],
    events: mpsc::Sender<Event>,
) {
    let prober = Arc::new(prober);
    let mut asking = JoinSet::new();
    let mut told: BTreeMap<Place, Instant> = BTreeMap::new();
    loop {
        tokio::select! {
            questions = asked.recv() => match questions {
                Some(questions) => {
                    // The answer to a new probe is needed at once, however recently the address was claimed.
                    told.retain(|(_, address), _| !questions.values().any(|probed| probed.contains(address)));
                    asking.spawn(ask(prober.clone(), questions, events.clone()));
                }
                None => return,
            },
            Some(_) = asking.join_next(), if !asking.is_empty() => {}
            claim = prober.heard() => match claim {
                Ok(claim) => {
                    let place = (claim.interface, claim.address);
                    let is_harmless = |ours: &watch::Receiver<Ours>| Some(ours.borrow().get(&place)?.contains(&claim.mac));
                    let counts = watched.iter().find_map(is_harmless) == Some(false);
                    let now = Instant::now();
                    told.retain(|_, at| now < *at + TELL);
                    if counts && !told.contains_key(&place) {
                        told.insert(place, now);
                        if events.send(Event::Claimed(place, claim.mac)).await.is_err() {
                            return;
                        }
                    }
                }
                Err(error) => {
                    tracing::warn!(
                        %error,
                        retry = true,
                        "failed to receive replies to address conflict probes, retrying"
                    );
                    tokio::time::sleep(RETRY).await;
                }
            },
        }
    }
}

async fn ask(prober: Arc<Prober>, questions: Questions, events: mpsc::Sender<Event>) {
    let start = Instant::now();
    for at in QUESTIONS {
        tokio::time::sleep_until(start + at).await;
        for (interface, addresses) in &questions {
            if let Err(error) = prober.ask(interface, addresses, Asker::Nobody).await {
                tracing::debug!(interface, %error, "cannot ask for addresses");
            }
        }
        if at.is_zero() {
            let addresses: BTreeSet<IpAddr> = questions.values().flatten().copied().collect();
            if events.send(Event::Asked(addresses, Instant::now())).await.is_err() {
                return;
            }
        }
    }
}
