//! Linearizability: every operation takes effect at one point in time between its request and its answer.
//!
//! The revisions define the order. So an answer must not be based on a revision older than one that any client had been
//! told of when the request was sent.

use litek8s_store::{EventKind, Rejection};

use super::{Ledger, Operation, operations};
use crate::history::{Answer, Ask, Fact};

pub(super) fn check(facts: &[Fact]) -> Result<(), String> {
    let ledger = Ledger::new(facts);
    let (known, shown) = (known(facts), shown(facts));
    for operation in operations(facts) {
        if let Some((answered, answer)) = operation.answer {
            let window = (known[operation.asked], shown[answered]);
            judge(&ledger, &operation, answer, window)
                .map_err(|what| format!("operation {} {:?}: {what}", operation.number, operation.ask))?;
        }
    }
    Ok(())
}

/// For each position in the history, the newest revision that had been returned to a client.
fn known(facts: &[Fact]) -> Vec<u64> {
    running_maximum(facts, |fact| match fact {
        Fact::Answered {
            answer: Answer::Written { revision, .. } | Answer::Found { revision, .. }, ..
        } => *revision,
        _ => 0,
    })
}

/// For each position in the history, the newest revision that a server had applied.
fn shown(facts: &[Fact]) -> Vec<u64> {
    running_maximum(facts, |fact| match fact {
        Fact::Applied { revision, .. } => *revision,
        _ => 0,
    })
}

fn running_maximum(facts: &[Fact], revision: impl Fn(&Fact) -> u64) -> Vec<u64> {
    let newest = facts.iter().scan(0, |newest, fact| {
        *newest = revision(fact).max(*newest);
        Some(*newest)
    });
    newest.collect()
}

fn judge(
    ledger: &Ledger<'_>,
    operation: &Operation<'_>,
    answer: &Answer,
    (known, shown): (u64, u64),
) -> Result<(), String> {
    let key = match operation.ask {
        Ask::Read { key } | Ask::Write { key, .. } => key,
    };
    let revisions = || (known..=shown).map(|revision| ledger.object(key, revision));
    let could = |found: bool| {
        found.then_some(()).ok_or_else(|| format!("{answer:?} was true at no revision of {known}..={shown}"))
    };
    match answer {
        Answer::Written { revision, .. } if *revision <= known => {
            Err(format!("at revision {revision}, when {known} was known already"))
        }
        Answer::Found { revision, .. } if *revision < known => {
            Err(format!("read at revision {revision}, when {known} was known already"))
        }
        Answer::Found { revision, object } => {
            let expected = ledger.object(key, *revision).map(|(at, uid)| (at, uid.to_owned()));
            let same = *object == expected;
            same.then_some(()).ok_or_else(|| format!("read {object:?}, but there is {expected:?}"))
        }
        Answer::Rejected(Rejection::AlreadyExists) => could(revisions().any(|object| object.is_some())),
        Answer::Rejected(Rejection::NotFound) => could(revisions().any(|object| object.is_none())),
        Answer::Rejected(Rejection::RevisionMismatch { current }) => {
            could(revisions().flatten().any(|(at, _)| at == *current))
        }
        Answer::Written { revision, .. } => {
            let before = ledger.object(key, revision - 1).is_some();
            let created = matches!(operation.ask, Ask::Write { kind: EventKind::Added, .. });
            (before != created)
                .then_some(())
                .ok_or_else(|| format!("answered {answer:?} the wrong way round"))
        }
        Answer::Rejected(_) | Answer::NotApplied | Answer::Unknown | Answer::Unanswered => Ok(()),
    }
}
