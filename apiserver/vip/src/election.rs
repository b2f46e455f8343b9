//! Whether this server holds an address on one link. Pure: time passes in rounds.
//!
//! - A ready server takes the address when some probes in a row went unanswered. One that answers is never taken, so a
//!   server that returns moves nothing, and neither does a mistake in the flag harm another machine.
//! - A holder that hears another host claim the address withdraws it (RFC 5227, section 2.4 (a)).
//! - The servers' rounds are not in step, so the first one's announcement stops the others. If several take it at once,
//!   all withdraw, and the one with the lowest hardware address tries again before any other server does.

pub(crate) type Mac = [u8; 6];

/// How many probes must go unanswered.
const PROBES: u32 = 4;
/// The same for the winner of a tie.
const TIE_BREAK_PROBES: u32 = 2;
/// In which round without readiness a holder withdraws. Until then a stopping server can close its connections.
const UNREADY_ROUNDS: u32 = 3;
/// For how many rounds a new holder probes in each. If it was only cut off, it then finds the old holder before that
/// one finds it, and the clients' connections stay.
const NEW_ROUNDS: u32 = 15;
/// The rounds between a new holder's announcements, and between an old holder's probes.
const SHORT_PERIOD: u32 = 5;
/// The rounds between an old holder's announcements. They correct the hosts that had another holder in a partition.
const LONG_PERIOD: u32 = 25;

/// A frame to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    /// A question to this host, or to all.
    Probe(Option<Mac>),
    Announcement,
}

#[derive(Debug, Clone, Copy)]
enum Role {
    Standby { unanswered: u32, won_tie: bool },
    Holder { age: u32, unready: u32 },
}

impl Default for Role {
    fn default() -> Self {
        Self::Standby { unanswered: 0, won_tie: false }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Election {
    role: Role,
    last_holder: Option<Mac>,
}

impl Election {
    pub(crate) fn is_holder(&self) -> bool {
        matches!(self.role, Role::Holder { .. })
    }

    /// Whether the last probe is unanswered.
    pub(crate) fn is_vacant(&self) -> bool {
        matches!(self.role, Role::Standby { unanswered: 1.., .. })
    }

    /// The last other host that claimed the address.
    pub(crate) fn last_holder(&self) -> Option<Mac> {
        self.last_holder
    }

    /// Gives up the address, and disregards all probes so far.
    pub(crate) fn restart(&mut self) {
        self.role = Role::default();
    }

    /// Begins a round.
    pub(crate) fn round(&mut self, is_ready: bool) -> Option<Message> {
        let (role, message) = match self.role {
            Role::Standby { .. } if !is_ready => (Role::default(), None),
            Role::Standby { unanswered, won_tie }
                if unanswered < if won_tie { TIE_BREAK_PROBES } else { PROBES } =>
            {
                // While the holder answers, the rest of the LAN is not woken.
                let to = self.last_holder.filter(|_| unanswered == 0);
                (Role::Standby { unanswered: unanswered + 1, won_tie }, Some(Message::Probe(to)))
            }
            Role::Standby { .. } => (Role::Holder { age: 1, unready: 0 }, Some(Message::Announcement)),
            Role::Holder { age, .. } if is_ready => {
                (Role::Holder { age: age.wrapping_add(1), unready: 0 }, of_holder(age))
            }
            Role::Holder { age, unready } if unready + 1 < UNREADY_ROUNDS => {
                (Role::Holder { age, unready: unready + 1 }, Some(Message::Probe(None)))
            }
            Role::Holder { .. } => (Role::default(), None),
        };
        self.role = role;
        message
    }

    /// Records that the host `other` claims the address.
    pub(crate) fn claimed(&mut self, own: Mac, other: Mac) {
        let is_tied = match self.role {
            Role::Holder { .. } => true,
            // Further announcements may follow. Only an answer shows that the tie is over.
            Role::Standby { unanswered, won_tie } => won_tie && unanswered == 0,
        };
        let won_tie = is_tied && own < other;
        (self.role, self.last_holder) = (Role::Standby { unanswered: 0, won_tie }, Some(other));
    }
}

/// What a holder sends in its round number `age`. Each announcement follows a probe that nobody answered.
fn of_holder(age: u32) -> Option<Message> {
    let is_new = age < NEW_ROUNDS;
    if age.is_multiple_of(if is_new { SHORT_PERIOD } else { LONG_PERIOD }) {
        return Some(Message::Announcement);
    }
    (is_new || age % SHORT_PERIOD == SHORT_PERIOD - 1).then_some(Message::Probe(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers whose rounds are exactly in step, which is the worst case.
    struct Lan([Server; 5]);

    #[derive(Default)]
    struct Server {
        election: Election,
        mac: Mac,
        is_unready: bool,
        partition: u8,
    }

    impl Lan {
        fn settled(macs: [u8; 5]) -> Self {
            let mut lan = Self(macs.map(|mac| Server { mac: [mac; 6], ..Server::default() }));
            lan.run(50);
            lan
        }

        /// Returns the messages that were sent.
        fn run(&mut self, rounds: u32) -> Vec<Message> {
            let mut sent = Vec::new();
            for _ in 0..rounds {
                let messages = self.0.each_mut().map(|server| server.election.round(!server.is_unready));
                let mut claims = Vec::new();
                for (from, to) in (0..5).flat_map(|from| (0..5).map(move |to| (from, to))) {
                    let (sender, receiver) = (&self.0[from], &self.0[to]);
                    let answers = |only: Option<Mac>| {
                        receiver.election.is_holder() && only.is_none_or(|mac| mac == receiver.mac)
                    };
                    match messages[from].filter(|_| from != to && sender.partition == receiver.partition) {
                        Some(Message::Announcement) => claims.extend([(to, sender.mac); 2]),
                        Some(Message::Probe(only)) if answers(only) => claims.push((from, receiver.mac)),
                        Some(Message::Probe(_)) | None => {}
                    }
                }
                for (at, other) in claims {
                    let server = &mut self.0[at];
                    server.election.claimed(server.mac, other);
                }
                sent.extend(messages.into_iter().flatten());
            }
            sent
        }

        fn holders(&self) -> Vec<usize> {
            (0..5).filter(|&at| self.0[at].election.is_holder()).collect()
        }
    }

    #[test]
    fn servers_that_start_together_agree_and_then_rarely_broadcast() {
        for macs in [[1, 2, 3, 4, 5], [5, 4, 3, 2, 1], [3, 5, 1, 4, 2]] {
            let mut lan = Lan::settled(macs);
            let holders = lan.holders();
            let broadcasts =
                lan.run(100).into_iter().filter(|sent| !matches!(sent, Message::Probe(Some(_)))).count();
            assert_eq!((holders.len(), broadcasts), (1, 24), "{macs:?}");
            assert_eq!(lan.holders(), holders);
        }
    }

    #[test]
    fn only_a_ready_server_holds_it_and_one_that_returns_moves_nothing() {
        let mut lan = Lan::settled([1, 2, 3, 4, 5]);
        for (is_unready, rounds, holder) in
            [(true, UNREADY_ROUNDS - 1, 0), (false, 1, 0), (true, 15, 1), (false, 100, 1)]
        {
            lan.0[0].is_unready = is_unready;
            lan.run(rounds);
            assert_eq!(lan.holders(), [holder]);
        }
        lan.0.iter_mut().for_each(|server| server.is_unready = true);
        lan.run(UNREADY_ROUNDS);
        assert!(lan.holders().is_empty() && lan.run(100).is_empty());
    }

    #[test]
    fn after_any_partition_one_holder_is_left_and_announces_itself() {
        for (sides, rounds) in (1..32_u8).flat_map(|sides| (1..40).map(move |rounds| (sides, rounds))) {
            let mut lan = Lan::settled([3, 5, 1, 4, 2]);
            lan.0.iter_mut().enumerate().for_each(|(at, server)| server.partition = (sides >> at) & 1);
            lan.run(rounds);
            lan.0.iter_mut().for_each(|server| server.partition = 0);
            lan.run(SHORT_PERIOD);
            assert!(lan.holders().len() <= 1, "{sides} {rounds}");
            lan.run(LONG_PERIOD);
            assert_eq!(lan.holders().len(), 1, "{sides} {rounds}");
            assert!(lan.run(LONG_PERIOD).contains(&Message::Announcement));
        }
    }
}
