//! Determines how NATs and firewalls treat this node's packets, sends the packets that open them, and answers the same
//! questions of other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use litek8s_crds::NatClass;
use litek8s_daemon::backoff::Exponential;
use litek8s_kernel::{Datagram, Datagrams, KernelError, Netns};
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::Member;
use litek8s_tunnel::KeyPair;
use tokio::time::Instant;

use super::sight::{MARK, Message, Seal, Sender, claimed_sender, sender};

/// How long a round waits for answers on a fast line. Later ones correct its result.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a late answer waits for the others of its round. Alone it may show another kind of NAT.
const LATE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an answer counts.
const LATEST: Duration = Duration::from_secs(10);
/// The interval at which the node asks how others see it. The questions also keep the NAT mapping of WireGuard's port
/// alive.
const ROUND: Duration = Duration::from_secs(25);
/// The pauses between rounds. They are short after the result has changed, because a single round may have lost packets.
const PAUSES: Exponential = Exponential::new(PATIENCE, ROUND);
/// How many other nodes are asked in a round.
const ASKED: usize = 2;
/// The lowest TTL of an opener: it passes the node's own router and expires at the next one.
const LEAST_HOPS: u8 = 2;
/// These are XORed with a port. `OTHER` gives a second port to ask, because some NATs use another mapping for each
/// destination port. `ELSEWHERE` gives a port that is never asked: an answer from there arrives only if no NAT or
/// firewall filters it.
const OTHER: u16 = 1;
const ELSEWHERE: u16 = 2;
/// The first and the number of the local ports from which a node repeats a round's questions. They are below those of
/// hole punching. The node's key selects one, so that nodes behind one NAT use different ones.
const SECOND_PORTS: (u16, u16) = (19_000, 1000);
/// The first port and the number of ports that random packets are sent to, and a step that visits each of these ports
/// once.
const PORTS: (u16, u32) = (1024, 64_512);
const STEP: u32 = 40_507;

/// What a message of another node has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found {
    /// Others see packets to this peer, from this local port, at this address and port.
    Mapped(String, u16, SocketAddr),
    /// A packet of this peer's hole punching has arrived at this local port.
    Hit(String, u16),
    /// This peer has answered at this endpoint.
    Answered(String, SocketAddr),
}

pub(super) struct Scout {
    datagrams: Datagrams,
    /// WireGuard's port.
    port: u16,
    own: Sender,
    members: BTreeMap<Sender, (String, PeerKey, Seal)>,
    questions: BTreeMap<u64, Question>,
    number: u64,
    /// The largest number of routers between this node and one that answered.
    hops: u8,
    /// The index of the first node to ask in a round. It advances if there was no answer, because an agent may be down.
    first: usize,
    round: Round,
    /// The number of rounds since the result changed.
    steady: u32,
}

struct Question {
    asked: SocketAddr,
    until: Instant,
    purpose: Purpose,
}

enum Purpose {
    /// How the NAT maps WireGuard's port.
    Mapping,
    /// How it maps the node's second port.
    SecondMapping,
    /// Whether an answer arrives from a port that was not asked.
    Filtering,
    /// An attempt at hole punching with this peer, from this local port.
    Attempt(String, u16),
    /// Whether this peer can be reached at the endpoint that is asked.
    Path(String),
}

impl Question {
    fn outlasts_round(&self) -> bool {
        matches!(self.purpose, Purpose::Attempt(..) | Purpose::Path(_))
    }
}

/// What other nodes report about packets from WireGuard's port.
#[derive(Default)]
struct Round {
    /// When this round ends, and when the next one begins.
    ends: Option<Instant>,
    next: Option<Instant>,
    /// How this node is seen, by the address that was asked.
    seen: BTreeMap<SocketAddr, SocketAddr>,
    /// The same for the second port, which asks only once those answers differ.
    second_seen: BTreeMap<SocketAddr, SocketAddr>,
    /// The nodes and addresses of this round that the second port has not asked.
    second_pending: Vec<(PeerKey, SocketAddr)>,
    /// Whether an answer arrived from a port that was not asked, which means that nothing filters incoming packets.
    open: bool,
    /// Whether the questions were sent by IPv6.
    ipv6: bool,
}

impl Round {
    /// The kind of NAT by the answers so far; `last` is the previous result.
    fn class(&self, own: &BTreeSet<IpAddr>, port: u16, last: NatClass) -> NatClass {
        match (class(&self.seen.values().copied().collect(), own, port, self.open), last) {
            (NatClass::Unknown, last) => last,
            // IPv6 shows nothing of the NAT that IPv4 has shown.
            (_, NatClass::Easy | NatClass::Hard) if self.ipv6 => last,
            // With a single answer a hard NAT cannot be told from an easy one.
            (NatClass::Easy, NatClass::Hard) if self.seen.len() == 1 => NatClass::Hard,
            (NatClass::Hard, last) => self.class_by_second_port(last),
            (found, _) => found,
        }
    }

    /// The kind of NAT if WireGuard's port has several mappings. An easy NAT also has several when another node behind
    /// it has taken that port for some destinations. Hole punching uses other ports, so the second port decides.
    fn class_by_second_port(&self, last: NatClass) -> NatClass {
        if differ(self.second_seen.values()) {
            return NatClass::Hard;
        }
        // Only destinations that tell the mappings of WireGuard's port apart show that the second port has just one.
        let is_shown = differ(self.second_seen.keys().filter_map(|asked| self.seen.get(asked)));
        if is_shown || last == NatClass::Easy { NatClass::Easy } else { NatClass::Hard }
    }
}

fn differ<'a>(mut seen: impl Iterator<Item = &'a SocketAddr>) -> bool {
    seen.next().is_some_and(|first| seen.any(|other| other != first))
}

impl Scout {
    pub(super) fn open(key: &KeyPair, port: u16) -> Result<Self, KernelError> {
        let datagrams = Datagrams::open(&Netns::current()?, MARK)?;
        Ok(Self {
            datagrams,
            port,
            own: sender(key.public()),
            members: BTreeMap::new(),
            questions: BTreeMap::new(),
            number: 0,
            hops: 0,
            first: 0,
            round: Round::default(),
            steady: 0,
        })
    }

    /// Updates the other nodes.
    pub(super) fn know(&mut self, key: &KeyPair, members: &BTreeMap<String, Member>) {
        let mut before = std::mem::take(&mut self.members);
        for (name, member) in members {
            let of = sender(member.node.key);
            let known = before.remove(&of).filter(|(_, key, _)| *key == member.node.key);
            let seal = known.map_or_else(|| Seal::new(&key.agree(member.node.key)), |(.., seal)| seal);
            self.members.insert(of, (name.clone(), member.node.key, seal));
        }
    }

    /// Waits for the next message to this node, and returns it with the IPv4 address that it was sent to.
    pub(super) async fn receive(&self) -> (Datagram, Option<Ipv4Addr>) {
        loop {
            match self.datagrams.receive_with_destination().await {
                Ok(datagram) => return datagram,
                Err(error) => {
                    tracing::debug!(%error, "failed to receive NAT discovery replies");
                    tokio::time::sleep(PATIENCE).await;
                }
            }
        }
    }

    /// Processes a message: answers a question, or returns what an answer has shown.
    pub(super) fn hear(&mut self, (datagram, own): &(Datagram, Option<Ipv4Addr>)) -> Option<Found> {
        let of = claimed_sender(&datagram.payload)?;
        let (name, _, seal) = self.members.get(&of)?;
        match seal.read(&datagram.payload)? {
            Message::Ask(number) => {
                let answer = seal.write(self.own, Message::Seen(number, datagram.from));
                self.answer(*own, datagram.port, datagram.from, &answer);
                None
            }
            Message::AskFromElsewhere(number) => {
                let answer = seal.write(self.own, Message::Seen(number, datagram.from));
                self.answer(*own, datagram.port ^ ELSEWHERE, datagram.from, &answer);
                None
            }
            Message::Call => Some(Found::Hit(name.clone(), datagram.port)),
            Message::Seen(number, at) => {
                let question = self.questions.remove(&number)?;
                self.hops = self.hops.max(datagram.hops.unwrap_or_default());
                match question.purpose {
                    Purpose::Attempt(peer, port) => return Some(Found::Mapped(peer, port, at)),
                    Purpose::Path(peer) => {
                        let is_from_there = *name == peer && datagram.from == question.asked;
                        return is_from_there.then_some(Found::Answered(peer, question.asked));
                    }
                    Purpose::Filtering => self.round.open = true,
                    Purpose::Mapping => {
                        self.round.seen.insert(question.asked, at);
                        if differ(self.round.seen.values()) {
                            self.ask_from_second_port();
                        }
                    }
                    Purpose::SecondMapping => {
                        self.round.second_seen.insert(question.asked, at);
                    }
                }
                self.round.ends.get_or_insert(Instant::now() + LATE_TIMEOUT);
                None
            }
        }
    }

    fn ask_from_second_port(&mut self) {
        let port = SECOND_PORTS.0 + u16::from_be_bytes([self.own[0], self.own[1]]) % SECOND_PORTS.1;
        for (key, at) in std::mem::take(&mut self.round.second_pending) {
            self.ask(key, port, at, Purpose::SecondMapping);
        }
    }

    /// Sends a datagram. One that cannot be sent counts as lost.
    fn send(&self, port: u16, to: SocketAddr, hops: Option<u8>, bytes: &[u8]) {
        if let Err(error) = self.datagrams.send(port, to, hops, bytes) {
            tracing::debug!(%error, %to, "a datagram was not sent");
        }
    }

    /// Answers from the address that was asked, because the other end's NAT would drop an answer from any other.
    fn answer(&self, own: Option<Ipv4Addr>, port: u16, to: SocketAddr, bytes: &[u8]) {
        if let Err(error) = self.datagrams.send_from(own, port, to, None, bytes) {
            tracing::debug!(%error, %to, "an answer was not sent");
        }
    }

    /// Asks whether a peer can be reached at an endpoint, without touching its WireGuard session.
    pub(super) fn ask_at(&mut self, key: PeerKey, at: SocketAddr) {
        if let Some((name, ..)) = self.members.get(&sender(key)) {
            self.ask(key, self.port, at, Purpose::Path(name.clone()));
        }
    }

    fn ask(&mut self, key: PeerKey, port: u16, to: SocketAddr, purpose: Purpose) {
        let Some((.., seal)) = self.members.get(&sender(key)) else { return };
        self.number += 1;
        let question =
            if matches!(purpose, Purpose::Filtering) { Message::AskFromElsewhere } else { Message::Ask };
        let bytes = seal.write(self.own, question(self.number));
        self.send(port, to, None, &bytes);
        let until = Instant::now() + LATEST;
        self.questions.insert(self.number, Question { asked: to, until, purpose });
    }

    /// Asks other nodes how they see packets from `port`, for an attempt at hole punching with a peer.
    pub(super) fn discover(&mut self, peer: &str, port: u16, others: &[(PeerKey, SocketAddr)]) {
        for (key, at) in asked(others, self.first) {
            self.ask(*key, port, *at, Purpose::Attempt(peer.to_owned(), port));
        }
    }

    /// Sends openers from each port: packets whose TTL expires before they reach the peer's router.
    pub(super) fn call_shortly(&self, peer: PeerKey, (first, count): (u16, u16), to: SocketAddr) {
        let Some((.., seal)) = self.members.get(&sender(peer)) else { return };
        let bytes = seal.write(self.own, Message::Call);
        // There may be several NATs in a row, so all values are used up to half the distance to the farthest known
        // node, which is still short of the other end's NAT.
        for hops in LEAST_HOPS..=(self.hops / 2).max(LEAST_HOPS) {
            (first..first.saturating_add(count)).for_each(|port| self.send(port, to, Some(hops), &bytes));
        }
    }

    /// Sends packets to `count` different ports of an address.
    pub(super) fn call_many(&self, peer: PeerKey, from: u16, to: IpAddr, count: u16) {
        let Some((.., seal)) = self.members.get(&sender(peer)) else { return };
        let bytes = seal.write(self.own, Message::Call);
        // The first port differs for each call.
        let begin = u32::from(bytes[bytes.len() - 1]) * 256 + u32::from(from);
        for step in 0..u32::from(count) {
            let offset = begin.wrapping_add(step.wrapping_mul(STEP)) % PORTS.1;
            let port = PORTS.0.saturating_add(u16::try_from(offset).unwrap_or_default());
            self.send(from, SocketAddr::new(to, port), None, &bytes);
        }
    }

    /// Discards the current round and begins another one, because this node's address or its router's has changed.
    pub(super) fn restart(&mut self) {
        (self.round, self.steady) = (Round { next: Some(Instant::now()), ..Round::default() }, 0);
        self.questions.retain(|_, question| question.outlasts_round());
    }

    /// When to call [`look`](Self::look) next.
    pub(super) fn wake(&self) -> Option<Instant> {
        self.round.ends.or(self.round.next)
    }

    /// Begins or ends a round of questions. At the end of a round and after late answers, returns the kind of NAT
    /// that this node is behind, and the endpoints at which others see it.
    ///
    /// `others` are reachable nodes outside this node's own networks, `own` the addresses of this node, `last` the
    /// previous result, and `rtt` the longest round trip to a peer.
    pub(super) fn look(
        &mut self,
        others: &[(PeerKey, SocketAddr)],
        own: &BTreeSet<IpAddr>,
        last: NatClass,
        rtt: Duration,
    ) -> Option<(NatClass, BTreeSet<SocketAddr>)> {
        let now = Instant::now();
        self.questions.retain(|_, question| question.until > now);
        if self.round.ends.take_if(|ends| *ends <= now).is_some() {
            if self.round.seen.is_empty() {
                self.first = self.first.wrapping_add(ASKED);
            }
            let nat = self.round.class(own, self.port, last);
            self.steady = if nat == last { self.steady.saturating_add(1) } else { 0 };
            self.round.next = Some(now + PAUSES.delay(self.steady));
            return Some((nat, self.round.seen.values().copied().collect()));
        }
        let ipv6 = others.first().is_some_and(|(_, at)| at.is_ipv6());
        // NATs translate IPv4, so the first chance to ask by it is taken.
        let better = self.round.ipv6 && !ipv6 && !others.is_empty();
        let due = self.round.ends.is_none() && (better || self.round.next.is_none_or(|next| next <= now));
        if due && others.is_empty() {
            // No node can be asked yet. Try again soon.
            self.round.next = self.round.next.map(|_| now + PATIENCE);
        } else if due {
            self.round =
                Round { ends: Some(now + (2 * rtt).clamp(PATIENCE, LATEST)), ipv6, ..Round::default() };
            self.questions.retain(|_, question| question.outlasts_round());
            for (key, at) in asked(others, self.first) {
                for to in [*at, SocketAddr::new(at.ip(), at.port() ^ OTHER)] {
                    self.ask(*key, self.port, to, Purpose::Mapping);
                    self.round.second_pending.push((*key, to));
                }
                self.ask(*key, self.port, *at, Purpose::Filtering);
            }
        }
        None
    }
}

/// The nodes to ask: [`ASKED`] of the others, starting with the one at index `first`.
fn asked<T>(others: &[T], first: usize) -> impl Iterator<Item = &T> {
    others.iter().cycle().skip(first % others.len().max(1)).take(ASKED.min(others.len()))
}

/// Derives the kind of NAT from the endpoints at which others see this node.
fn class(seen: &BTreeSet<SocketAddr>, own: &BTreeSet<IpAddr>, port: u16, open: bool) -> NatClass {
    let itself = |at: &SocketAddr| own.contains(&at.ip()) && at.port() == port;
    match seen.len() {
        0 => NatClass::Unknown,
        _ if open => NatClass::Open,
        _ if seen.iter().all(itself) => NatClass::Firewalled,
        1 => NatClass::Easy,
        _ => NatClass::Hard,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_see_says_what_is_between() {
        let own = ["10.0.0.2".parse().unwrap(), "203.0.113.9".parse().unwrap()].into();
        let found = |seen: &[&str], open| {
            class(&seen.iter().map(|at| at.parse().unwrap()).collect(), &own, 51820, open)
        };
        assert_eq!(found(&[], false), NatClass::Unknown);
        assert_eq!(found(&["203.0.113.9:51820"], true), NatClass::Open);
        assert_eq!(found(&["203.0.113.9:51820"], false), NatClass::Firewalled);
        assert_eq!(found(&["198.51.100.1:51820"], false), NatClass::Easy);
        assert_eq!(found(&["198.51.100.1:51820"], true), NatClass::Open, "a port forward");
        assert_eq!(found(&["198.51.100.1:4000", "198.51.100.1:4001"], false), NatClass::Hard);
    }

    #[test]
    fn a_round_by_ipv6_does_not_hide_a_nat() {
        let own = ["2001:db8::2".parse().unwrap()].into();
        let seen = [("[2001:db8::9]:51820".parse().unwrap(), "[2001:db8::2]:51820".parse().unwrap())].into();
        let round = Round { seen, ipv6: true, ..Round::default() };
        assert_eq!(round.class(&own, 51820, NatClass::Unknown), NatClass::Firewalled);
        assert_eq!(round.class(&own, 51820, NatClass::Hard), NatClass::Hard);
    }

    #[test]
    fn a_port_that_a_neighbour_has_taken_makes_no_nat_hard() {
        use NatClass::{Easy, Hard, Unknown};
        // The mapped port for each of three destinations; 0 is a lost answer.
        let answers = |ports: [u16; 3]| {
            let answer = |(asked, port)| (([192, 0, 2, 9], asked).into(), ([198, 51, 100, 1], port).into());
            (1..).zip(ports).filter(|(_, port)| *port != 0).map(answer).collect()
        };
        for (second, last, expected) in [
            ([19_001, 19_001, 19_001], Hard, Easy),
            ([19_001, 0, 19_001], Unknown, Easy),
            // A hard NAT may keep the port for its first destination.
            ([19_001, 19_001, 5000], Easy, Hard),
            ([19_001, 19_001, 0], Hard, Hard),
            ([0, 0, 0], Unknown, Hard),
            ([0, 0, 0], Easy, Easy),
        ] {
            let seen = answers([51820, 51820, 4000]);
            let round = Round { seen, second_seen: answers(second), ..Round::default() };
            assert_eq!(round.class(&BTreeSet::new(), 51820, last), expected, "{second:?} after {last:?}");
        }
    }

    #[test]
    fn when_nobody_answers_others_are_asked() {
        let from = |others: &[u8], first| asked(others, first).copied().collect::<Vec<u8>>();
        assert_eq!([0, 2, 4].map(|first| from(&[1, 2, 3], first)), [[1, 2], [3, 1], [2, 3]]);
        assert_eq!((from(&[1], 2), from(&[], 2)), (vec![1], vec![]));
    }

    #[test]
    fn a_call_to_many_ports_goes_to_each_once() {
        let all: BTreeSet<u32> = (0..PORTS.1).map(|step| step.wrapping_mul(STEP) % PORTS.1).collect();
        assert_eq!(all.len(), 64_512);
    }
}
