//! What a target does next. Pure.
//!
//! A server may have been restored, so generations have the last word: an assignment that is older than the disk changes
//! nothing there.

use std::collections::BTreeMap;

use litek8s_protocol::local_path::standby::node::{Assignment, Member, Step};

use crate::volumes::local_path::Found;

pub(super) struct Facts<'a> {
    /// If it names this node as the target.
    pub(super) assignment: Option<&'a Assignment>,
    pub(super) found: Option<&'a Found>,
    /// The highest generation that the node has recorded, by volume.
    pub(super) recorded: &'a BTreeMap<String, u64>,
    /// The text of the handover whose last round the copies have.
    pub(super) last: Option<String>,
    /// What the report has.
    pub(super) done: Option<Step>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// There is no copy and no assignment.
    End,
    Keep,
    Refuse(String),
    Receive,
    /// Gives the copies their names.
    Name(Step),
    /// Only reports a step.
    Done(Step),
    /// Takes their names away again.
    Hide,
    /// Deletes what is hidden, and forgets the group. It leaves alone what has its name.
    Erase,
}

pub(super) fn decide(facts: &Facts<'_>) -> Action {
    let Facts { assignment, found, recorded, .. } = *facts;
    let recorded = |member: &Member| recorded.get(&member.name).copied();
    let named = found.and_then(|found| found.named.as_ref());
    let held =
        found.filter(|it| it.moment.is_some() || named.is_some()).map_or(&[][..], |it| &it.label.volumes);
    let assigned = assignment.map_or(&[][..], |it| &it.volumes);
    let has_moved_on = |it: &Member| recorded(it).max(generation(assigned, it)) > Some(it.generation);
    let are_volumes = named.is_some() && held.iter().any(has_moved_on);
    let Some(Assignment { step, .. }) = assignment else {
        return match found {
            None => Action::End,
            Some(_) if are_volumes => Action::Erase,
            Some(_) => Action::Keep,
        };
    };
    let outdated = |it: &Member, known: Option<u64>| {
        let known = known.filter(|known| *known > it.generation)?;
        Some(Action::Refuse(format!(
            "the standby's node knows newer data of {} (generation {known}) than the server (generation {}), so it keeps \
             what it has: see `litek8s doctor`",
            it.claim, it.generation
        )))
    };
    if facts.done.as_ref() == Some(step) && (named == Some(step) || found.is_none()) {
        return Action::Keep;
    }
    if are_volumes {
        return if named == Some(step) { Action::Done(step.clone()) } else { Action::Erase };
    }
    // The standby of a volume that has moved on is discarded with its own generation, so only the copies count for that.
    let known = |it: &Member| generation(held, it).max(recorded(it).filter(|_| *step != Step::Discard));
    if let Some(refusal) = assigned.iter().find_map(|it| outdated(it, known(it))) {
        return refusal;
    }
    match step {
        Step::Discard if found.is_some() => Action::Erase,
        Step::Discard => Action::Done(Step::Discard),
        Step::FailOver(_) => Action::Name(step.clone()),
        Step::HandOver(_) if named == Some(step) => Action::Name(step.clone()),
        Step::Follow | Step::HandOver(_) if named.is_some() => Action::Hide,
        Step::HandOver(text) if facts.last.as_ref() == Some(text) => Action::Name(step.clone()),
        Step::Follow | Step::HandOver(_) => Action::Receive,
    }
}

fn generation(members: &[Member], of: &Member) -> Option<u64> {
    members.iter().find(|member| member.name == of.name).map(|member| member.generation)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::volumes::local_path::Label;

    /// A node with a standby of generation 1.
    #[derive(Default)]
    struct Node {
        named: Option<Step>,
        recorded: Option<u64>,
        last: Option<String>,
        done: Option<Step>,
    }

    fn assignment(step: &Step, generation: u64) -> Assignment {
        let volumes = vec![Member { name: "pvc-1".to_owned(), generation, ..Member::default() }];
        Assignment { volumes, step: step.clone(), ..Assignment::default() }
    }

    impl Node {
        fn decide(&self, assigned: Option<(&Step, u64)>) -> Action {
            let label = Label::of(&assignment(&Step::Follow, 1));
            decide(&Facts {
                assignment: assigned.map(|(step, generation)| assignment(step, generation)).as_ref(),
                found: Some(&Found { label, moment: Some(Timestamp::UNIX_EPOCH), named: self.named.clone() }),
                recorded: &self.recorded.map(|number| ("pvc-1".to_owned(), number)).into_iter().collect(),
                last: self.last.clone(),
                done: self.done.clone(),
            })
        }
    }

    fn handover(text: &str) -> Step {
        Step::HandOver(text.to_owned())
    }

    #[test]
    fn a_handover_needs_its_own_last_round_and_can_be_taken_back() {
        let (step, mut node) = (handover("2"), Node { last: Some("1".to_owned()), ..Node::default() });
        assert_eq!(node.decide(Some((&step, 1))), Action::Receive);
        node.last = Some("2".to_owned());
        assert_eq!(node.decide(Some((&step, 1))), Action::Name(step.clone()));
        // After a power cut between two renames.
        node = Node { named: Some(step.clone()), ..Node::default() };
        assert_eq!(node.decide(Some((&step, 1))), Action::Name(step.clone()));
        node.done = Some(step.clone());
        assert_eq!([node.decide(Some((&step, 1))), node.decide(None)], [Action::Keep, Action::Keep]);
        assert_eq!(node.decide(Some((&Step::Follow, 1))), Action::Hide);
        assert_eq!(node.decide(Some((&handover("3"), 1))), Action::Hide);
    }

    #[test]
    fn copies_that_have_become_the_volumes_are_never_hidden() {
        let step = Step::FailOver("1".to_owned());
        let node = Node { named: Some(step.clone()), recorded: Some(2), ..Node::default() };
        assert_eq!(node.decide(Some((&step, 1))), Action::Done(step.clone()));
        for assigned in [None, Some((&Step::Follow, 1)), Some((&Step::Discard, 1))] {
            assert_eq!(node.decide(assigned), Action::Erase);
        }
        assert_eq!(Node { recorded: None, ..node }.decide(Some((&Step::Follow, 3))), Action::Erase);
    }

    #[test]
    fn a_restored_server_neither_overwrites_nor_names_nor_deletes_a_newer_standby() {
        for step in [Step::Follow, handover("1"), Step::FailOver("1".to_owned()), Step::Discard] {
            assert!(matches!(Node::default().decide(Some((&step, 0))), Action::Refuse(_)), "{step:?}");
        }
        let node = Node { recorded: Some(2), ..Node::default() };
        assert!(matches!(node.decide(Some((&Step::Follow, 1))), Action::Refuse(_)));
        assert_eq!(node.decide(None), Action::Keep);
        assert_eq!(node.decide(Some((&Step::Discard, 1))), Action::Erase);
    }

    #[test]
    fn a_discard_is_confirmed_until_its_assignment_ends() {
        let (discard, recorded) = (assignment(&Step::Discard, 1), &BTreeMap::new());
        let decide =
            |assignment, done| decide(&Facts { assignment, found: None, recorded, last: None, done });
        assert_eq!(decide(Some(&discard), None), Action::Done(Step::Discard));
        assert_eq!(decide(Some(&discard), Some(Step::Discard)), Action::Keep);
        assert_eq!(decide(None, Some(Step::Discard)), Action::End);
    }
}
