//! What the statistics say of a local volume. It has two limits, its claim and its disk, and they show the one that
//! matters. Pure.

use crate::volumes::{Amounts, Fill};

/// The percentage of free space below which the usual alert, `KubePersistentVolumeFillingUp`, looks at a volume.
const LOW_PERCENT: u128 = 15;

/// The claim's amounts, unless the `disk` has less left than the claim, or is nearly full and fuller than the claim. Until the
/// claim has been measured, only a disk that is nearly full is shown.
pub(super) fn shown(claim: Option<Fill>, disk: Amounts) -> Option<Amounts> {
    let is_low = u128::from(disk.available) * 100 < u128::from(disk.total) * LOW_PERCENT;
    let Some(claim) = claim else { return is_low.then_some(disk) };
    let available = claim.capacity.saturating_sub(claim.used);
    let [disk_free, disk_total, free, total] =
        [disk.available, disk.total, available, claim.capacity].map(u128::from);
    if disk_free < free || (is_low && disk_free * total < free * disk_total) {
        return Some(disk);
    }
    Some(Amounts { total: claim.capacity, used: claim.used, available })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_with_room_never_hides_a_disk_without() {
        let shown = |used, capacity, available| {
            let disk = Amounts { total: 1000, used: 1000 - available, available };
            let Amounts { total, used, available } =
                super::shown(Some(Fill { used, capacity }), disk).unwrap();
            [total, used, available]
        };
        assert_eq!(shown(1, 10, 300), [10, 1, 9]);
        assert_eq!(shown(1, 400, 300), [1000, 700, 300], "the disk ends before the claim");
        assert_eq!(shown(1, 10, 100), [1000, 900, 100], "the disk is nearly full");
        assert_eq!(shown(95, 100, 100), [100, 95, 5], "the claim is fuller still");
        assert_eq!(shown(50, 10, 100), [10, 50, 0], "the claim is outgrown");
    }

    #[test]
    fn a_claim_that_is_not_measured_yet_shows_nothing_but_a_full_disk() {
        let disk = |available| Amounts { total: 1000, used: 1000 - available, available };
        assert_eq!([300, 100].map(|available| shown(None, disk(available))), [None, Some(disk(100))]);
    }
}
