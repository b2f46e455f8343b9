//! The book as it is saved for the next agent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Book, Entries, PERIOD, Snapshot};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedBook {
    /// By the pod's UID.
    pods: BTreeMap<String, Vec<SavedEntry>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct SavedEntry {
    name: String,
    address: IpAddr,
    expires: u64,
}

impl SavedBook {
    pub(crate) fn of(snapshot: &Snapshot) -> Self {
        let saved = |entries: &Entries| {
            let all = entries.expiries();
            all.map(|((address, name), expires)| SavedEntry {
                name: name.to_string(),
                address: *address,
                expires,
            })
            .collect()
        };
        Self { pods: snapshot.0.iter().map(|(pod, entries)| (pod.to_string(), saved(entries))).collect() }
    }

    /// The file may lack the renewals of the last period, so each entry lasts one period longer.
    pub(crate) fn restore(self, now: u64) -> Book {
        let mut book = Book::default();
        for (pod, mut saved) in self.pods {
            saved.sort_by_key(|entry| entry.expires);
            let mut entries = Entries::default();
            for SavedEntry { name, address, expires } in saved {
                entries.add((address, name.into()), expires.saturating_add(PERIOD), 0);
            }
            entries.expire(&entries.due(now));
            book.pods.0.insert(pod.into(), Arc::new(entries));
        }
        book
    }
}
