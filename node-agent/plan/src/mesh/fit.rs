//! Finds the largest packet that gets through a path. If full-size probes are lost while smaller ones arrive, a link on
//! the path has a smaller MTU and its ICMP error never came (a black hole, RFC 2923). A search then sends probes of all
//! sizes at once. The largest size that is answered is used until a later search finds a larger one (RFC 8899).

use std::collections::BTreeMap;

use super::LEAST_IPV4_MTU;
use super::pulse::Pulse;

/// The size of a full packet, whatever the device's MTU is.
pub(super) const FULL: u32 = u32::MAX;
/// The sizes to try, in bytes. After the full size come those that leave room for WireGuard's 80 bytes on common links
/// (PPPoE, other tunnels, mobile networks), down to the smallest MTU of IPv6. WireGuard pads packets to a multiple of
/// 16 bytes.
const SIZES: [u32; 6] = [FULL, 1408, 1392, 1360, 1312, 1280];
/// How long a smaller size is used before a larger one is tried, in milliseconds (`PMTU_RAISE_TIMER`, RFC 8899, section
/// 5.1.1).
const RAISE: u64 = 600_000;
/// For how many timeouts after a search further losses start no other: 8 s on a fast path, and longer on a slow one.
const RETRY_TIMEOUTS: u64 = 32;

/// What is known about the packet size of one path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fit {
    /// The largest packet in bytes that gets through.
    pub(super) size: u32,
    /// When to try a larger one.
    raise: u64,
    /// From when losses may start a search.
    retry: u64,
    search: Option<Search>,
    /// A smaller size that a search found. It has to be confirmed by a second search, because any path may lose some
    /// packets.
    doubt: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Search {
    until: u64,
    /// The sizes that were not answered yet, by the sequence numbers of their probes.
    missing: BTreeMap<u64, u32>,
    /// The largest size that was answered.
    found: Option<u32>,
}

impl Default for Fit {
    fn default() -> Self {
        Self { size: FULL, raise: 0, retry: 0, search: None, doubt: None }
    }
}

impl Fit {
    /// Whether a search should start. A path with a reduced size is also searched again from time to time.
    pub(super) fn due(&self, now: u64, pulse: &Pulse) -> bool {
        let lost = pulse.is_black_hole() && now >= self.retry;
        let hope = pulse.losses() == 0 && self.size != FULL && now >= self.raise;
        self.search.is_none() && (self.doubt.is_some() || lost || hope)
    }

    /// Starts a search that ends after `timeout` milliseconds. Returns the sizes to send with the sequence numbers of
    /// their probes, which continue `sequence`. A size that is too small for IPv6 is only tried on a path that is the
    /// `last_resort`, or that uses it already.
    pub(super) fn begin(
        &mut self,
        now: u64,
        timeout: u64,
        last_resort: bool,
        sequence: &mut u64,
    ) -> BTreeMap<u64, u32> {
        let least = (last_resort || self.size == LEAST_IPV4_MTU).then_some(LEAST_IPV4_MTU);
        let mut sent = BTreeMap::new();
        for size in SIZES.into_iter().chain(least) {
            *sequence += 1;
            sent.insert(*sequence, size);
        }
        (self.raise, self.retry) = (now + RAISE, now + RETRY_TIMEOUTS * timeout);
        self.search = Some(Search { until: now + timeout, missing: sent.clone(), found: None });
        sent
    }

    /// Records the answer to a probe. Returns whether the probe was part of the search.
    pub(super) fn answered(&mut self, sequence: u64) -> bool {
        let Some(search) = &mut self.search else { return false };
        let size = search.missing.remove(&sequence);
        search.found = search.found.max(size);
        size.is_some()
    }

    /// Ends a search when its time is over. Returns whether it found another size than the current one.
    ///
    /// The result counts only if every size up to the largest answered one was answered. Otherwise packets were lost by
    /// chance, not because of their size.
    pub(super) fn end(&mut self, now: u64) -> bool {
        let Some(search) = self.search.take_if(|search| now >= search.until) else { return false };
        let before = self.doubt.take();
        let by_size = |found: &u32| search.missing.values().all(|missing| missing > found);
        match search.found.filter(by_size) {
            None => false,
            Some(found) if found == self.size => false,
            Some(found) => {
                if found > self.size || before == Some(found) {
                    (self.size, self.retry) = (found, now);
                } else {
                    self.doubt = Some(found);
                }
                true
            }
        }
    }

    /// When [`end`](Self::end) has to be called.
    pub(super) fn wake(&self) -> Option<u64> {
        self.search.as_ref().map(|search| search.until)
    }
}
