//! Decides whether a request begins a revocation or repeats the last one. No store and no clock.

use std::collections::BTreeSet;

use litek8s_cluster::revocation::Request;
use litek8s_machinery::status::{Reason, Status};

use crate::authority::{Machine, Revocation, Stage};

/// client-go and most other clients read their token again after a minute.
const DEFAULT_GRACE_SECONDS: u32 = 90;

/// What the cluster has under one of the names.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) machine: Machine,
    /// Whether it has had the servers' keys, or the token that fetches them.
    pub(super) had_keys: bool,
    pub(super) secrets: BTreeSet<String>,
}

/// The revocation that follows `last`. A new one has not [`begun`](Revocation::begun), and includes an unfinished one.
pub(super) fn plan(
    last: Option<&Revocation>,
    request: &Request,
    found: &[Found],
) -> Result<Revocation, Status> {
    let earlier = |found: &Found| last?.machines.iter().find(|machine| machine.covers(&found.machine));
    let is_repeated = |last: &&Revocation| {
        // Without a name, nothing tells a repetition from the next loss.
        let has_keys = last.all_keys && !(found.is_empty() && last.stage == Stage::Done);
        found.iter().all(|found| earlier(found).is_some()) && (has_keys || !request.all_keys)
    };
    let mut next = match last.filter(is_repeated) {
        Some(last) => last.clone(),
        None if found.is_empty() && !request.all_keys => {
            return Err(Status::bad_request(
                "no machine has been revoked so far: specify the name of the lost machine",
            ));
        }
        None => {
            let unfinished = last.filter(|last| last.stage != Stage::Done);
            let mut next = unfinished.cloned().unwrap_or_default();
            (next.begun, next.retired, next.stage) = (0, 0, Stage::default());
            next.grace_seconds = unfinished.map_or(DEFAULT_GRACE_SECONDS, |last| last.grace_seconds);
            next.all_keys |= request.all_keys;
            for found in found {
                let machine = earlier(found).unwrap_or(&found.machine);
                if machine.member.is_none() && machine.node_uid.is_none() {
                    return Err(unknown(&machine.name));
                }
                if !next.machines.contains(machine) {
                    next.machines.push(machine.clone());
                }
                next.all_keys |= found.had_keys;
                next.secrets.extend(found.secrets.iter().cloned());
            }
            next
        }
    };
    next.grace_seconds = request.grace_seconds.unwrap_or(next.grace_seconds);
    next.skipped.extend(request.skipped.iter().cloned());
    Ok(next)
}

fn unknown(name: &str) -> Status {
    let message = format!(
        "the cluster has no server, witness or node named {name:?}, so nothing was changed. If the machine was \
         removed earlier, use --all-keys without a name"
    );
    Status::new(404, Reason::NotFound, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, uid: Option<&str>) -> Found {
        let mut machine = Machine::default();
        (machine.name, machine.node_uid) = (name.to_owned(), uid.map(str::to_owned));
        Found { machine, ..Found::default() }
    }

    fn begun(found: Found, stage: Stage) -> Revocation {
        let mut revocation = plan(None, &Request::default(), &[found]).unwrap();
        (revocation.begun, revocation.stage) = (7, stage);
        revocation
    }

    #[test]
    fn a_repetition_begins_nothing_but_a_replacement_can_be_lost_too() {
        for stage in [Stage::Remove, Stage::Done] {
            let last = begun(node("a", Some("1")), stage);
            let next = |found: &[Found]| plan(Some(&last), &Request::default(), found);
            for found in [&[][..], &[node("a", Some("1"))], &[node("a", None)]] {
                assert_eq!(next(found).unwrap(), last);
            }
            assert_eq!(next(&[node("a", Some("2"))]).unwrap().begun, 0);
            assert_eq!(next(&[node("a", None), node("typo", None)]).unwrap_err().code, 404);
        }
    }

    #[test]
    fn a_second_loss_starts_over_with_all_that_is_unfinished() {
        for (stage, expected) in [(Stage::AwaitRenewals, (2, true)), (Stage::Done, (1, false))] {
            let last = begun(Found { had_keys: true, ..node("a", Some("1")) }, stage);
            let next = plan(Some(&last), &Request::default(), &[node("b", Some("2"))]).unwrap();
            assert_eq!((next.begun, next.stage), (0, Stage::ReplaceTokens));
            assert_eq!((next.machines.len(), next.all_keys), expected);
        }
    }

    #[test]
    fn all_keys_are_replaced_on_request() {
        let request = Request { all_keys: true, ..Request::default() };
        let begins =
            |last: &Revocation, found: &[Found]| plan(Some(last), &request, found).unwrap().begun == 0;
        let mut last = begun(node("a", Some("1")), Stage::Done);
        assert!(begins(&last, &[node("a", None)]));
        last.all_keys = true;
        assert!(begins(&last, &[]) && !begins(&last, &[node("a", None)]));
        last.stage = Stage::RetireKeys;
        assert!(!begins(&last, &[]));
    }
}
