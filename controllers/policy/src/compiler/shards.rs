//! Divides the pods of a node among objects, so that one pod's change rewrites only a few other pods.
//!
//! This is extendible hashing by UID. A shard is named by the low bits that its pods' hashes share. A full one is split by
//! the next bit, and the half in which that bit is 0 keeps the name.

use std::collections::BTreeSet;

/// A shard with more pods is split. With fewer, most of an object would be its metadata.
const MAX_PODS: usize = 16;
/// The most bits in a shard's name. It ends the splitting of pods whose hashes are equal.
const MAX_BITS: u32 = 10;

/// The name of a shard. A node with few pods has only the shard 0.
pub(super) type Shard = u32;

/// The shards of one node, including empty ones.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Shards(BTreeSet<Shard>);

impl Shards {
    pub(super) fn new<'a>(uids: impl Iterator<Item = &'a str>) -> Self {
        let mut shards = BTreeSet::new();
        let mut pending: Vec<(Shard, u32, Vec<u32>)> = vec![(0, 0, uids.map(hash).collect())];
        while let Some((shard, bits, hashes)) = pending.pop() {
            shards.insert(shard);
            if hashes.len() > MAX_PODS && bits < MAX_BITS {
                let (low, high) = hashes.into_iter().partition(|hash| hash & (1 << bits) == 0);
                pending.extend([(shard, bits + 1, low), (shard | (1 << bits), bits + 1, high)]);
            }
        }
        Self(shards)
    }

    /// The shard of the pod with this UID.
    pub(super) fn find(&self, uid: &str) -> Shard {
        let hash = hash(uid);
        let mut longest_first = (1..=MAX_BITS).rev().map(|bits| hash & ((1 << bits) - 1));
        longest_first.find(|shard| self.0.contains(shard)).unwrap_or(0)
    }
}

/// It is the same in every release, so a new leader rewrites nothing. Only a server chooses UIDs.
fn hash(uid: &str) -> u32 {
    crc32c::crc32c(uid.as_bytes())
}
