//! Chooses the user and group IDs of the host that a pod's user namespace maps to. Pure.
//!
//! No volume or image ever holds these IDs: their mounts are idmapped. So a range need only last as long as its sandbox.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::layout::stable_hash;

/// What neither useradd, LXD nor systemd hands out by default. Some system calls take IDs from 2^31 on for negative.
const DEFAULT_POOL: Range<u64> = 0x7000_0000..0x7ffe_0000;
/// The user whose subordinate IDs replace that pool, as for upstream's kubelet.
const POOL_OWNER: &str = "kubelet";

/// [`IdRange::LENGTH`] IDs, the same for users and groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdRange {
    /// The host's ID of the pod's root.
    pub(crate) first: u32,
}

impl IdRange {
    pub(crate) const LENGTH: u32 = 1 << 16;

    /// A range that overlaps neither one that is `taken` nor another user's in `subordinate`, the lines of subuid(5) and
    /// subgid(5). The search starts at a hash of the pod's UID, so that a pod finds its range again after a boot.
    pub(crate) fn choose(uid: &str, taken: &[Self], subordinate: &str) -> Option<Self> {
        let length = u64::from(Self::LENGTH);
        let (own, others): (Vec<_>, Vec<_>) =
            subordinate.lines().filter_map(parse).partition(|(user, _)| *user == POOL_OWNER);
        let pool = own.into_iter().next().map_or(DEFAULT_POOL, |(_, ids)| ids);
        // The lowest IDs are those of the host's own users.
        let used: Vec<_> = (taken.iter().chain(&[Self { first: 0 }]).map(|range| range.ids()))
            .chain(others.into_iter().map(|(_, ids)| ids))
            .collect();
        let count = (pool.end.min(u32::MAX.into()) - pool.start) / length;
        let start = stable_hash(uid.as_bytes()).checked_rem(count)?;
        (start..count)
            .chain(0..start)
            .filter_map(|index| Some(Self { first: (pool.start + index * length).try_into().ok()? }))
            .find(|range| used.iter().all(|ids| ids.end <= range.ids().start || range.ids().end <= ids.start))
    }

    fn ids(self) -> Range<u64> {
        u64::from(self.first)..u64::from(self.first) + u64::from(Self::LENGTH)
    }
}

/// `USER:FIRST:COUNT`.
fn parse(line: &str) -> Option<(&str, Range<u64>)> {
    let (user, numbers) = line.trim().split_once(':').filter(|(user, _)| !user.starts_with('#'))?;
    let (first, count) = numbers.split_once(':')?;
    let number = |text: &str| text.parse::<u32>().ok().map(u64::from);
    Some((user, number(first)?..number(first)? + number(count)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_gets_the_same_range_unless_it_is_taken() {
        let [own, other] = ["a", "b"].map(|uid| IdRange::choose(uid, &[], "").unwrap());
        assert!(own != other && DEFAULT_POOL.contains(&own.ids().start));
        assert_eq!(IdRange::choose("a", &[other], "ada:100000:65536\nnonsense"), Some(own));
        assert_ne!(IdRange::choose("a", &[own], "").unwrap(), own);
    }

    #[test]
    fn a_pool_gives_out_no_id_of_the_host_or_of_another_user() {
        let (mut taken, subordinate) = (Vec::new(), "kubelet:0:300000\nada:196607:1");
        for _ in 0..5 {
            taken.extend(IdRange::choose("a", &taken, subordinate));
        }
        taken.sort_by_key(|range| range.first);
        assert_eq!(taken, [65_536, 196_608].map(|first| IdRange { first }));
        for too_small in ["kubelet:65536:65535", "kubelet:4294967295:4294967295"] {
            assert_eq!(IdRange::choose("a", &[], too_small), None);
        }
    }
}
