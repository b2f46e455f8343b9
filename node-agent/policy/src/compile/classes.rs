//! Divides all ports into classes for which the same rules hold, and gives each class its chains: one for each tier.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_crds::policy::{self, Action, Id, Policy, PolicyRef, PortRange, Protocol, Tier};
use litek8s_nft::{Chain, Rule, Verdict};

use super::digest;
use super::lane::{Cause, Lane};
use super::peers::{PeerSet, PeerSets, PeerUnion, SetKinds};

/// The classes of all pods that have the same policies.
pub(super) struct Profile {
    /// Single ports, and ranges that do not overlap each other. A single port counts before a range that has it.
    pub(super) ports: BTreeMap<PortRange, Verdict>,
    /// For all other ports and protocols.
    pub(super) others: Verdict,
    /// The denials that the classes lead to, each with the policy under which it is counted.
    pub(super) denials: BTreeMap<Cause, PolicyRef>,
    /// The chains of the classes, and the sets that those look up, by name.
    pub(super) chains: BTreeMap<String, Chain>,
    pub(super) sets: BTreeMap<String, PeerSet>,
}

impl Profile {
    /// `policies` are in the order in which they are asked.
    pub(super) fn compile(lane: Lane, policies: &[&Policy], kinds: &SetKinds) -> Self {
        let mut steps = Vec::new();
        for &policy in policies {
            for rule in lane.direction.rules(policy).into_iter().flatten() {
                steps.extend(Step::of(kinds, policy, rule));
            }
        }
        let mut isolating = policies.iter().filter(|policy| policy.tier == Tier::NetworkPolicy);
        let isolating = isolating.clone().find(|policy| policy.audit).or_else(|| isolating.next());
        let has_other_ports = |step: &Step<'_>| {
            step.domains.is_some() || step.rule.ports.as_ref().is_none_or(|ports| !ports.named.is_empty())
        };
        let mut classes = Classes {
            peers: PeerSets::new(lane, kinds),
            chains: BTreeMap::new(),
            lane,
            steps: &steps,
            unnumbered: (0..steps.len()).filter(|index| has_other_ports(&steps[*index])).collect(),
            isolating: isolating.map(|policy| &policy.source),
            known: BTreeMap::new(),
            denials: BTreeMap::new(),
        };
        let others = classes.class(BTreeSet::new());
        let ports =
            numbered(&steps).into_iter().map(|(range, steps)| (range, classes.class(steps))).collect();
        Self { ports, others, denials: classes.denials, chains: classes.chains, sets: classes.peers.used }
    }
}

/// A rule with its policy. Steps are known by their index.
struct Step<'a> {
    policy: &'a Policy,
    rule: &'a policy::Rule,
    /// The rule's set of domain names, if the step stands for that and not for the rule's other peers. Such a step tests
    /// the port before translation, so it is in every class.
    domains: Option<Id>,
}

impl<'a> Step<'a> {
    fn of(kinds: &SetKinds, policy: &'a Policy, rule: &'a policy::Rule) -> impl Iterator<Item = Self> {
        let sets = rule.peers.iter().flat_map(|peers| &peers.sets);
        let domains = sets.filter(|set| kinds.domains.contains(set)).copied().map(Some);
        domains.chain([None]).map(move |domains| Step { policy, rule, domains })
    }
}

/// The steps that list each port by its number.
fn numbered(steps: &[Step<'_>]) -> BTreeMap<PortRange, BTreeSet<usize>> {
    let mut listed = BTreeMap::<PortRange, BTreeSet<usize>>::new();
    let mut ranges = Vec::new();
    for (index, step) in steps.iter().enumerate().filter(|(_, step)| step.domains.is_none()) {
        for &range in step.rule.ports.iter().flat_map(|ports| &ports.ranges) {
            if range.first == range.last {
                listed.entry(range).or_default().insert(index);
            } else {
                ranges.push((range, index));
            }
        }
    }
    for protocol in Protocol::ALL {
        let own = ranges.iter().filter(|(range, _)| range.protocol == protocol);
        let bounds: BTreeSet<u32> =
            own.flat_map(|(range, _)| [range.first.into(), u32::from(range.last) + 1]).collect();
        for (first, behind) in bounds.iter().zip(bounds.iter().skip(1)) {
            if let (Ok(first), Ok(last)) = (u16::try_from(*first), u16::try_from(behind - 1)) {
                listed.entry(PortRange { protocol, first, last }).or_default();
            }
        }
    }
    for (part, steps) in &mut listed {
        let covers = |range: &PortRange| {
            range.protocol == part.protocol && range.first <= part.first && part.last <= range.last
        };
        steps.extend(ranges.iter().filter(|(range, _)| covers(range)).map(|(_, index)| *index));
    }
    listed.retain(|_, steps| !steps.is_empty());
    listed
}

struct Classes<'a> {
    peers: PeerSets<'a>,
    chains: BTreeMap<String, Chain>,
    lane: Lane,
    steps: &'a [Step<'a>],
    /// The steps that may match whatever the port: those for all ports, for named ports and for domain names.
    unnumbered: BTreeSet<usize>,
    /// The NetworkPolicy that isolates, if any does.
    isolating: Option<&'a PolicyRef>,
    known: BTreeMap<BTreeSet<usize>, Verdict>,
    denials: BTreeMap<Cause, PolicyRef>,
}

/// Consecutive steps with the same verdict, whose order does not matter: their peers, by the set of a named port that
/// has to match too.
type Run = (Verdict, BTreeMap<Option<Id>, PeerUnion>);

impl Classes<'_> {
    /// Where a connection goes whose port these steps list by its number.
    fn class(&mut self, numbered: BTreeSet<usize>) -> Verdict {
        if let Some(known) = self.known.get(&numbered) {
            return known.clone();
        }
        let below_admin = match self.isolating {
            Some(policy) => {
                let denied = self.deny(Cause::Isolation, policy);
                self.tier(Tier::NetworkPolicy, &numbered, denied)
            }
            None => self.tier(Tier::Baseline, &numbered, Verdict::Return),
        };
        let class = self.tier(Tier::Admin, &numbered, below_admin);
        self.known.insert(numbered, class.clone());
        class
    }

    /// Where a connection enters a tier. It goes on to `next` if no rule matches, or one passes.
    fn tier(&mut self, tier: Tier, numbered: &BTreeSet<usize>, next: Verdict) -> Verdict {
        let (steps, mut otherwise, mut runs) = (self.steps, next.clone(), Vec::<Run>::new());
        let indexes: Vec<usize> = numbered.union(&self.unnumbered).copied().collect();
        for index in indexes.into_iter().filter(|index| steps[*index].policy.tier == tier) {
            let Step { policy, rule, domains } = steps[index];
            let verdict = match rule.action {
                Action::Accept => Verdict::Return,
                Action::Deny => self.deny(Cause::Rule(policy.source.clone()), &policy.source),
                Action::Pass => next.clone(),
            };
            let named: Vec<Option<Id>> = match &rule.ports {
                _ if domains.is_some() => Vec::new(),
                Some(ports) if !numbered.contains(&index) => ports.named.iter().copied().map(Some).collect(),
                Some(_) | None if rule.peers.is_none() => {
                    otherwise = verdict;
                    break;
                }
                Some(_) | None => vec![None],
            };
            let mut peers = runs.pop_if(|run| run.0 == verdict).map(|run| run.1).unwrap_or_default();
            for set in named {
                peers.entry(set).or_default().add(rule.peers.as_ref(), self.lane.family);
            }
            if let Some(set) = domains {
                peers.entry(None).or_default().add_domains(set, rule.ports.as_ref());
            }
            runs.push((verdict, peers));
        }
        while runs.pop_if(|run| run.0 == otherwise).is_some() {}

        let mut rules = Vec::new();
        for (verdict, peers) in runs {
            for (named, peers) in peers {
                let alternatives = self.peers.matches(named, peers);
                rules.extend(
                    alternatives.into_iter().map(|matches| Rule::new(matches, [verdict.clone().into()])),
                );
            }
        }
        if rules.is_empty() {
            return otherwise;
        }
        rules.push(Rule::always(otherwise));
        let name = format!("class-{}", digest(&rules));
        self.chains.insert(name.clone(), Chain::regular(rules));
        Verdict::Goto(name)
    }

    fn deny(&mut self, cause: Cause, policy: &PolicyRef) -> Verdict {
        let verdict = Verdict::Goto(self.lane.denied(&cause));
        self.denials.insert(cause, policy.clone());
        verdict
    }
}
