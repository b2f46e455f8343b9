//! Probes for, announces, answers for and defends the names of one link (RFC 6762). Pure: times are arguments.
//!
//! ```text
//! new ─► probing ─► announcing ─► established
//!         ▲   │          │             │
//!         └───┴──────────┴─────────────┘   another host answers for the name
//! ```
//!
//! Each name goes its own way, so a conflict interrupts no other name. A name that is refused twice in a row gives way to
//! `name-2`, then to `name-3`. One refusal is not enough: after a Service has changed its address, the previous holder
//! may answer for a moment longer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use tokio::time::Instant;

use super::wire::{ANY, Data, Message, Question, Record};

pub(super) const PORT: u16 = 5353;
/// Section 8.1. The first probe waits for a random part of the interval.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const PROBES: u8 = 3;
/// Section 8.3.
const ANNOUNCEMENTS: u8 = 2;
/// The shortest time between two multicasts of a record, unless it answers a probe (section 6).
const MULTICAST_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a name is probed again after a conflict, and the same after many conflicts (section 8.1).
const CONFLICT_PAUSE: Duration = Duration::from_secs(1);
const LONG_CONFLICT_PAUSE: Duration = Duration::from_secs(5);
/// The suffix from which the longer pause applies, and the last suffix that fits into a label.
const MANY_CONFLICTS: u8 = 8;
const MAX_SUFFIX: u8 = 99;
/// In seconds: the lifetime of a record (section 10), and the same for a plain DNS resolver (section 6.7).
const TTL: u32 = 120;
const UNICAST_TTL: u32 = 10;

/// What to send and to report.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Output {
    pub(super) multicast: Vec<Message>,
    /// The response for the sender of the message that was received.
    pub(super) unicast: Option<Message>,
    /// The names whose probes have succeeded, each with the host that it answers to.
    pub(super) established: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Probing { sent: u8, due: Instant },
    Announcing { sent: u8, due: Instant },
    Established,
}

#[derive(Debug)]
struct Entry {
    /// The name that is wanted, and the number after it in the host; 1 stands for none.
    name: String,
    suffix: u8,
    /// All addresses of the name, and those in the link's networks. Only the latter are published.
    addresses: BTreeSet<IpAddr>,
    on_link: BTreeSet<IpAddr>,
    phase: Phase,
    /// Whether the last probes for this host met another host's answer.
    was_refused: bool,
    /// When the records of each type were last multicast.
    multicast: BTreeMap<u16, Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Responder {
    networks: BTreeSet<IpNet>,
    /// By the host that each answers to.
    entries: BTreeMap<String, Entry>,
    /// No entry is due before this.
    deadline: Option<Instant>,
}

impl Responder {
    /// Withdraws the names that are no longer wanted with the same addresses. The new ones are probed from `start` on.
    pub(super) fn update(
        &mut self,
        networks: &BTreeSet<IpNet>,
        mut wanted: BTreeMap<&str, &BTreeSet<IpAddr>>,
        start: Instant,
    ) -> Output {
        self.networks.clone_from(networks);
        let on_link = |all: &BTreeSet<IpAddr>| -> BTreeSet<IpAddr> {
            all.iter().copied().filter(|address| is_in(networks, *address)).collect()
        };
        let ended = self.entries.extract_if(.., |host, entry| {
            let is_same = wanted.get(entry.name.as_str()).is_some_and(|all| **all == entry.addresses);
            let is_displaced = *host != entry.name && wanted.contains_key(host.as_str());
            !is_same || is_displaced || on_link(&entry.addresses) != entry.on_link
        });
        let published = ended.filter(|(_, entry)| !entry.is_probing());
        let goodbyes = published.map(|(host, entry)| response(records(&host, entry.data(ANY), 0))).collect();
        for entry in self.entries.values() {
            wanted.remove(entry.name.as_str());
        }
        for (name, addresses) in wanted {
            let entry = Entry {
                name: name.to_owned(),
                suffix: 1,
                addresses: addresses.clone(),
                on_link: on_link(addresses),
                phase: Phase::Established,
                was_refused: false,
                multicast: BTreeMap::new(),
            };
            self.probe(name.to_owned(), entry, start);
        }
        Output { multicast: goodbyes, ..Output::default() }
    }

    /// When [`Self::tick`] may have something to send.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Sends the probes and announcements that are due.
    pub(super) fn tick(&mut self, now: Instant) -> Output {
        let mut output = Output::default();
        for (host, entry) in
            self.entries.iter_mut().filter(|(_, entry)| entry.due().is_some_and(|due| due <= now))
        {
            let announced = match entry.phase {
                Phase::Probing { sent, .. } if sent < PROBES => {
                    entry.phase = Phase::Probing { sent: sent + 1, due: now + PROBE_INTERVAL };
                    output.multicast.push(Message {
                        questions: vec![Question { host: host.clone(), kind: ANY }],
                        authorities: records(host, entry.data(ANY), TTL),
                        ..Message::default()
                    });
                    continue;
                }
                Phase::Probing { .. } => {
                    entry.was_refused = false;
                    output.established.push((entry.name.clone(), host.clone()));
                    1
                }
                Phase::Announcing { sent, .. } => sent + 1,
                Phase::Established => continue,
            };
            entry.phase = match announced < ANNOUNCEMENTS {
                true => Phase::Announcing { sent: announced, due: now + MULTICAST_INTERVAL },
                false => Phase::Established,
            };
            output.multicast.extend(entry.answer(host, entry.data(ANY), Duration::ZERO, now));
        }
        self.deadline = self.entries.values().filter_map(Entry::due).min();
        output
    }

    /// Handles a message that `sender` has sent to the multicast group.
    pub(super) fn receive(&mut self, message: &Message, sender: SocketAddr, now: Instant) -> Output {
        match (message.is_response, sender.port() == PORT) {
            (true, true) => Output { multicast: self.hear(message, now), ..Output::default() },
            (false, true) => Output { multicast: self.answer(message, now), ..Output::default() },
            (false, false) if is_in(&self.networks, sender.ip()) => {
                Output { unicast: self.answer_resolver(message), ..Output::default() }
            }
            // Sections 6 and 11.
            (_, false) => Output::default(),
        }
    }

    fn answer(&mut self, query: &Message, now: Instant) -> Vec<Message> {
        let mut responses = Vec::new();
        for Question { host, kind } in &query.questions {
            let Some(entry) = self.entries.get_mut(host) else { continue };
            let proposed = addresses_of(&query.authorities, host, 0);
            if entry.is_probing() {
                // Of two hosts that probe at once, the one with the lower records waits (section 8.2).
                if !proposed.is_subset(&entry.addresses) && entry.on_link < proposed {
                    entry.phase = Phase::Probing { sent: 0, due: now + CONFLICT_PAUSE };
                }
                continue;
            }
            // Section 7.1. A response replaces all addresses of a type in caches, so it has all of them or none.
            let (data, known) = (entry.data(*kind), addresses_of(&query.answers, host, TTL / 2));
            if !data.iter().all(|data| matches!(data, Data::Address(address) if known.contains(address))) {
                let interval = if proposed.is_empty() { MULTICAST_INTERVAL } else { PROBE_INTERVAL };
                responses.extend(entry.answer(host, data, interval, now));
            }
        }
        responses
    }

    /// Answers a plain DNS resolver, which asks one question (section 6.7).
    fn answer_resolver(&self, query: &Message) -> Option<Message> {
        let question = query.questions.first()?;
        let entry = self.entries.get(&question.host).filter(|entry| !entry.is_probing())?;
        let answers = records(&question.host, entry.data(question.kind), UNICAST_TTL);
        Some(Message { id: query.id, questions: vec![question.clone()], ..response(answers) })
    }

    /// Looks for conflicts in another host's response, and repeats the records that it withdraws although this node has them.
    fn hear(&mut self, message: &Message, now: Instant) -> Vec<Message> {
        let (mut responses, mut contested) = (Vec::new(), BTreeSet::new());
        for Record { host, ttl, data } in &message.answers {
            let (Some(entry), Data::Address(address)) = (self.entries.get_mut(host), *data) else { continue };
            if *ttl == 0 && entry.on_link.contains(&address) && !entry.is_probing() {
                responses.extend(entry.answer(host, entry.data(data.kind()), PROBE_INTERVAL, now));
            } else if *ttl > 0 && !entry.addresses.contains(&address) && is_in(&self.networks, address) {
                // An address of another link, which a reflector has repeated, is no conflict.
                contested.insert(host);
            }
        }
        for host in contested {
            self.contest(host.clone(), now);
        }
        responses
    }

    /// Another host answers for one of ours (section 9).
    fn contest(&mut self, mut host: String, now: Instant) {
        let Some(mut entry) = self.entries.remove(&host) else { return };
        let pause = if entry.suffix < MANY_CONFLICTS { CONFLICT_PAUSE } else { LONG_CONFLICT_PAUSE };
        let start = match entry.phase {
            // An answer before the first probe may be outdated (section 8.1).
            Phase::Probing { sent: 0, due } => due,
            Phase::Probing { .. } if entry.was_refused => {
                let mut suffixes =
                    (entry.suffix + 1..=MAX_SUFFIX).map(|n| (n, format!("{}-{n}", entry.name)));
                let free = suffixes.find(|(_, host)| !self.entries.contains_key(host));
                (entry.suffix, host) = free.unwrap_or((entry.suffix, host));
                entry.was_refused = false;
                now + pause
            }
            Phase::Probing { .. } => {
                entry.was_refused = true;
                now + pause
            }
            Phase::Announcing { .. } | Phase::Established => now,
        };
        self.probe(host, entry, start);
    }

    fn probe(&mut self, host: String, entry: Entry, due: Instant) {
        self.entries.insert(host, Entry { phase: Phase::Probing { sent: 0, due }, ..entry });
        self.deadline = Some(self.deadline.map_or(due, |deadline| deadline.min(due)));
    }
}

impl Entry {
    fn is_probing(&self) -> bool {
        matches!(self.phase, Phase::Probing { .. })
    }

    fn due(&self) -> Option<Instant> {
        match self.phase {
            Phase::Probing { due, .. } | Phase::Announcing { due, .. } => Some(due),
            Phase::Established => None,
        }
    }

    /// The answer to a question of this type: the addresses, or else the record that denies them.
    fn data(&self, kind: u16) -> Vec<Data> {
        let all = self.on_link.iter().copied().map(Data::Address);
        let found: Vec<Data> = all.filter(|data| kind == ANY || data.kind() == kind).collect();
        if !found.is_empty() {
            return found;
        }
        let [has_ipv4, has_ipv6] = [IpAddr::is_ipv4, IpAddr::is_ipv6].map(|is| self.on_link.iter().any(is));
        vec![Data::Only { has_ipv4, has_ipv6 }]
    }

    /// The response with those types of `data` that were not multicast within `interval`.
    fn answer(
        &mut self,
        host: &str,
        mut data: Vec<Data>,
        interval: Duration,
        now: Instant,
    ) -> Option<Message> {
        data.retain(|data| self.multicast.get(&data.kind()).is_none_or(|last| now >= *last + interval));
        self.multicast.extend(data.iter().map(|data| (data.kind(), now)));
        (!data.is_empty()).then(|| response(records(host, data, TTL)))
    }
}

fn is_in(networks: &BTreeSet<IpNet>, address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&address))
}

fn addresses_of(records: &[Record], host: &str, min_ttl: u32) -> BTreeSet<IpAddr> {
    let own = records.iter().filter(|record| record.host == host && record.ttl >= min_ttl);
    own.filter_map(|record| if let Data::Address(address) = record.data { Some(address) } else { None })
        .collect()
}

fn records(host: &str, data: Vec<Data>, ttl: u32) -> Vec<Record> {
    data.into_iter().map(|data| Record { host: host.to_owned(), ttl, data }).collect()
}

fn response(answers: Vec<Record>) -> Message {
    Message { is_response: true, answers, ..Message::default() }
}

#[cfg(test)]
mod tests;
