//! Whether the Node's figures are worth a write. Each one goes to every server's disk. Pure.

use std::time::Duration;

use litek8s_protocol::local_path::space::Space;

/// A figure has changed if it differs by more than its larger value divided by this, and by more than [`MIN_BYTES`].
const DIVISOR: u64 = 8;
const MIN_BYTES: u64 = 32 << 20;
/// The least time since the last write, for urgent news and for others. The first lets the watch bring that write back.
const URGENT_SPACING: Duration = Duration::from_secs(5);
const SPACING: Duration = Duration::from_secs(60);

/// How the figures differ from those that the Node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum News {
    None,
    /// A figure has changed, or a volume has come or gone.
    Ordinary,
    /// There are other folders, or a volume has passed its claim's capacity in either direction.
    Urgent,
}

impl News {
    /// `elapsed` is the time since the last attempt to write, if there was one.
    pub(super) fn is_due(self, elapsed: Option<Duration>) -> bool {
        let spacing = match self {
            Self::None => return false,
            Self::Ordinary => SPACING,
            Self::Urgent => URGENT_SPACING,
        };
        elapsed.is_none_or(|elapsed| elapsed >= spacing)
    }
}

/// `capacity` gives the bytes of a volume's claim, if the node knows them.
pub(super) fn between(old: &Space, new: &Space, capacity: impl Fn(&str) -> Option<u64>) -> News {
    let has_passed = |volume: &String| {
        capacity(volume).is_some_and(|bytes| {
            old.outgrown(volume, bytes).is_some() != new.outgrown(volume, bytes).is_some()
        })
    };
    let has_same_folders = old.disks.iter().map(|it| &it.folders).eq(new.disks.iter().map(|it| &it.folders));
    if !has_same_folders || new.used.keys().any(has_passed) {
        return News::Urgent;
    }
    let has_changed = |(old, new): (u64, u64)| old.abs_diff(new) > MIN_BYTES.max(old.max(new) / DIVISOR);
    if old.used.keys().ne(new.used.keys()) || figures(old).zip(figures(new)).any(has_changed) {
        return News::Ordinary;
    }
    News::None
}

fn figures(space: &Space) -> impl Iterator<Item = u64> {
    space.disks.iter().map(|disk| disk.room).chain(space.used.values().copied())
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::local_path::space::Disk;

    use super::*;

    /// In MiB.
    fn space(room: u64, used: u64) -> Space {
        let disk = Disk { folders: vec!["/storage".to_owned()], room: room << 20 };
        Space { disks: vec![disk], used: [("pvc-1".to_owned(), used << 20)].into() }
    }

    #[test]
    fn only_a_large_change_or_an_outgrown_claim_is_news() {
        let news = |old, new| between(&old, &new, |_| Some(1000 << 20));
        assert_eq!(news(space(80_000, 900), space(75_000, 1000)), News::None);
        assert_eq!(news(space(20, 0), space(0, 20)), News::None);
        assert_eq!(news(space(80_000, 900), space(60_000, 900)), News::Ordinary);
        assert_eq!(news(space(80_000, 900), space(80_000, 500)), News::Ordinary);
        assert_eq!(news(space(80_000, 1000), space(80_000, 1001)), News::Urgent);
        assert_eq!(news(space(80_000, 1001), space(80_000, 999)), News::Urgent);
        assert_eq!(news(Space::default(), space(0, 0)), News::Urgent);
    }

    #[test]
    fn a_disk_that_fills_steadily_is_reported_a_few_dozen_times() {
        let (mut published, mut writes) = (space(1_000_000, 0), 0);
        for room in (0..1_000_000).rev().step_by(10) {
            if between(&published, &space(room, 0), |_| None) != News::None {
                (published, writes) = (space(room, 0), writes + 1);
            }
        }
        assert!(writes < 80 && published.disks[0].room <= MIN_BYTES + (10 << 20), "{writes} {published:?}");
    }
}
