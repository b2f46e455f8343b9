//! A router with Linux' connection tracking and MASQUERADE for UDP, as measured on Linux 6.18. The newest mapping of a
//! source is reused. Without one, the source port is kept if it is free, and otherwise replaced by a random one. An
//! unanswered packet from outside that the router accepts occupies its conntrack tuple.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use crate::random::Random;

/// `nf_conntrack_udp_timeout` and `nf_conntrack_udp_timeout_stream`, in milliseconds.
const UNREPLIED: u64 = 30_000;
const STREAM: u64 = 120_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rules {
    /// `MASQUERADE --random`: each destination gets a mapping of its own.
    pub(crate) hard: bool,
    /// Whether unsolicited packets from outside reach the router's own sockets, instead of being dropped.
    pub(crate) accepts: bool,
    /// No NAT, but a stateful firewall in front of public addresses.
    pub(crate) firewall: bool,
}

pub(crate) struct Router {
    pub(crate) public: Ipv4Addr,
    pub(crate) rules: Rules,
    /// Whether packets from inside to a mapped port of the public address are looped back.
    pub(crate) hairpins: bool,
    entries: BTreeMap<u64, Entry>,
    /// The conntrack entry for the addresses of a packet, in either direction.
    by_ends: BTreeMap<Ends, u64>,
    /// The newest conntrack entry of each source.
    newest: BTreeMap<SocketAddrV4, u64>,
    count: u64,
    swept: u64,
}

/// The source and the destination of a packet.
type Ends = (SocketAddrV4, SocketAddrV4);

/// A tracked connection: the addresses of its first packet, and those of a reply.
#[derive(Debug, Clone, Copy)]
struct Entry {
    origin: Ends,
    reply: Ends,
    replied: bool,
    last: u64,
}

impl Router {
    pub(crate) fn new(public: Ipv4Addr, rules: Rules) -> Self {
        let (entries, by_ends, newest) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { public, rules, hairpins: false, entries, by_ends, newest, count: 0, swept: 0 }
    }

    fn expire(&mut self, now: u64) {
        if now < self.swept + 500 {
            return;
        }
        self.swept = now;
        self.entries.retain(|_, entry| now < entry.last + if entry.replied { STREAM } else { UNREPLIED });
        let entries = &self.entries;
        self.by_ends.retain(|_, id| entries.contains_key(id));
        self.newest.retain(|_, id| entries.contains_key(id));
    }

    fn insert(&mut self, entry: Entry) {
        self.count += 1;
        self.entries.insert(self.count, entry);
        self.by_ends.extend([(entry.origin, self.count), (entry.reply, self.count)]);
        self.newest.insert(entry.origin.0, self.count);
    }

    /// Forwards a packet from inside, and returns the source address that it leaves with.
    pub(crate) fn out(
        &mut self,
        now: u64,
        random: &mut Random,
        source: SocketAddrV4,
        to: SocketAddrV4,
    ) -> SocketAddrV4 {
        self.expire(now);
        if let Some(entry) = self.by_ends.get(&(source, to)).and_then(|id| self.entries.get_mut(id)) {
            entry.last = now;
            return entry.reply.1;
        }
        let seen = if self.rules.firewall { source } else { self.masquerade(random, source, to) };
        self.insert(Entry { origin: (source, to), reply: (to, seen), replied: false, last: now });
        seen
    }

    fn masquerade(&self, random: &mut Random, source: SocketAddrV4, to: SocketAddrV4) -> SocketAddrV4 {
        let at = |port| SocketAddrV4::new(self.public, port);
        let free = |seen: &SocketAddrV4| !self.by_ends.contains_key(&(to, *seen));
        if !self.rules.hard {
            let newest = self.newest.get(&source).map(|id| self.entries[id].reply.1);
            if let Some(kept) = newest.into_iter().chain([at(source.port())]).find(free) {
                return kept;
            }
        }
        loop {
            let seen = at(1024 + u16::try_from(random.below(64_512)).unwrap());
            if free(&seen) {
                return seen;
            }
        }
    }

    /// The destination of a packet from inside to the router's public address.
    pub(crate) fn loop_back(&self, to: SocketAddrV4) -> Option<SocketAddrV4> {
        self.entries.values().find(|entry| self.hairpins && entry.reply.1 == to).map(|entry| entry.origin.0)
    }

    /// Forwards a packet from outside, and returns its new destination.
    pub(crate) fn inward(&mut self, now: u64, from: SocketAddrV4, to: SocketAddrV4) -> Option<SocketAddrV4> {
        self.expire(now);
        match self.by_ends.get(&(from, to)).and_then(|id| self.entries.get_mut(id)) {
            Some(entry) if entry.reply == (from, to) => {
                (entry.replied, entry.last) = (true, now);
                Some(entry.origin.0)
            }
            Some(entry) => {
                entry.last = now;
                None
            }
            None => {
                if self.rules.accepts {
                    self.insert(Entry { origin: (from, to), reply: (to, from), replied: false, last: now });
                }
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn router(hard: bool, accepts: bool) -> Router {
        Router::new(Ipv4Addr::new(198, 51, 100, 1), Rules { hard, accepts, firewall: false })
    }

    fn at(text: &str) -> SocketAddrV4 {
        text.parse().unwrap()
    }

    #[test]
    fn mappings_are_those_of_linux() {
        let (home, peer, other) = (at("192.168.1.2:51820"), at("203.0.113.1:51820"), at("203.0.113.2:3478"));
        let mut random = Random(1);
        let mut easy = router(false, false);
        let first = easy.out(0, &mut random, home, peer);
        assert_eq!((first.port(), easy.out(0, &mut random, home, other)), (51820, first));
        let second = easy.out(0, &mut random, at("192.168.1.3:51820"), peer);
        assert_ne!(second, first, "the second of a LAN gets another port");
        assert_eq!(easy.out(0, &mut random, at("192.168.1.3:51820"), other), second, "and keeps it");
        let mut hard = router(true, false);
        assert_ne!(hard.out(0, &mut random, home, peer), hard.out(0, &mut random, home, other));
        for (accepts, kept) in [(true, false), (false, true)] {
            let mut clash = router(false, accepts);
            assert_eq!(clash.inward(0, peer, at("198.51.100.1:51820")), None);
            assert_eq!(clash.out(10, &mut random, home, peer).port() == 51820, kept);
            let mut later = router(false, accepts);
            later.inward(0, peer, at("198.51.100.1:51820"));
            assert_eq!(later.out(UNREPLIED + 1, &mut random, home, peer).port(), 51820);
        }
    }
}
