//! Decides which API server gets the next connection, and whose connections are closed. Pure: time is an argument.

use std::time::{Duration, Instant};

/// How long a server must be unusable before its connections are closed. This lasts until the next check, so that one
/// lost packet closes nothing.
pub(crate) const LOST: Duration = Duration::from_millis(900);
/// The same for a silent server while no other is ready: the line of this machine may have become slow.
const SOLE_LOST: Duration = Duration::from_secs(5);

/// The result of the last check of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// The server is ready.
    Ready,
    /// The server answers that it is not ready, for example because it does not reach the other servers.
    Unready,
    /// The server answers that it is shutting down. It closes its connections itself, each after its last response.
    Stopping,
    /// The server's answer is overdue.
    Silent,
    /// The connection to the server fails.
    Gone,
    /// The server belongs to a cluster that has since been recovered as the one in use.
    Former,
    /// The server was not checked yet.
    Unknown,
}

/// The health of a server, and since when it has this health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) health: Health,
    pub(crate) since: Instant,
    /// Whether this result has just arrived. An older one closes no connections: the server may have recovered since.
    pub(crate) fresh: bool,
}

/// What to do next. Servers are given by their index in the list.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// The servers to try for the next connection, in this order.
    pub(crate) order: Vec<usize>,
    /// The servers whose connections are to be closed.
    pub(crate) drop: Vec<usize>,
}

/// Prefers ready servers, then unchecked ones, then those that answer that they are not ready, since they can still
/// tell a client why, and then silent ones. Servers that are gone, or that belong to a former cluster, are not tried.
/// Among equals the current server comes first, and the others follow it in the order of the list.
pub(crate) fn decide(current: Option<usize>, standings: &[Standing], now: Instant) -> Decision {
    let rank = |place: usize| match standings[place].health {
        Health::Ready => 0,
        Health::Unknown => 1,
        Health::Unready | Health::Stopping => 2,
        Health::Silent => 3,
        Health::Gone | Health::Former => 4,
    };
    let count = standings.len();
    let first = current.filter(|place| *place < count).unwrap_or(0);
    let mut order: Vec<usize> = (first..count).chain(0..first).filter(|place| rank(*place) < 4).collect();
    order.sort_by_key(|place| rank(*place));
    let another_is_ready = standings.iter().any(|standing| standing.health == Health::Ready);
    let ends = |standing: &Standing| {
        let lasted = |limit| standing.fresh && now.saturating_duration_since(standing.since) >= limit;
        match standing.health {
            Health::Gone | Health::Former => lasted(LOST),
            Health::Silent => lasted(if another_is_ready { LOST } else { SOLE_LOST }),
            Health::Unready => lasted(LOST) && another_is_ready,
            Health::Ready | Health::Stopping | Health::Unknown => false,
        }
    };
    let drop = (0..count).filter(|place| ends(&standings[*place])).collect();
    Decision { order, drop }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `R`eady, `U`nready, `S`topping, `L`ate, `G`one, `?`; each for so many milliseconds. In lower case, an older result.
    fn decided(current: Option<usize>, servers: &[(char, u64)]) -> (Vec<usize>, Vec<usize>) {
        let now = Instant::now() + Duration::from_secs(60);
        let standing = |&(letter, millis): &(char, u64)| Standing {
            health: match letter.to_ascii_uppercase() {
                'R' => Health::Ready,
                'U' => Health::Unready,
                'S' => Health::Stopping,
                'L' => Health::Silent,
                'G' => Health::Gone,
                _ => Health::Unknown,
            },
            since: now - Duration::from_millis(millis),
            fresh: !letter.is_lowercase(),
        };
        let standings: Vec<Standing> = servers.iter().map(standing).collect();
        let Decision { order, drop } = decide(current, &standings, now);
        (order, drop)
    }

    #[test]
    fn the_next_connection_goes_to() {
        for (why, current, servers, order) in [
            ("the first of equals", None, vec![('R', 0), ('R', 0), ('R', 0)], vec![0, 1, 2]),
            ("the one in use", Some(1), vec![('R', 0), ('R', 0), ('R', 0)], vec![1, 2, 0]),
            ("a ready one at once", Some(0), vec![('U', 0), ('G', 0), ('R', 0)], vec![2, 0]),
            (
                "the ready one, though the first is back",
                Some(2),
                vec![('R', 0), ('G', 0), ('R', 9)],
                vec![2, 0],
            ),
            ("an unknown one before an unready one", Some(0), vec![('U', 0), ('?', 0)], vec![1, 0]),
            ("an unready one, when none is ready", Some(1), vec![('G', 0), ('U', 0), ('G', 0)], vec![1]),
            ("nobody, when none answers", Some(1), vec![('G', 0), ('G', 0)], vec![]),
            ("the first, when the one in use left the list", Some(7), vec![('R', 0), ('R', 0)], vec![0, 1]),
            ("a silent one last", Some(0), vec![('L', 0), ('U', 0), ('G', 0)], vec![1, 0]),
            ("nobody of none", None, vec![], vec![]),
        ] {
            assert_eq!(decided(current, &servers).0, order, "{why}");
        }
    }

    #[test]
    fn connections_end_with() {
        for (why, servers, drop) in [
            ("no ready server", vec![('R', 9_000), ('?', 9_000)], vec![]),
            ("no server after one lost check", vec![('G', 500), ('R', 0)], vec![]),
            ("a server that is gone", vec![('G', 900), ('R', 0)], vec![0]),
            ("all servers that are gone", vec![('G', 2_000), ('G', 2_000)], vec![0, 1]),
            ("no server that is unready for a moment", vec![('U', 500), ('R', 0)], vec![]),
            ("a server that stays unready", vec![('U', 900), ('R', 0)], vec![0]),
            ("no server before its next check", vec![('u', 970), ('g', 970), ('R', 0)], vec![]),
            ("a silent server when another is ready", vec![('L', 900), ('R', 0)], vec![0]),
            ("silent servers later when none is", vec![('L', 4_000), ('L', 5_000)], vec![1]),
            ("no server that stops", vec![('S', 9_000), ('R', 0)], vec![]),
            ("no unready server when none is better", vec![('U', 9_000), ('U', 9_000)], vec![]),
        ] {
            assert_eq!(decided(None, &servers).1, drop, "{why}");
        }
    }
}
