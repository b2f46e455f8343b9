//! Selects the relay of a pair among those that both ends reach: by the costs that the ends report, and among equally good
//! relays by rendezvous hashing (highest random weight).
//!
//! A pair keeps its relay while that works and no other is much better, so a new relay in the same place moves no traffic.
//! The exception is a pair of a relay and an ordinary node: its relay follows from the ordinary node alone. This makes
//! both relays of a two-hop path choose each other, whichever end the path is seen from.

use super::links::Links;

/// The first hop of each end of a pair, as indexes of nodes, in the order of the ends.
pub(super) type Hops = (usize, usize);

/// How much more than the best relay another one may cost: so many milliseconds, plus that part of the best cost.
#[derive(Clone, Copy)]
struct Tolerance {
    milliseconds: u64,
    divisor: u64,
}

/// Within this, relays are equally good.
const EQUAL: Tolerance = Tolerance { milliseconds: 20, divisor: 4 };
/// Within this, a pair keeps its relay. The gap between the two prevents flapping.
const KEPT: Tolerance = Tolerance { milliseconds: 50, divisor: 2 };

/// A relay that both ends reach, and through which their probes arrive.
pub(super) fn one_hop(links: &Links, a: usize, b: usize) -> Option<usize> {
    choose(links, a, b, |relay| !links.fails(a, b, relay) && !links.fails(b, a, relay))
}

/// A relay that both ends reach, even if probes through it were lost: when nothing else is left, it may have recovered.
pub(super) fn last_resort(links: &Links, a: usize, b: usize) -> Option<usize> {
    choose(links, a, b, |_| true)
}

/// The relay that replaces `first` when it fails. The ends know it in advance, and switch to it before the controller
/// decides.
pub(super) fn standby(links: &Links, a: usize, b: usize, first: usize) -> Option<usize> {
    choose(links, a, b, |relay| relay != first && !links.fails(a, b, relay) && !links.fails(b, a, relay))
}

fn choose(links: &Links, a: usize, b: usize, trusted: impl Fn(usize) -> bool) -> Option<usize> {
    let usable = |relay: &usize| {
        ![a, b].contains(relay) && links.direct(a, *relay) && links.direct(*relay, b) && trusted(*relay)
    };
    let leaf = match (links.is_relay(a), links.is_relay(b)) {
        (true, false) => Some(b),
        (false, true) => Some(a),
        _ => None,
    };
    let cost = |relay: usize| match leaf {
        Some(leaf) => links.cost(leaf, relay),
        None => Some(links.cost(a, relay)? + links.cost(b, relay)?),
    };
    let candidates = || links.relays.iter().copied().filter(usable);
    // A node needs some seconds to measure its costs.
    let has_costs = links.has_costs(leaf.unwrap_or(a));
    let lowest = has_costs.then(|| candidates().filter_map(cost).min()).flatten();
    let is_within = |relay: usize, Tolerance { milliseconds, divisor }| {
        lowest.is_none_or(|lowest| {
            cost(relay).is_none_or(|cost| cost <= lowest + milliseconds + lowest / divisor)
        })
    };
    if leaf.is_none()
        && let Some(told) = links.told(a, b).filter(|told| links.told(b, a) == Some(*told))
        && links.is_relay(told)
        && usable(&told)
        && is_within(told, KEPT)
    {
        return Some(told);
    }
    let ends = leaf.map_or_else(|| pair(links, a, b), |leaf| links.hashes[leaf]);
    best(links, ends, candidates().filter(|relay| is_within(*relay, EQUAL)))
}

/// Two relays that forward to each other, each of which is reached by one end.
pub(super) fn two_hops(links: &Links, a: usize, b: usize) -> Option<Hops> {
    choose_two(links, a, b, |(first, second)| !links.fails(a, b, first) && !links.fails(b, a, second))
}

/// As [`last_resort`]. Only a probe that arrives clears a relay's name early, and an unreachable pair sends none.
pub(super) fn last_two_hops(links: &Links, a: usize, b: usize) -> Option<Hops> {
    choose_two(links, a, b, |_| true)
}

fn choose_two(links: &Links, a: usize, b: usize, trusted: impl Fn(Hops) -> bool) -> Option<Hops> {
    let second = |first: usize| {
        let second = one_hop(links, first, b)?;
        let agreed = links.direct(first, second) && one_hop(links, second, a) == Some(first);
        let works = trusted((first, second));
        // A relay that reaches the far end itself would forward there directly, not to the other relay.
        (agreed && works && !links.direct(first, b) && !links.direct(second, a)).then_some(second)
    };
    let firsts =
        links.relays.iter().copied().filter(|relay| ![a, b].contains(relay) && links.direct(a, *relay));
    let ways: Vec<Hops> = firsts.filter_map(|first| Some((first, second(first)?))).collect();
    let told = links.told(a, b).zip(links.told(b, a)).filter(|told| ways.contains(told));
    told.or_else(|| {
        let first = best(links, pair(links, a, b), ways.iter().map(|(first, _)| *first))?;
        ways.iter().find(|way| way.0 == first).copied()
    })
}

fn best(links: &Links, ends: u64, relays: impl Iterator<Item = usize>) -> Option<usize> {
    relays.max_by_key(|relay| (mixed(ends ^ links.hashes[*relay]), *relay))
}

/// A hash of both names that does not depend on their order.
fn pair(links: &Links, a: usize, b: usize) -> u64 {
    let (a, b) = (links.hashes[a], links.hashes[b]);
    mixed(a.min(b)) ^ a.max(b)
}

/// The finalizer of SplitMix64: every bit of the result depends on every bit of the value.
fn mixed(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
