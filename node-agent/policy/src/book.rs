//! The names and addresses that each pod has looked up. Pure; times are in seconds since 1970.
//!
//! An expired entry admits no new connection. It is kept all the same, because it is the reason for which the connections
//! that are still open are allowed.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Entries expire this long after their TTL or later, at a multiple of it. Some runtimes cache answers for 30 s whatever
/// their TTL is, and a pod that repeats a lookup then changes the book at most that often.
pub(crate) const PERIOD: u64 = 30;
/// The longest TTL that is honoured.
const MAX_TTL: u32 = 86_400;
/// The most pairs of a name and an address of one pod. The one that expires first makes room.
const MAX_ENTRIES: usize = 1024;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Book {
    /// By the pod's UID.
    pods: BTreeMap<String, Vec<Entry>>,
    /// Counts the changes that the kernel has to learn.
    #[serde(skip)]
    pub(crate) generation: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    pub(crate) expires: u64,
    /// The generation since which it has been in force.
    #[serde(skip)]
    since: u64,
}

impl Book {
    /// A saved book, which may lack the lookups of the last period.
    pub(crate) fn restored(mut self) -> Self {
        self.pods
            .values_mut()
            .flatten()
            .for_each(|entry| entry.expires = entry.expires.saturating_add(PERIOD));
        self
    }

    /// Adds or renews an entry, and returns the generation that has it.
    pub(crate) fn insert(&mut self, pod: &str, name: &str, address: IpAddr, now: u64, ttl: u32) -> u64 {
        let expires = (now + u64::from(ttl.min(MAX_TTL)) + PERIOD).next_multiple_of(PERIOD);
        let entries = self.pods.entry(pod.to_owned()).or_default();
        let known = entries.iter().position(|entry| entry.address == address && entry.name == name);
        let (since, expires) =
            match known.map(|index| entries.remove(index)).filter(|known| known.expires > now) {
                Some(known) => (known.since, known.expires.max(expires)),
                None => {
                    self.generation += 1;
                    (self.generation, expires)
                }
            };
        if entries.len() >= MAX_ENTRIES
            && let Some(first) = (0..entries.len()).min_by_key(|index| entries[*index].expires)
        {
            entries.remove(first);
        }
        entries.push(Entry { name: name.to_owned(), address, expires, since });
        since
    }

    pub(crate) fn of(&self, pod: &str) -> &[Entry] {
        self.pods.get(pod).map_or(&[], Vec::as_slice)
    }

    /// Whether any entry is still in force at this time.
    pub(crate) fn is_in_force(&self, now: u64) -> bool {
        self.pods.values().flatten().any(|entry| entry.expires > now)
    }

    /// Forgets the pods that are not chosen.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.pods.retain(|pod, _| is_kept(pod));
    }

    /// Whether both have the same entries, in whichever order they were looked up.
    pub(crate) fn has_entries_of(&self, other: &Self) -> bool {
        self.sorted() == other.sorted()
    }

    fn sorted(&self) -> Vec<(&str, &str, IpAddr, u64)> {
        let all = self.pods.iter().flat_map(|(pod, entries)| {
            entries.iter().map(move |entry| (pod.as_str(), entry.name.as_str(), entry.address, entry.expires))
        });
        let mut all: Vec<_> = all.collect();
        all.sort_unstable();
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

    #[test]
    fn only_a_new_or_expired_entry_has_to_reach_the_kernel() {
        let mut book = Book::default();
        assert_eq!(book.insert("pod", "example.org", ADDRESS, 1000, 5), 1);
        assert!(book.is_in_force(1035) && !book.is_in_force(1050));
        assert_eq!(book.insert("pod", "example.org", ADDRESS, 1040, 5), 1);
        assert!(book.is_in_force(1075));
        assert_eq!(book.insert("pod", "example.org", ADDRESS, 2000, 5), 2);
        assert_eq!(book.insert("other", "example.org", ADDRESS, 2000, 5), 3);
    }

    #[test]
    fn a_flood_of_names_displaces_only_the_entries_of_its_own_pod() {
        let mut book = Book::default();
        book.insert("quiet", "example.org", ADDRESS, 0, 5);
        for number in 0..3 * MAX_ENTRIES {
            book.insert("noisy", &format!("{number}.example.org"), ADDRESS, 0, 5);
        }
        assert_eq!((book.of("quiet").len(), book.of("noisy").len()), (1, MAX_ENTRIES));
        assert_eq!(book.of("noisy").last().unwrap().name, format!("{}.example.org", 3 * MAX_ENTRIES - 1));
    }

    #[test]
    fn the_file_of_the_first_release_that_has_it_is_read() {
        let saved: Book =
            serde_json::from_str(include_str!("../../../compat/releases/domain-addresses.json")).unwrap();
        let mut expected = Book::default();
        expected.insert("pod-2", "example.org", ADDRESS, 1_800_000_000, 60);
        assert!(saved.has_entries_of(&expected));
    }
}
