//! The maps that lead from a pod and port to a class, and from a denial to the chain that counts it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use litek8s_crds::policy::{Policy, PolicyRef};
use litek8s_kernel::LOG_CHAIN_PREFIX;
use litek8s_nft::{Chain, CtStatus, Datum, Family, Field, Rule, Selector, Set, Statement, Test, Verdict};

use super::classes::Profile;
use super::lane::{Cause, Lane};
use super::profiles::Profiles;
use super::{Builder, DropSite, digest};
use crate::view::{Direction, Subject, protocol_number};

impl Builder<'_> {
    /// Adds a lane with all its pods. Returns whether it has any.
    pub(super) fn lane(&mut self, lane: Lane, profiles: &mut Profiles, earlier: &mut Profiles) -> bool {
        let view = self.view;
        let policy = |index: &usize| view.rules.policies.get(*index);
        let takes_part =
            |policy: &Policy| (lane.audit || !policy.audit) && lane.direction.rules(policy).is_some();
        let mut by_policies = BTreeMap::<Vec<usize>, Vec<(IpAddr, &Subject)>>::new();
        for (&address, subject) in view.subjects.iter().filter(|(pod, _)| Family::of(**pod) == lane.family) {
            let indexes: Vec<usize> = subject
                .policies
                .iter()
                .copied()
                .filter(|index| policy(index).is_some_and(takes_part))
                .collect();
            if indexes.iter().filter_map(policy).any(|policy| policy.audit == lane.audit) {
                by_policies.entry(indexes).or_default().push((address, subject));
            }
        }
        if by_policies.is_empty() {
            return false;
        }

        let api = self.api_rule(lane, by_policies.values().flatten().copied());
        let by_port = [Field::Address(lane.family), Field::Protocol, Field::Port];
        let (mut ports, mut ranges) = (Vec::new(), Vec::new());
        let mut others = Set::verdict_map([Field::Address(lane.family)]);
        for (indexes, pods) in by_policies {
            let Some(&(first, _)) = pods.first() else { continue };
            let profile = profiles.add(lane, first, indexes, earlier);
            self.classes(profile, lane.family);
            for (address, subject) in pods {
                for (range, class) in &profile.ports {
                    let map = if range.first == range.last { &mut ports } else { &mut ranges };
                    let protocol = Datum::Protocol(protocol_number(range.protocol));
                    let key = vec![address.into(), protocol, Datum::Ports(range.first, range.last)];
                    map.push((key, class.clone().into()));
                }
                others.put([address.into()], profile.others.clone());
                for (cause, policy) in &profile.denials {
                    let counter = self.drop_site(lane, subject, policy);
                    self.denials(lane, cause).put([address.into()], Verdict::Goto(counter));
                }
            }
        }

        // Each pod's elements are in order already, so collecting them is faster than inserting each.
        let [ports, ranges] = [ports, ranges]
            .map(|elements| Set { elements: elements.into_iter().collect(), ..Set::verdict_map(by_port) });
        let with_port = vec![lane.pod(), Selector::Protocol, Selector::DestinationPort];
        let maps = [
            ("ports", with_port.clone(), ports),
            ("ranges", with_port, ranges.interval()),
            ("pods", vec![lane.pod()], others),
        ];
        let rules = maps.map(|(stem, key, map)| {
            let name = format!("{lane}-{stem}");
            self.table.sets.insert(name.clone(), map);
            Rule::always(Statement::VerdictMap(key, name))
        });
        self.table.chains.insert(lane.to_string(), Chain::regular(api.into_iter().chain(rules)));
        true
    }

    /// Adds the chains of a profile and their sets, unless another profile has added them.
    fn classes(&mut self, profile: &Profile, family: Family) {
        for (name, chain) in &profile.chains {
            self.table.chains.entry(name.clone()).or_insert_with(|| chain.clone());
        }
        for (name, set) in &profile.sets {
            self.table.sets.entry(name.clone()).or_insert_with(|| set.fill(self.view, family));
        }
    }

    /// The rule that judges these pods' connections to the Service `kubernetes`, by what they dialled and not by where the
    /// node sends them. The verdict depends only on the pod, so it is computed here. `None` if the lane needs no such rule.
    fn api_rule<'a>(
        &mut self,
        lane: Lane,
        pods: impl Iterator<Item = (IpAddr, &'a Subject)>,
    ) -> Option<Rule> {
        let view = self.view;
        let frontends: Vec<_> = view
            .api_frontends()
            .filter(|(address, _)| lane.direction == Direction::Egress && Family::of(*address) == lane.family)
            .filter_map(|(address, port)| Some((address, port?)))
            .collect();
        if frontends.is_empty() {
            return None;
        }
        let key = vec![
            lane.pod(),
            Selector::OriginalDestination(lane.family),
            Selector::Protocol,
            Selector::OriginalDestinationPort,
        ];
        let mut verdicts = Set::verdict_map(Vec::from_iter(key.iter().map(|selector| selector.field())));
        for (pod, subject) in pods {
            let verdict = match view.api_denial(pod, lane.audit) {
                Some(policy) => Verdict::Goto(self.drop_site(lane, subject, &policy.source)),
                None => Verdict::Return,
            };
            for &(address, port) in &frontends {
                let protocol = Datum::Protocol(protocol_number(port.protocol));
                verdicts
                    .put([pod.into(), address.into(), protocol, Datum::port(port.number)], verdict.clone());
            }
        }
        let name = format!("{lane}-api");
        self.table.sets.insert(name.clone(), verdicts);
        Some(Rule::new([Test::CtStatus(CtStatus::DNAT).into()], [Statement::VerdictMap(key, name)]))
    }

    /// The map from pods to their counters for denials of this cause.
    fn denials(&mut self, lane: Lane, cause: &Cause) -> &mut Set {
        let name = lane.denied(cause);
        self.table.chains.entry(name.clone()).or_insert_with(|| {
            let count = Rule::always(Statement::VerdictMap(vec![lane.pod()], name.clone()));
            Chain::regular([count].into_iter().chain(drop_rule(lane)))
        });
        self.table.sets.entry(name).or_insert_with(|| Set::verdict_map([Field::Address(lane.family)]))
    }

    /// Adds the chain that counts, logs and drops a pod's packets on behalf of a policy. Both families share it.
    fn drop_site(&mut self, lane: Lane, subject: &Subject, policy: &PolicyRef) -> String {
        let id = digest([subject.uid.as_str(), lane.direction.name(), &policy.to_string()]);
        let name = format!("{}-{id}", if lane.audit { "audit" } else { "drop" });
        let mut count = Rule::always(Statement::Counter);
        if self.log {
            let log = format!("{LOG_CHAIN_PREFIX}{name}");
            self.table.chains.insert(log.clone(), Chain::default());
            count.statements.push(Verdict::Jump(log).into());
        }
        self.table.chains.insert(name.clone(), Chain::regular([count].into_iter().chain(drop_rule(lane))));
        let site = DropSite {
            namespace: subject.namespace.clone(),
            pod: subject.name.clone(),
            direction: lane.direction,
            policy: policy.clone(),
            audit: lane.audit,
        };
        self.sites.insert(name.clone(), site);
        name
    }
}

fn drop_rule(lane: Lane) -> Option<Rule> {
    (!lane.audit).then(|| Rule::always(Verdict::Drop))
}
