//! What the targets of a store share: the keys of their series, the descriptions of metrics, and the limit of both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::chunk::Chunk;
use super::share;
use crate::exposition;
use crate::labels::is_metric_name;

/// The longest name and labels of a series, and the longest description of a metric, in bytes.
const MAX_TEXT: usize = 1024;
/// The most metrics that have a description.
const MAX_METADATA: usize = 1000;
/// A series in its target's B-tree, whose nodes are half full at worst.
const SERIES_BYTES: usize = 2 * size_of::<(Arc<str>, Chunk)>();

/// What a target says about a metric.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// `counter`, `gauge`, `histogram` and so on; empty if it is unknown.
    pub kind: String,
    /// The description.
    pub help: String,
}

#[derive(Debug)]
pub(super) struct Index {
    /// Servers have the same series as each other, and so have agents; each key is stored once.
    keys: BTreeSet<Arc<str>>,
    pub(super) metadata: BTreeMap<String, Metadata>,
    /// The memory of keys, descriptions and series without their values.
    bytes: usize,
    limit: usize,
    /// The memory of descriptions. They are never dropped.
    described: usize,
    /// The most memory for one target in this round.
    pub(super) share: usize,
    /// The share while there is room for all.
    max_share: usize,
}

impl Index {
    pub(super) fn new(limit: usize, max_share: usize) -> Self {
        let (keys, metadata) = (BTreeSet::new(), BTreeMap::new());
        Self { keys, metadata, bytes: 0, limit, described: 0, share: max_share, max_share }
    }

    /// Sets the share from what the targets have `used` together, and what each wants. `used` exceeds the memory of the
    /// index by the keys that targets have in common.
    pub(super) fn divide(&mut self, used: usize, demands: impl Iterator<Item = usize>) {
        // A part stays free, so that a small target gets a new series at once.
        let capacity = (used + self.limit - self.limit / 16).saturating_sub(self.bytes);
        let demands = demands.map(|demand| demand.min(self.max_share)).collect();
        self.share = share::fair(demands, capacity).unwrap_or(self.max_share);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there is room for a new series, and its key is valid.
    pub(super) fn admits(&self, key: &str) -> bool {
        self.bytes < self.limit
            && key.len() <= MAX_TEXT
            && (self.keys.contains(key) || exposition::labels(key).is_some())
    }

    /// Counts a new series, and returns the shared copy of its key.
    pub(super) fn add(&mut self, key: &str) -> Arc<str> {
        self.bytes += SERIES_BYTES;
        if let Some(known) = self.keys.get(key) {
            return known.clone();
        }
        self.bytes += key_bytes(key);
        let key = Arc::<str>::from(key);
        self.keys.insert(key.clone());
        key
    }

    /// Accounts for `series` that were dropped, and forgets the keys that no series has any more.
    pub(super) fn remove(&mut self, series: usize) {
        self.bytes -= series * SERIES_BYTES;
        self.keys.retain(|key| {
            let used = Arc::strong_count(key) > 1;
            self.bytes -= if used { 0 } else { key_bytes(key) };
            used
        });
    }

    /// Sets a field of a metric's metadata, unless an earlier scrape has.
    pub(super) fn describe(&mut self, metric: &str, field: fn(&mut Metadata) -> &mut String, text: &str) {
        let is_full = self.bytes >= self.limit || self.described >= self.limit / 8;
        if is_full || metric.len().max(text.len()) > MAX_TEXT {
            return;
        }
        let before = self.bytes;
        if !self.metadata.contains_key(metric) && self.metadata.len() < MAX_METADATA && is_metric_name(metric)
        {
            self.bytes += 2 * size_of::<(String, Metadata)>() + metric.len();
            self.metadata.insert(metric.to_owned(), Metadata::default());
        }
        if let Some(field) = self.metadata.get_mut(metric).map(field).filter(|field| field.is_empty()) {
            self.bytes += text.len();
            text.clone_into(field);
        }
        self.described += self.bytes - before;
    }
}

/// What a series takes of its target's share. Its key counts although other targets may have it too.
pub(super) fn series_bytes(key: &str) -> usize {
    SERIES_BYTES + key_bytes(key)
}

/// The text with its reference counts, and its place in a B-tree.
fn key_bytes(key: &str) -> usize {
    (key.len() + 16).next_multiple_of(16) + 2 * size_of::<Arc<str>>()
}
