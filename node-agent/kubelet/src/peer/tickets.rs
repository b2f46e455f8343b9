//! The tickets that this agent has granted. It keeps only the digests of their tokens.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use data_encoding::HEXLOWER;
use litek8s_daemon::pki::sha256_fingerprint;
use litek8s_protocol::peer::Grant;
use tokio::time::Instant;

/// A ticket ends when it has not been used for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// And at this age, which allows for a first backup over a slow line.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// A further one replaces the least recently used.
const MAX_TICKETS: usize = 1024;

/// By digest, each with the time of its last use.
type Table = BTreeMap<String, (Arc<Issued>, Instant)>;

#[derive(Default)]
pub(super) struct Tickets(Mutex<Table>);

pub(super) struct Issued {
    pub(super) digest: String,
    pub(super) grant: Grant,
    /// Why the disk has failed a request. restic reports only the status code.
    pub(super) failure: OnceLock<crate::streams::Refusal>,
    at: Instant,
    /// That of the holder's Node when it was first seen.
    holder_uid: OnceLock<String>,
}

/// What the API has under a node's name.
pub(crate) enum Membership {
    /// The Nodes are not listed yet.
    Unknown,
    Left,
    Member {
        uid: String,
    },
}

impl Issued {
    /// Whether its holder has left, also if a machine has joined under that name since.
    pub(super) fn is_revoked(&self, holder: Membership) -> bool {
        match holder {
            Membership::Unknown => false,
            Membership::Left => true,
            Membership::Member { uid } => *self.holder_uid.get_or_init(|| uid.clone()) != uid,
        }
    }
}

impl Tickets {
    /// Returns the new ticket's token.
    pub(super) fn issue(&self, grant: Grant, holder: Membership, now: Instant) -> anyhow::Result<String> {
        let mut random = [0; 32];
        aws_lc_rs::rand::fill(&mut random)
            .map_err(|_| anyhow!("the system's random number generator failed"))?;
        let (token, mut table) = (HEXLOWER.encode(&random), self.valid(now));
        let oldest = table.iter().min_by_key(|(_, (_, used))| *used).map(|(digest, _)| digest.clone());
        if let Some(oldest) = oldest.filter(|_| table.len() >= MAX_TICKETS) {
            table.remove(&oldest);
        }
        let digest = sha256_fingerprint(token.as_bytes());
        let holder_uid = match holder {
            Membership::Member { uid } => OnceLock::from(uid),
            // The watch may be behind a node that has just joined.
            Membership::Unknown | Membership::Left => OnceLock::new(),
        };
        table.insert(
            digest.clone(),
            (Arc::new(Issued { digest, grant, failure: OnceLock::new(), at: now, holder_uid }), now),
        );
        Ok(token)
    }

    /// Finds a ticket, and counts that as a use.
    pub(super) fn redeem(&self, token: &str, now: Instant) -> Option<Arc<Issued>> {
        let mut table = self.valid(now);
        let (issued, used) = table.get_mut(&sha256_fingerprint(token.as_bytes()))?;
        *used = now;
        Some(issued.clone())
    }

    fn valid(&self, now: Instant) -> MutexGuard<'_, Table> {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.retain(|_, (issued, used)| now < *used + IDLE_TIMEOUT && now < issued.at + MAX_AGE);
        table
    }
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::peer::Purpose;

    use super::*;

    #[test]
    fn a_ticket_lasts_while_it_is_used_but_not_for_ever() {
        let (tickets, start) = (Tickets::default(), Instant::now());
        let grant = Grant::new("n2", Purpose::ReadRepository { path: "/backups".to_owned() });
        let [idle, busy] =
            [(); 2].map(|()| tickets.issue(grant.clone(), Membership::Unknown, start).unwrap());
        let mut now = start;
        while now < start + MAX_AGE {
            assert!(tickets.redeem(&busy, now).is_some());
            assert!(now < start + IDLE_TIMEOUT || tickets.redeem(&idle, now).is_none());
            now += IDLE_TIMEOUT / 2;
        }
        assert!(tickets.redeem(&busy, now).is_none());
    }
}
