//! The state of a VIP on this node, as reported by the conditions of its VipAddress. Pure.
//!
//! # Reasons: VipAddress
//!
//! - `Announcing`: The address is configured, and is being announced to the network.
//! - `NoConflict`: No other host has the address.
//! - `SourceIgnored`: The VIP works, but an entry of `sourceCIDRs` is ignored or adjusted.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use litek8s_crds::names;
use litek8s_plan::{Plan, Problem};
use litek8s_reconcile::condition::{status_of, transition_time};

use crate::vip::vips::Unusable;

/// The reason of every address conflict.
const CONFLICT: &str = "AddressConflict";

/// The state of one VIP on this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Standing {
    /// Why the VIP is not programmed, or not completely.
    pub(crate) unprogrammed: Option<(String, String)>,
    /// Why no neighbour reaches the VIP, even if it is programmed.
    pub(crate) unreachable: Option<(String, String)>,
    /// Why the VIP works only with restrictions.
    pub(crate) degraded: Option<(String, String)>,
    /// Whether its address was announced to the neighbours.
    pub(crate) announced: bool,
}

impl Standing {
    /// The state of `vip` according to the plan that was applied.
    pub(crate) fn of(vip: &str, plan: &Plan, unusable: Option<&Unusable>, announced: bool) -> Self {
        let mut standing = Self { announced, ..Self::default() };
        if let Some((reason, message)) = unusable {
            standing.unprogrammed = Some(((*reason).to_owned(), message.clone()));
            standing.announced = false;
            return standing;
        }
        for problem in plan.problems.get(vip).into_iter().flatten() {
            let told = Some((problem.reason().to_owned(), problem.to_string()));
            let place = match problem {
                Problem::ClaimedElsewhere(..) | Problem::RpFilterStrict(_) => &mut standing.degraded,
                Problem::MarkOutsideMask(..)
                | Problem::ReservedTable(_)
                | Problem::PriorityOutOfRange(_)
                | Problem::GatewayOutsideNetwork(_)
                | Problem::NoGateway
                | Problem::Duplicate(..)
                | Problem::AddressConflict(_)
                | Problem::Probing
                | Problem::HeldElsewhere(..)
                | Problem::Failed(_)
                | Problem::InterfaceMissing(_)
                | Problem::InterfaceDown(_) => &mut standing.unprogrammed,
            };
            if place.is_none() {
                *place = told;
            }
        }
        if let Some(warnings) = plan.warnings.get(vip)
            && standing.degraded.is_none()
        {
            standing.degraded = Some(("SourceIgnored".to_owned(), warnings.join("; ")));
        }
        standing.announced &= standing.unprogrammed.is_none();
        standing
    }

    /// The problem that another host has the address, or claims it.
    pub(crate) fn conflict(&self) -> Option<&(String, String)> {
        [&self.unprogrammed, &self.degraded].into_iter().flatten().find(|(reason, _)| reason == CONFLICT)
    }

    /// The conditions for the status. A condition whose status is unchanged keeps its transition time.
    pub(crate) fn conditions(
        &self,
        generation: Option<i64>,
        before: &[Condition],
        now: &Time,
    ) -> Vec<Condition> {
        let good = |reason: &str| (true, reason.to_owned(), String::new());
        let bad = |(reason, message): &(String, String)| (false, reason.clone(), message.clone());
        let programmed = self.unprogrammed.as_ref().map_or_else(|| good("Programmed"), bad);
        let announced = match (self.announced, self.unprogrammed.as_ref().or(self.unreachable.as_ref())) {
            (true, _) => good("Announced"),
            (false, Some(why)) => bad(why),
            (false, None) => (false, "Announcing".to_owned(), String::new()),
        };
        let reachable = self.unreachable.as_ref().map_or_else(|| announced.clone(), bad);
        let ready = if programmed.0 { reachable } else { programmed.clone() };
        let ready = if ready.0 { good("Ready") } else { ready };
        let conflict = match self.conflict() {
            Some((reason, message)) => (true, reason.clone(), message.clone()),
            None => (false, "NoConflict".to_owned(), String::new()),
        };
        let mut list = vec![
            (names::CONDITION_READY, ready),
            (names::CONDITION_PROGRAMMED, programmed),
            (names::CONDITION_ANNOUNCED, announced),
            (names::CONDITION_ADDRESS_CONFLICT, conflict),
        ];
        if let Some((reason, message)) = &self.degraded {
            list.push((names::CONDITION_DEGRADED, (true, reason.clone(), message.clone())));
        }
        list.into_iter()
            .map(|(kind, (holds, reason, message))| {
                let status = status_of(holds);
                let old = before.iter().find(|old| old.type_ == kind);
                let old = old.map(|old| (old.status.as_str(), old.last_transition_time.clone()));
                Condition {
                    type_: kind.to_owned(),
                    status: status.to_owned(),
                    reason,
                    message,
                    observed_generation: generation,
                    last_transition_time: transition_time(old, status, now.clone()),
                }
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status<'a>(conditions: &'a [Condition], kind: &str) -> (&'a str, &'a str) {
        let found = conditions.iter().find(|condition| condition.type_ == kind).unwrap();
        (&found.status, &found.reason)
    }

    fn at(second: i64) -> Time {
        Time(k8s_openapi::jiff::Timestamp::from_second(second).unwrap())
    }

    #[test]
    fn a_vip_is_ready_when_it_is_programmed_and_announced() {
        let placed = Standing { announced: true, ..Standing::default() };
        let conditions = placed.conditions(Some(1), &[], &at(1));
        assert_eq!(status(&conditions, "Ready"), ("True", "Ready"));
        assert_eq!(status(&conditions, "AddressConflict"), ("False", "NoConflict"));
        assert!(conditions.iter().all(|condition| condition.observed_generation == Some(1)));
        let quiet = Standing::default().conditions(Some(1), &[], &at(1));
        assert_eq!(status(&quiet, "Ready"), ("False", "Announcing"));
        assert_eq!(status(&quiet, "Programmed"), ("True", "Programmed"));
    }

    #[test]
    fn a_vip_that_nobody_reaches_is_programmed_but_not_ready() {
        let unreachable = Some(("InterfaceIsPort".to_owned(), String::new()));
        let standing = Standing { announced: true, unreachable, ..Standing::default() };
        let conditions = standing.conditions(None, &[], &at(1));
        assert_eq!(status(&conditions, "Ready"), ("False", "InterfaceIsPort"));
        assert_eq!(status(&conditions, "Programmed"), ("True", "Programmed"));
    }

    #[test]
    fn a_conflict_says_so_in_every_condition_it_touches() {
        let mut plan = Plan::default();
        plan.problems.insert("d/v".into(), vec![Problem::AddressConflict("eth1".into())]);
        let conditions = Standing::of("d/v", &plan, None, true).conditions(None, &[], &at(1));
        assert_eq!(status(&conditions, "AddressConflict"), ("True", "AddressConflict"));
        for kind in ["Ready", "Programmed", "Announced"] {
            assert_eq!(status(&conditions, kind), ("False", "AddressConflict"));
        }
    }

    #[test]
    fn a_claim_on_a_vip_that_is_in_place_is_told_and_the_vip_stays_ready() {
        let mut plan = Plan::default();
        let claim = Problem::ClaimedElsewhere([2, 0, 0, 0, 0, 9], "eth1".into());
        plan.problems.insert("d/v".into(), vec![claim]);
        let conditions = Standing::of("d/v", &plan, None, true).conditions(None, &[], &at(1));
        assert_eq!(status(&conditions, "AddressConflict"), ("True", "AddressConflict"));
        assert_eq!(status(&conditions, "Degraded"), ("True", "AddressConflict"));
        assert_eq!(status(&conditions, "Ready"), ("True", "Ready"));
    }

    #[test]
    fn a_condition_that_stays_keeps_its_time() {
        let placed = Standing { announced: true, ..Standing::default() };
        let first = placed.conditions(Some(1), &[], &at(1));
        assert_eq!(placed.conditions(Some(1), &first, &at(9)), first);
        let gone = Standing { unprogrammed: Some(("InterfaceDown".into(), String::new())), ..placed };
        let later = gone.conditions(Some(1), &first, &at(9));
        let time = |kind: &str| later.iter().find(|c| c.type_ == kind).unwrap().last_transition_time.clone();
        assert_eq!((time("Ready"), time("AddressConflict")), (at(9), at(1)));
    }

    #[test]
    fn a_strict_reverse_path_filter_degrades_and_does_not_unprogram() {
        let mut plan = Plan::default();
        plan.problems.insert("d/v".into(), vec![Problem::RpFilterStrict("eth1".into())]);
        let conditions = Standing::of("d/v", &plan, None, true).conditions(None, &[], &at(1));
        assert_eq!(status(&conditions, "Degraded"), ("True", "RpFilterStrict"));
        assert_eq!(status(&conditions, "Ready"), ("True", "Ready"));
    }
}
