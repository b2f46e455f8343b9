//! Finds out without the API whether the node is connected to the networks of its VIPs: it asks their routers, and the
//! other nodes that have an address there.
//!
//! The owner needs this after a start without an API server, and when neither the API nor the monitored hosts answer.
//! A router that restarts silences both, while the node's clients still reach it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_kernel::{Asker, Netns, Prober};
use litek8s_plan::{Facts, Observed};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use crate::vip::owner::Event;

/// The length of a round of questions.
const ROUND: Duration = Duration::from_millis(500);
/// After how many unanswered rounds the node is isolated: if nobody has answered yet, and otherwise.
const MISSES: (u32, u32) = (3, 10);
/// How many answered rounds precede the return of withdrawn VIPs. A host that has one of them answers meanwhile.
const PROOF: u32 = 4;
/// How many nodes are asked on an interface.
const MOST_NODES: usize = 16;

type ByInterface = BTreeMap<String, BTreeSet<IpAddr>>;

/// The addresses to ask for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Questions {
    /// Routers and other nodes.
    hosts: ByInterface,
    /// VIPs that this node has withdrawn, and takes back unless somebody has them.
    withdrawn: ByInterface,
}

impl Questions {
    /// The questions for the VIPs in `facts`, which may be `withdrawn` from the kernel.
    pub(crate) fn new(facts: &Facts, observed: &Observed, withdrawn: bool) -> Self {
        // Another interface of this node on the same segment would answer for these.
        let own = observed.interfaces.values().flat_map(|interface| &interface.foreign);
        let own: BTreeSet<IpAddr> = own.map(|network| network.addr()).collect();
        let mut questions = Self::default();
        for vip in &facts.vips {
            let nodes = facts.node_addresses.iter().copied();
            let nodes = nodes.filter(|node| vip.virtual_cidr.contains(node) && !own.contains(node));
            let hosts = questions.hosts.entry(vip.interface.clone()).or_default();
            hosts.extend(nodes.take(MOST_NODES).chain(vip.gateway));
            if withdrawn {
                questions.withdrawn.entry(vip.interface.clone()).or_default().insert(vip.address());
            }
        }
        questions
    }
}

/// Asks while there are questions, and tells the owner whenever the verdict changes.
pub(crate) async fn run(mut questions: watch::Receiver<Option<Questions>>, events: mpsc::Sender<Event>) {
    while questions.wait_for(Option::is_some).await.is_ok() {
        // An open socket would collect claims that are outdated when they are read.
        match Netns::current().and_then(|namespace| Prober::open(&namespace)) {
            Ok(prober) => ask(&prober, &questions, &events).await,
            Err(error) => {
                tracing::warn!(%error, "failed to probe routers and nodes; this node counts as isolated");
                let _ = events.send(Event::Company(false)).await;
                tokio::time::sleep(ROUND * MISSES.1).await;
            }
        }
    }
}

/// Returns when there are no questions any more.
async fn ask(prober: &Prober, questions: &watch::Receiver<Option<Questions>>, events: &mpsc::Sender<Event>) {
    let mut timer = tokio::time::interval(ROUND);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut rounds, mut asked) = (Rounds::default(), None::<Questions>);
    let has = |all: &ByInterface, address: IpAddr| all.values().any(|there| there.contains(&address));
    loop {
        let event = tokio::select! {
            // On a busy machine an answer may be waiting when its round ends.
            biased;
            claim = prober.heard() => match (claim, &asked) {
                (Ok(claim), Some(asked)) => {
                    rounds.answered |= has(&asked.hosts, claim.address);
                    has(&asked.withdrawn, claim.address).then_some(Event::Taken(claim.address))
                }
                (Ok(_), None) => None,
                (Err(error), _) => {
                    tracing::warn!(%error, "failed to receive the answers of routers and nodes, retrying");
                    return tokio::time::sleep(ROUND).await;
                }
            },
            _ = timer.tick() => {
                let Some(next) = questions.borrow().clone() else { return };
                let verdict = asked.as_ref().and_then(|asked| rounds.end(!asked.withdrawn.is_empty()));
                for (all, asker) in [(&next.withdrawn, Asker::Nobody), (&next.hosts, Asker::Ourselves)] {
                    for (interface, addresses) in all {
                        let addresses: Vec<IpAddr> = addresses.iter().copied().collect();
                        // An error means that the interface is down or missing, which counts as no answer.
                        let _ = prober.ask(interface, &addresses, asker).await;
                    }
                }
                asked = Some(next);
                verdict.map(Event::Company)
            }
        };
        if let Some(event) = event
            && events.send(event).await.is_err()
        {
            return;
        }
    }
}

/// Judges by rounds and not by time, so that a process that did not run for a while has missed nothing.
#[derive(Debug, Default)]
struct Rounds {
    /// Whether a host has answered in the current round.
    answered: bool,
    /// The consecutive rounds with an answer, and those without one.
    hits: u32,
    misses: u32,
    verdict: Option<bool>,
}

impl Rounds {
    /// Ends a round, and returns whether the node is connected if that is news.
    fn end(&mut self, withdrawn: bool) -> Option<bool> {
        (self.hits, self.misses) = match std::mem::take(&mut self.answered) {
            true => (self.hits.saturating_add(1), 0),
            false => (0, self.misses.saturating_add(1)),
        };
        let proof = if withdrawn { PROOF } else { 1 };
        let patience = if self.verdict.is_some() { MISSES.1 } else { MISSES.0 };
        let verdict = (self.hits >= proof || self.misses >= patience).then_some(self.hits > 0)?;
        (self.verdict.replace(verdict) != Some(verdict)).then_some(verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts after rounds that were answered (`+`) or not, each with the number of its round.
    fn verdicts(answers: &str) -> Vec<(usize, bool)> {
        let mut rounds = Rounds::default();
        let end = |(number, answer): (usize, char)| {
            rounds.answered = answer == '+';
            let withdrawn = rounds.verdict == Some(false);
            Some((number + 1, rounds.end(withdrawn)?))
        };
        answers.chars().enumerate().filter_map(end).collect()
    }

    #[test]
    fn one_answer_keeps_the_vips_for_ten_rounds() {
        assert_eq!(verdicts("--+---------+"), [(3, true)]);
        assert_eq!(verdicts("+----------"), [(1, true), (11, false)]);
    }

    #[test]
    fn withdrawn_vips_return_after_four_answers_in_a_row() {
        assert_eq!(verdicts("---+++-++++"), [(3, false), (11, true)]);
    }
}
