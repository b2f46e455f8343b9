//! Computes whose loss would end the quorum. With servers behind NAT that is more than counting: the others may reach
//! each other only through the lost one.

use std::collections::BTreeSet;

/// Two members that are connected, and the member whose machine carries that connection, if any.
pub type Edge = (u64, u64, Option<u64>);

/// The `live` members without which no voter would reach a majority, directly or through one other member.
pub fn critical(voters: &BTreeSet<u64>, live: &BTreeSet<u64>, edges: &[Edge]) -> BTreeSet<u64> {
    let survives = |lost: u64| {
        let is_up = |member: u64| member != lost && live.contains(&member);
        let with_neighbours = |members: BTreeSet<u64>| -> BTreeSet<u64> {
            let usable =
                edges.iter().filter(|(a, b, carrier)| is_up(*a) && is_up(*b) && *carrier != Some(lost));
            let adjacent = usable.filter(|(a, b, _)| members.contains(a) || members.contains(b));
            adjacent.flat_map(|(a, b, _)| [*a, *b]).chain(members.iter().copied()).collect()
        };
        voters.iter().filter(|leader| is_up(**leader)).any(|leader| {
            let reached = with_neighbours(with_neighbours(BTreeSet::from([*leader])));
            reached.intersection(voters).count() > voters.len() / 2
        })
    };
    live.iter().copied().filter(|member| !survives(*member)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(voters: u64, live: u64, edges: &[Edge]) -> Vec<u64> {
        critical(&(1..=voters).collect(), &(1..=live).collect(), edges).into_iter().collect()
    }

    #[test]
    fn the_public_server_is_critical_until_the_homes_have_a_path_of_their_own() {
        let (one, other) = ((1, 2, None), (3, 1, None));
        assert_eq!(of(3, 3, &[one, other]), [1]);
        assert_eq!(of(3, 3, &[one, other, (2, 3, Some(1))]), [1]);
        assert!(of(3, 3, &[one, other, (2, 3, None)]).is_empty());
    }

    #[test]
    fn all_of_a_bare_majority_are_critical() {
        assert_eq!(of(1, 1, &[]), [1]);
        assert_eq!(of(3, 2, &[(1, 2, None), (1, 3, None), (2, 3, None)]), [1, 2]);
    }

    #[test]
    fn a_second_public_server_takes_over() {
        let edges: Vec<Edge> = (3..=5).flat_map(|home| [(1, home, None), (2, home, None)]).collect();
        assert!(of(5, 5, &edges).is_empty());
    }
}
