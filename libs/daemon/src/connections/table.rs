//! The open connections of a listener, and the decision which of them gives way to a new one. Time is an argument.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use tokio::time::Instant;

use super::Limits;

/// How long a connection is safe from newer ones of its own source, if that source has authenticated before. Otherwise
/// a burst of honest clients behind one load balancer would evict one another during their handshakes.
const GRACE: Duration = Duration::from_secs(1);

/// Identifies a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Id {
    source: IpAddr,
    /// Grows with each connection.
    number: u64,
}

/// Whether a new connection can be inserted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Room<T> {
    /// Yes; the connection that was evicted for it, if any, has to be closed.
    Free(Option<T>),
    /// Not before this time, unless the table changes.
    Later(Instant),
    /// No: all connections are authenticated.
    Full,
}

#[derive(Debug)]
struct Source<T> {
    /// By number, so the oldest is first.
    unauthenticated: BTreeMap<u64, (Instant, T)>,
    /// The client of each connection, by number.
    authenticated: HashMap<u64, Option<String>>,
}

/// `T` is what closes a connection.
#[derive(Debug)]
pub(super) struct Table<T> {
    limits: Limits,
    sources: HashMap<IpAddr, Source<T>>,
    clients: HashMap<String, usize>,
    authenticated: usize,
    unauthenticated: usize,
    next: u64,
}

impl<T> Table<T> {
    pub(super) fn new(limits: Limits) -> Self {
        let (sources, clients) = (HashMap::new(), HashMap::new());
        Self { limits, sources, clients, authenticated: 0, unauthenticated: 0, next: 0 }
    }

    pub(super) fn authenticated(&self) -> usize {
        self.authenticated
    }

    pub(super) fn unauthenticated(&self) -> usize {
        self.unauthenticated
    }

    /// Evicts a connection if one more from this address would exceed a limit.
    pub(super) fn make_room(&mut self, from: IpAddr, now: Instant) -> Room<T> {
        let (own, limits) = (source_of(from), self.limits);
        let is_full = self.unauthenticated >= limits.unauthenticated
            || self.unauthenticated + self.authenticated >= limits.total;
        let victim = match self.sources.get_key_value(&own) {
            Some(found) if found.1.unauthenticated.len() >= limits.per_source => Some(found),
            _ if is_full => self.sources.iter().max_by_key(|(_, source)| {
                (source.unauthenticated.len(), Reverse(source.unauthenticated.keys().next().copied()))
            }),
            _ => return Room::Free(None),
        };
        let Some((&source, connections)) = victim else { return Room::Full };
        let Some((&number, &(since, _))) = connections.unauthenticated.first_key_value() else {
            return Room::Full;
        };
        if source == own && !connections.authenticated.is_empty() && now < since + GRACE {
            return Room::Later(since + GRACE);
        }
        Room::Free(self.remove(Id { source, number }))
    }

    /// Adds an unauthenticated connection.
    pub(super) fn insert(&mut self, from: IpAddr, now: Instant, closer: T) -> Id {
        let id = Id { source: source_of(from), number: self.next };
        let empty = || Source { unauthenticated: BTreeMap::new(), authenticated: HashMap::new() };
        self.sources.entry(id.source).or_insert_with(empty).unauthenticated.insert(id.number, (now, closer));
        self.next += 1;
        self.unauthenticated += 1;
        id
    }

    /// Returns whether the connection is authenticated afterwards.
    pub(super) fn authenticate(&mut self, id: Id, client: Option<&str>) -> bool {
        let Some(source) = self.sources.get_mut(&id.source) else { return false };
        let held = client.and_then(|client| self.clients.get(client));
        if held.is_some_and(|held| *held >= self.limits.per_client)
            || source.unauthenticated.remove(&id.number).is_none()
        {
            return source.authenticated.contains_key(&id.number);
        }
        source.authenticated.insert(id.number, client.map(str::to_owned));
        if let Some(client) = client {
            *self.clients.entry(client.to_owned()).or_default() += 1;
        }
        self.unauthenticated -= 1;
        self.authenticated += 1;
        true
    }

    /// Forgets a connection, if it is still there. Returns the closer of an unauthenticated one.
    pub(super) fn remove(&mut self, id: Id) -> Option<T> {
        let source = self.sources.get_mut(&id.source)?;
        let closer = source.unauthenticated.remove(&id.number).map(|(_, closer)| closer);
        let client = source.authenticated.remove(&id.number);
        self.unauthenticated -= usize::from(closer.is_some());
        self.authenticated -= usize::from(client.is_some());
        if source.unauthenticated.is_empty() && source.authenticated.is_empty() {
            self.sources.remove(&id.source);
        }
        if let Some(Entry::Occupied(mut held)) = client.flatten().map(|client| self.clients.entry(client)) {
            *held.get_mut() -= 1;
            if *held.get() == 0 {
                held.remove();
            }
        }
        closer
    }
}

/// An IPv4 address, or the /64 of an IPv6 address: one machine can use all addresses of its network.
pub fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { total: 6, unauthenticated: 4, per_source: 3, per_client: 2 };

    /// Admits a connection called `name`, and returns the name of the evicted one.
    fn admit(table: &mut Table<u32>, from: &str, name: u32) -> (Id, Option<u32>) {
        let (from, now) = (from.parse().unwrap(), Instant::now());
        let Room::Free(evicted) = table.make_room(from, now) else { panic!("no room for {name}") };
        (table.insert(from, now, name), evicted)
    }

    #[test]
    fn a_flood_evicts_only_its_own_connections() {
        let mut table = Table::new(LIMITS);
        let (honest, _) = admit(&mut table, "192.0.2.1", 0);
        for number in 1..100 {
            let (_, evicted) = admit(&mut table, &format!("2001:db8::{number}"), number);
            assert_eq!(evicted, number.checked_sub(3).filter(|evicted| *evicted > 0));
        }
        assert_eq!(admit(&mut table, "192.0.2.2", 100).1, Some(97));
        assert!(table.authenticate(honest, Some("jane")));
    }

    #[test]
    fn of_equal_sources_the_oldest_connection_goes() {
        let mut table = Table::new(LIMITS);
        for number in 0..20 {
            let (_, evicted) = admit(&mut table, &format!("::ffff:192.0.2.{number}"), number);
            assert_eq!(evicted, number.checked_sub(4));
        }
    }

    #[test]
    fn authenticated_connections_stay_and_a_client_gets_only_its_share() {
        let (mut table, mut ids) = (Table::new(LIMITS), Vec::new());
        for number in 0..6 {
            let (id, evicted) = admit(&mut table, "192.0.2.1", number);
            assert_eq!((evicted, table.authenticate(id, Some("jane"))), (None, number < 2));
            assert!(table.authenticate(id, None));
            ids.push(id);
        }
        assert_eq!(table.make_room("192.0.2.2".parse().unwrap(), Instant::now()), Room::Full);
        for id in ids {
            table.remove(id);
        }
        assert_eq!((table.authenticated, table.unauthenticated), (0, 0));
        assert!(table.sources.is_empty() && table.clients.is_empty());
    }
}
