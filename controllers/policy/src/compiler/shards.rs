//! Divides the pods or the policies of a node among objects, so that a change of one rewrites only a few others.
//!
//! This is extendible hashing by a key: a pod's UID, or a policy's namespace and name. A shard is named by the low bits
//! that its keys' hashes share. A full one is split by the next bit, and the half in which that bit is 0 keeps the name.

use std::collections::BTreeSet;

/// A shard with more keys is split. With fewer, most of an object would be its metadata.
const MAX_KEYS: usize = 16;
/// The most bits in a shard's name. It ends the splitting of keys whose hashes are equal.
const MAX_BITS: u32 = 10;

/// The name of a shard. A node with few keys has only the shard 0.
pub(super) type Shard = u32;

/// The shards of one node, including empty ones.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Shards(BTreeSet<Shard>);

impl Shards {
    pub(super) fn new<'a>(keys: impl Iterator<Item = &'a str>) -> Self {
        let mut shards = BTreeSet::new();
        let mut pending: Vec<(Shard, u32, Vec<u32>)> = vec![(0, 0, keys.map(hash).collect())];
        while let Some((shard, bits, hashes)) = pending.pop() {
            shards.insert(shard);
            if hashes.len() > MAX_KEYS && bits < MAX_BITS {
                let (low, high) = hashes.into_iter().partition(|hash| hash & (1 << bits) == 0);
                pending.extend([(shard, bits + 1, low), (shard | (1 << bits), bits + 1, high)]);
            }
        }
        Self(shards)
    }

    /// The shard of a key.
    pub(super) fn find(&self, key: &str) -> Shard {
        let hash = hash(key);
        let mut longest_first = (1..=MAX_BITS).rev().map(|bits| hash & ((1 << bits) - 1));
        longest_first.find(|shard| self.0.contains(shard)).unwrap_or(0)
    }
}

/// It is the same in every release, so a new leader rewrites nothing. Names that were chosen to collide only share
/// a shard.
fn hash(key: &str) -> u32 {
    crc32c::crc32c(key.as_bytes())
}
