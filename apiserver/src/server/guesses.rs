//! Limits how fast a source learns whether join tokens are right, by the generic cell rate algorithm. It reads no clock.
//!
//! A right token waits as long as a wrong one would: otherwise a client could take any delay for a refusal, and go on
//! to its next guess. Only wrong ones add to the wait.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use litek8s_daemon::connections::source_of;
use tokio::time::Instant;

/// How many wrong tokens are answered at once.
const BURST: u32 = 10;
/// The time between the answers to further ones.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait, well below the timeout of a joining machine.
const MAX_DELAY: Duration = Duration::from_secs(3);
/// The most sources with a limit of their own.
const MAX_SOURCES: usize = 1024;

/// When each source has its whole burst again. Those that found no room share the entry `None`, since an eviction would
/// give a source a new burst.
#[derive(Debug, Default)]
pub(super) struct Guesses(BTreeMap<Option<IpAddr>, Instant>);

impl Guesses {
    /// How long the answer to a token has to wait; `None` if the client must not learn it.
    pub(super) fn delay(&mut self, from: IpAddr, is_wrong: bool, now: Instant) -> Option<Duration> {
        if self.0.len() >= MAX_SOURCES {
            self.0.retain(|_, restored| *restored > now);
        }
        let own = Some(source_of(from));
        let source = own.filter(|_| self.0.len() < MAX_SOURCES || self.0.contains_key(&own));
        let restored = self.0.get(&source).map_or(now, |restored| now.max(*restored)) + INTERVAL;
        let delay = (restored - now).saturating_sub(INTERVAL * BURST);
        if delay > MAX_DELAY {
            return None;
        }
        if is_wrong {
            self.0.insert(source, restored);
        }
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    const HOME: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    #[test]
    fn a_network_gets_one_answer_a_second_however_often_it_asks() {
        let (mut guesses, start) = (Guesses::default(), Instant::now());
        let answered = (0..60_000).filter_map(|number: u16| {
            let from = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number).into();
            guesses.delay(from, true, start + Duration::from_millis(number.into()))
        });
        assert_eq!(answered.count(), 10 + 3 + 59);
        assert_eq!(guesses.delay(HOME, true, start + INTERVAL * 60), Some(Duration::ZERO));
    }

    #[test]
    fn a_right_token_waits_like_a_wrong_one_and_costs_nothing() {
        let (mut guesses, now) = (Guesses::default(), Instant::now());
        for seconds in [Some(0); 10].into_iter().chain([Some(1), Some(2), Some(3), None, None]) {
            for is_wrong in [false, false, true] {
                assert_eq!(guesses.delay(HOME, is_wrong, now), seconds.map(Duration::from_secs));
            }
        }
        assert_eq!(guesses.delay(HOME, false, now + MAX_DELAY + INTERVAL), Some(Duration::ZERO));
    }

    #[test]
    fn sources_beyond_the_table_share_one_limit() {
        let (mut guesses, now) = (Guesses::default(), Instant::now());
        let answered =
            (0..2000).filter_map(|bits| guesses.delay(Ipv4Addr::from_bits(bits).into(), true, now));
        assert_eq!((answered.count(), guesses.0.len()), (MAX_SOURCES + 13, MAX_SOURCES + 1));
        assert_eq!(guesses.delay(HOME, true, now + INTERVAL), Some(Duration::ZERO));
    }
}
