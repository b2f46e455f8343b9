//! Address conflict detection (RFC 5227): which of our addresses other hosts have or claim. Pure: times are arguments.
//!
//! The network is asked before an address is added. The agent waits less than the RFC demands, because on the segments
//! that VIPs are on, a holder answers within milliseconds. An answer that arrives later, within the RFC's time, still
//! counts as a conflict.
//!
//! The node that an address was just taken from is no stranger: it releases the address as soon as it hears of the move.
//! So an address in place is not yielded to it, and one that waits for it is asked for without a backoff. Its answers are
//! ignored only during a move that it confirms: without an agent it releases nothing. If it keeps answering, an address
//! in place is yielded to it after all.

mod unreleased;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_daemon::backoff::Exponential;
use litek8s_plan::{Contest, Mac};
use tokio::time::Instant;

use unreleased::Unreleased;

/// An interface index and an address on that interface.
pub(crate) type Place = (u32, IpAddr);

/// How long to wait for the first answer before an address is used.
const FIRST: Duration = Duration::from_millis(40);
/// After how long a queued question counts as sent, so that one which got lost does not keep its address waiting.
const QUEUED: Duration = Duration::from_millis(500);
/// How long an answer counts as a reply to our question: the time that the RFC takes for its probes (section 2.1.1).
const WHOLE: Duration = Duration::from_secs(2);
/// How long an address counts as free after nobody answered for it.
const FREE: Duration = Duration::from_secs(10);
/// The pause before a host that has the address is asked again. It doubles each time, up to the longest one.
const PAUSE: Exponential = Exponential::new(Duration::from_secs(2), Duration::from_secs(60));
/// The same for the former holder, and how long its answer is awaited: until a question has been repeated twice.
const FORMER_PAUSE: Duration = Duration::from_millis(500);
const FORMER_TIMEOUT: Duration = Duration::from_millis(700);
/// The delay before a claim is answered: the API may be about to report that the address moved.
const HOLD_BACK: Duration = Duration::from_secs(1);
/// The shortest interval between two defences of an address (RFC 5227, section 2.4, `DEFEND_INTERVAL`).
const DEFEND: Duration = Duration::from_secs(10);
/// How long a claim is reported.
const TELL: Duration = Duration::from_secs(60);
/// How long the claims of a node that is giving an address up are not treated as conflicts.
const HAND_OVER: Duration = Duration::from_secs(30);

/// The state of conflict detection for all addresses.
#[derive(Debug, Default)]
pub(crate) struct Contests {
    /// When each address was last asked for.
    asked: BTreeMap<Place, Instant>,
    /// When the questions that addresses wait for left this node; `None` while they are queued.
    sent: BTreeMap<Place, Option<Instant>>,
    held: BTreeMap<Place, Held>,
    claims: BTreeMap<Place, Claim>,
    leaving: BTreeMap<IpAddr, Leaving>,
    former: BTreeMap<IpAddr, Former>,
    unreleased: BTreeMap<Place, (Former, Unreleased)>,
}

/// The VipAddress of another node has ended.
#[derive(Debug, Clone)]
struct Former {
    node: String,
    /// That node's hardware address, which it removes from the status when it releases the address.
    mac: Option<Mac>,
    since: Instant,
    /// Whether the address has been assigned to this node since.
    is_assigned: bool,
    /// Whether an unknown hardware address answered before the release. It may be another interface of that node.
    had_other_answer: bool,
}

/// Another node is giving an address up, or is about to.
#[derive(Debug)]
struct Leaving {
    /// Its hardware address on that network.
    mac: Option<Mac>,
    /// The name of the VipNetwork, if the address moves to this node.
    comes: Option<String>,
    heard: Instant,
}

/// Another host has an address that this node does not have.
#[derive(Debug, Clone, Copy)]
struct Held {
    mac: Mac,
    heard: Instant,
    again: Instant,
    /// How many later probes it has answered.
    answers: u32,
    /// Whether it is a former holder that has had its time to release the address.
    is_overdue: bool,
}

/// Another host claims an address that this node has.
#[derive(Debug, Clone, Copy)]
struct Claim {
    mac: Mac,
    heard: Instant,
    defend: Option<Instant>,
    defended: Option<Instant>,
}

impl Contests {
    /// The conflict on an address, if any, and whether to ask the network for it now. An address that is already in
    /// place is not asked for. If another node was asked to give the address up, it is used while the answer is
    /// pending, as in optimistic duplicate address detection (RFC 4429), so that the VIP is not interrupted.
    pub(crate) fn judge(&mut self, place: Place, in_place: bool, now: Instant) -> (Option<Contest>, bool) {
        let asked = self.asked.get(&place).copied();
        let is_probe_due = self.unreleased.get_mut(&place).is_some_and(|(_, watch)| watch.is_due(now));
        if let Some(held) = self.held.get(&place).copied() {
            let silent = asked
                .filter(|asked| *asked > held.heard)
                .is_some_and(|asked| now >= asked + self.answer_timeout(place, held.mac));
            if in_place && self.is_former(place.1, held.mac) && !held.is_overdue {
                let claim = Claim { mac: held.mac, heard: held.heard, defend: Some(now), defended: None };
                self.claims.insert(place, claim);
            } else if !silent {
                let ask = now >= held.again && asked.is_none_or(|asked| asked < held.again);
                if ask {
                    self.asked.insert(place, now);
                }
                return (Some(Contest::Held(held.mac)), ask);
            }
            self.held.remove(&place);
        }
        if in_place {
            // Answers to these probes are claims, so they take the address from this node only as `claimed` says.
            return (self.claims.get(&place).map(|claim| Contest::Claimed(claim.mac)), is_probe_due);
        }
        let ask = asked.is_none_or(|asked| now >= asked + FREE);
        let asked = if ask { now } else { asked.unwrap_or(now) };
        self.asked.insert(place, asked);
        let is_in_doubt = self.former.get(&place.1).is_some_and(|former| former.had_other_answer);
        let wait = now < self.usable(place, asked) && (is_in_doubt || !self.leaving.contains_key(&place.1));
        (wait.then_some(Contest::Asking), ask)
    }

    /// Records that the question for an address is only queued: the wait for an answer has not begun.
    pub(crate) fn queued(&mut self, place: Place) {
        self.sent.insert(place, None);
    }

    /// Whether the network was asked for any of these addresses.
    pub(crate) fn has_asked(&self, addresses: &BTreeSet<IpAddr>) -> bool {
        self.asked.keys().any(|(_, address)| addresses.contains(address))
    }

    /// Records that queued questions were sent, and returns when the wait for their answers ends.
    pub(crate) fn sent(&mut self, addresses: &BTreeSet<IpAddr>, at: Instant) -> Instant {
        for (place, sent) in &mut self.sent {
            if sent.is_none() && addresses.contains(&place.1) {
                *sent = Some(at);
            }
        }
        at + FIRST
    }

    /// From when an address may be used if nobody answers.
    fn usable(&self, place: Place, asked: Instant) -> Instant {
        self.sent.get(&place).map_or(asked, |sent| sent.unwrap_or(asked + QUEUED).max(asked)) + FIRST
    }

    /// Records that an address in place is asked for again, because its interface may have been plugged into another
    /// network. A host that answers is considered its holder.
    pub(crate) fn ask(&mut self, place: Place, now: Instant) {
        self.asked.insert(place, now);
        // The address may have moved back meanwhile.
        self.former.remove(&place.1);
    }

    /// Records that the VipAddress of another node has ended, whether or not that node knows.
    pub(crate) fn moved_from(&mut self, address: IpAddr, node: &str, mac: Option<Mac>, now: Instant) {
        // The address moves on, and the node before this one never released it. That node's answers count again.
        let earlier = self.former.get(&address).filter(|former| former.node != node);
        if earlier.is_some_and(|former| former.mac.is_some()) && self.leaving.remove(&address).is_some() {
            self.asked.retain(|place, _| place.1 != address);
        }
        self.former.insert(
            address,
            Former { node: node.to_owned(), mac, since: now, is_assigned: false, had_other_answer: false },
        );
    }

    /// Records that an address is assigned to this node. If its former holder has not released it, the answers of that
    /// node count again, and the address is asked for like a new one.
    ///
    /// A node with two interfaces on the link, such as cable and Wi-Fi, answers from both but reports only one. So answers
    /// from before a release prove nothing, and the address is probed again.
    pub(crate) fn assigned(&mut self, place: Place, now: Instant) {
        let Some(former) = self.former.get_mut(&place.1) else { return };
        let is_new = !std::mem::replace(&mut former.is_assigned, true);
        if former.mac.is_none() {
            if is_new && self.held.remove(&place).is_some() {
                former.had_other_answer = true;
                self.asked.remove(&place);
            }
            return;
        }
        if self.leaving.remove(&place.1).is_some() {
            self.asked.remove(&place);
        }
        if is_new {
            self.unreleased.insert(place, (former.clone(), Unreleased::new(now)));
        }
    }

    /// The other node that had the address a moment ago.
    pub(crate) fn former_node(&self, address: IpAddr) -> Option<&str> {
        Some(&self.former.get(&address)?.node)
    }

    /// The hardware address of that node, if it has told it.
    pub(crate) fn former_holder(&self, address: IpAddr) -> Option<Mac> {
        self.former.get(&address)?.mac
    }

    /// When another host last claimed an address that this node has.
    pub(crate) fn last_claim(&self, address: IpAddr) -> Option<Instant> {
        self.claims.iter().filter(|(place, _)| place.1 == address).map(|(_, claim)| claim.heard).max()
    }

    fn is_former(&self, address: IpAddr, mac: Mac) -> bool {
        self.former_holder(address) == Some(mac)
    }

    /// After how long without an answer a host no longer has an address.
    fn answer_timeout(&self, place: Place, mac: Mac) -> Duration {
        if self.is_former(place.1, mac) { FORMER_TIMEOUT } else { WHOLE }
    }

    /// Records a node's own report that it has removed an address, and returns whether that ends a conflict.
    pub(crate) fn released(&mut self, place: Place, mac: Mac) -> bool {
        self.unreleased.retain(|at, (former, _)| (*at, former.mac) != (place, Some(mac)));
        let held = self.held.extract_if(place..=place, |_, held| held.mac == mac).count();
        held + self.claims.extract_if(place..=place, |_, claim| claim.mac == mac).count() > 0
    }

    /// Another node, with hardware address `mac`, is giving an address up. `comes` names the VipNetwork if the address
    /// moves to this node.
    pub(crate) fn leaves(
        &mut self,
        address: IpAddr,
        mac: Option<Mac>,
        comes: Option<String>,
        heard: Instant,
    ) {
        let before = self.leaving.remove(&address);
        let mac = mac.or(before.and_then(|before| before.mac));
        self.leaving.insert(address, Leaving { mac, comes, heard });
    }

    /// The hardware address whose claims to `address` are not a conflict.
    pub(crate) fn leaver(&self, address: IpAddr) -> Option<Mac> {
        self.leaving.get(&address).and_then(|leaving| leaving.mac)
    }

    /// The addresses that are moving to this node, each with its VipNetwork.
    pub(crate) fn coming(&self) -> impl Iterator<Item = (IpAddr, &str)> {
        self.leaving.iter().filter_map(|(address, leaving)| Some((*address, leaving.comes.as_deref()?)))
    }

    /// Records another host's claim to an address.
    pub(crate) fn claimed(&mut self, place: Place, mac: Mac, now: Instant) {
        if let Some((former, watch)) = self.unreleased.get_mut(&place)
            && former.mac == Some(mac)
            && watch.answered(now)
            && !self.held.contains_key(&place)
        {
            self.former.insert(place.1, Former { since: now, ..former.clone() });
            self.claims.remove(&place);
            self.held.insert(
                place,
                Held { mac, heard: now, again: now + FORMER_PAUSE, answers: 0, is_overdue: true },
            );
        }
        let asked = self.asked.get(&place).copied();
        let is_former = self.is_former(place.1, mac);
        let pause = |answers| if is_former { FORMER_PAUSE } else { PAUSE.delay(answers) };
        if let Some(held) = self.held.get_mut(&place) {
            if asked.is_some_and(|asked| asked > held.heard) {
                held.answers = held.answers.saturating_add(1);
                held.again = now + pause(held.answers);
            }
            (held.mac, held.heard) = (mac, now);
        } else if asked.is_some_and(|asked| now < asked + WHOLE) {
            self.claims.remove(&place);
            self.held.insert(
                place,
                Held { mac, heard: now, again: now + pause(0), answers: 0, is_overdue: false },
            );
        } else {
            let claim =
                self.claims.entry(place).or_insert(Claim { mac, heard: now, defend: None, defended: None });
            (claim.mac, claim.heard) = (mac, now);
            if claim.defended.is_none_or(|defended| now >= defended + DEFEND) {
                claim.defend.get_or_insert(now + HOLD_BACK);
            }
        }
    }

    /// The addresses to defend now. Each is returned once.
    pub(crate) fn defences(&mut self, now: Instant) -> BTreeSet<Place> {
        let due = self.claims.iter_mut().filter(|(_, claim)| claim.defend.is_some_and(|at| now >= at));
        due.map(|(place, claim)| {
            (claim.defend, claim.defended) = (None, Some(now));
            *place
        })
        .collect()
    }

    /// Forgets all addresses except `places`, and entries that have expired.
    pub(crate) fn keep(&mut self, places: &BTreeSet<Place>, now: Instant) {
        self.asked.retain(|place, _| places.contains(place));
        self.sent.retain(|place, _| places.contains(place));
        self.held.retain(|place, _| places.contains(place));
        self.claims.retain(|place, claim| places.contains(place) && now < claim.heard + TELL);
        self.unreleased.retain(|place, (_, watch)| places.contains(place) && now < watch.expires);
        self.leaving.retain(|_, leaving| now < leaving.heard + HAND_OVER);
        for (place, held) in &self.held {
            if let Some(former) = self.former.get_mut(&place.1).filter(|former| former.mac == Some(held.mac))
            {
                former.since = now;
            }
        }
        self.former.retain(|_, former| now < former.since + HAND_OVER);
    }

    /// When the state changes next without an event.
    pub(crate) fn next(&self, now: Instant) -> Option<Instant> {
        let asked = self.asked.iter().flat_map(|(place, asked)| {
            let whole = self.held.get(place).map(|held| *asked + self.answer_timeout(*place, held.mac));
            [Some(self.usable(*place, *asked)), whole].into_iter().flatten()
        });
        let held = self.held.values().map(|held| held.again);
        let claims = self
            .claims
            .values()
            .flat_map(|claim| [claim.defend, Some(claim.heard + TELL)].into_iter().flatten());
        let probes = self.unreleased.values().map(|(_, watch)| watch.next_probe);
        asked.chain(held).chain(claims).chain(probes).filter(|at| *at > now).min()
    }
}

#[cfg(test)]
mod tests;
