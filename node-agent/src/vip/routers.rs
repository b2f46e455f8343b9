//! Probes the router of each VipNetwork of this node by ARP or neighbour solicitation, and reports those that do not
//! answer. That shows a wrong `gatewayIP` or `interface` before any VIP is placed. It never moves a VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_kernel::{Asker, Prober};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use crate::vip::owner::Event;

/// The interval of probes to a router that has not answered the last one.
const INTERVAL: Duration = Duration::from_secs(1);
/// A router that answers is probed once in this many intervals.
const IDLE_INTERVALS: u32 = 10;
/// A router counts as silent after this many unanswered probes. Probes are counted, not seconds, so a process that
/// did not run for a while draws no conclusion from that.
const MAX_UNANSWERED: u32 = 4;

/// A router as seen from one interface.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Router {
    pub(crate) interface: String,
    /// The interface's index.
    pub(crate) index: u32,
    pub(crate) address: IpAddr,
}

/// A set of routers.
pub(crate) type Routers = BTreeSet<Router>;

/// For each router, the intervals since its last answer. A new one is probed at once.
#[derive(Debug, Default)]
struct Ages(BTreeMap<Router, u32>);

impl Ages {
    /// Starts the next interval, and returns the routers to probe in it.
    fn tick(&mut self, wanted: &Routers) -> Vec<Router> {
        let age = |router: &Router| self.0.get(router).map_or(IDLE_INTERVALS, |age| age.saturating_add(1));
        self.0 = wanted.iter().map(|router| (router.clone(), age(router))).collect();
        self.at_least(IDLE_INTERVALS)
    }

    fn answered(&mut self, index: u32, address: IpAddr) {
        for (router, age) in &mut self.0 {
            if (router.index, router.address) == (index, address) {
                *age = 0;
            }
        }
    }

    fn silent(&self) -> Routers {
        self.at_least(IDLE_INTERVALS + MAX_UNANSWERED)
    }

    fn at_least<C: FromIterator<Router>>(&self, least: u32) -> C {
        self.0.iter().filter(|(_, age)| **age >= least).map(|(router, _)| router.clone()).collect()
    }
}

/// Probes the `wanted` routers until the owner task ends.
pub(crate) async fn run(prober: Prober, wanted: watch::Receiver<Routers>, events: mpsc::Sender<Event>) {
    let (mut ages, mut reported) = (Ages::default(), Routers::new());
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            claim = prober.heard() => match claim {
                Ok(claim) => ages.answered(claim.interface, claim.address),
                Err(error) => {
                    tracing::warn!(%error, "failed to receive the routers' answers, retrying");
                    tokio::time::sleep(INTERVAL).await;
                }
            },
            _ = ticks.tick() => {
                let due = ages.tick(&wanted.borrow());
                for Router { interface, address, .. } in due {
                    // The link has just gone down, which the owner reports.
                    let _ = prober.ask(&interface, &[address], Asker::Ourselves).await;
                }
                let silent = ages.silent();
                if silent != reported {
                    reported.clone_from(&silent);
                    if events.send(Event::SilentRouters(silent)).await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_is_silent_after_four_unanswered_probes_until_it_answers_on_that_interface() {
        let router = Router { interface: "eth1".into(), index: 3, address: [203, 0, 113, 254].into() };
        let (wanted, mut ages) = (Routers::from([router.clone()]), Ages::default());
        for _ in 0..4 {
            assert_eq!(ages.tick(&wanted).len(), 1);
            assert!(ages.silent().is_empty());
        }
        ages.answered(2, router.address);
        ages.tick(&wanted);
        assert_eq!(ages.silent(), wanted);
        ages.answered(3, router.address);
        assert!(ages.silent().is_empty());
        let probes: Vec<usize> = (0..10).map(|_| ages.tick(&wanted).len()).collect();
        assert_eq!(probes, [0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert!(ages.tick(&Routers::new()).is_empty() && ages.0.is_empty());
    }
}
