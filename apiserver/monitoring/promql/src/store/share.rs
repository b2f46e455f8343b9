//! Divides the room for series among the targets. It changes no target.

/// The most that one target may have, so that all fit into `capacity`. Targets that want less get all they want, and
/// the others get equal parts of the rest (max-min fairness). `None` if all demands fit.
pub(super) fn fair(mut demands: Vec<usize>, mut capacity: usize) -> Option<usize> {
    demands.sort_unstable();
    for (served, demand) in demands.iter().enumerate() {
        let part = capacity / (demands.len() - served);
        if *demand > part {
            return Some(part);
        }
        capacity -= demand;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_demands_are_met_and_large_ones_share_the_rest() {
        assert_eq!(fair(vec![500, 10, 900, 30], 240), Some(100));
        assert_eq!(fair(vec![500, 10, 30], 540), None);
        assert_eq!(fair(vec![1, 1], 0), Some(0));
        assert_eq!(fair(Vec::new(), 0), None);
    }
}
