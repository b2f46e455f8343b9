//! The VIP controller's decision. It uses no clock, no network and no unordered map: the same inputs give the same
//! decision.

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use litek8s_crds::{VipService, WantedMove};

use super::allocate::Allocator;
use super::allocations::InUse;
use super::assignment::{ServicePlacement, Totals, Why};
use super::changes::{self, Changes};
use super::decision::{Action, Decision, Plan, StatusChanges};
use super::egress::{self, Exit};
use super::grants::{Grants, Listed};
use super::groups::{self, Group};
use super::marks::{Ledger, Slot, Slots};
use super::mdns::Names;
use super::memory::Memory;
use super::networks::Networks;
use super::note::{Note, NoteKind, Subject};
use super::pool::{self, Taken};
use super::{config, endpoints, guard, names, networks, outside, release, report, successors};
use crate::cidr;
use crate::runtime::later;
use crate::runtime::outage::Outage;
use crate::vip::inputs::detection::DETECTING;
use crate::vip::inputs::{Inputs, Service};
use crate::vip::refusal::Refusal;

/// How long a new Service may lack an EndpointSlice before an Event says that it has no endpoint.
const SLICE_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);

/// Decides on which node every VIP belongs, and returns the changes that lead there.
pub fn decide(inputs: &Inputs, memory: &Memory) -> Plan {
    let trials = memory.trials.observe(inputs);
    let mut inputs = pool::give(inputs, memory, &trials);
    let (given, trials) = (pool::given(&inputs), trials.start(&inputs, &memory.given));
    trials.withhold(&mut inputs);
    let inputs = &*inputs;
    let judged = config::judge(inputs);
    let networks = networks::judge(inputs, memory);
    let mut services: Vec<&Service> = inputs.services.iter().collect();
    services.sort_by_key(|service| (service.created, &service.key));
    let grants = Grants::new(inputs, &services, &networks, judged.active.is_some(), memory);
    let memory = &*memory.inherit(&grants.inherited);
    let groups = Group::all(&grants);
    let listed = Vec::from_iter(services.into_iter().map(|service| (service, grants.of(service))));
    let allocations = memory.allocations.next(inputs, &in_use(&listed, &networks));
    let (names, name_owners) = Names::decide(inputs, &listed, &networks, &memory.name_owners);
    let mut placements: Vec<ServicePlacement<'_>> = listed
        .into_iter()
        .map(|(service, listed)| ServicePlacement::new(service, endpoints::count(service), listed))
        .collect();
    groups::add_placements(&mut placements, &groups);

    let mut allocator = Allocator {
        now: inputs.now,
        config: judged.active.as_ref(),
        nodes: inputs.nodes.iter().map(|node| (node.name.as_str(), node)).collect(),
        agents: &inputs.agents,
        memory,
        next: Memory::default(),
        totals: Totals::default(),
        wake: None,
    };
    for address in inputs.addresses.iter().filter(|address| !address.managed) {
        allocator.totals.add(&address.spec.node);
    }
    allocator.run(inputs, &mut placements);
    number(inputs, &mut placements);
    let ledger = slots(inputs, judged.active.as_ref().map(|config| &config.slots), &mut placements);
    let successors = successors::changes(inputs, &allocator, &placements, ledger);
    let lost_advertisers = successors::lost_advertisers(inputs, &successors);

    let mut services = report::services(inputs, &placements, &allocator);
    for service in &mut services {
        service.verdict.message += &names.remarks(&service.key, &service.uid);
    }
    let mut config = inputs.config.as_ref().map(|input| report::config(input, &judged));
    if let Some(config) = &mut config {
        outside::report(inputs, placements.iter().map(|placement| placement.service), &mut services, config);
    }
    let taken = Taken::new(inputs, &networks);
    let networks =
        inputs.networks.iter().map(|input| report::network(input, &networks, inputs, &taken)).collect();
    let Allocator { mut next, wake, .. } = allocator;
    let (probes, wake) = (trials.probes(inputs), wake.into_iter().chain(trials.deadline()).min());
    (next.given, next.trials, next.allocations, next.name_owners) = (given, trials, allocations, name_owners);
    let releases = release::decide(inputs, memory, &mut next);
    let changes = changes::compare(inputs, &placements, &releases.gone, memory, &mut next);
    let Changes { actions: changed, stay } = changes;
    let mut actions = guard::changes(inputs);
    actions.extend(releases.actions);
    actions.extend(changed);
    actions.extend(freed(inputs));
    actions.extend(mappings(inputs, &placements, &stay, &next));
    for action in &mut actions {
        if let Action::Create { address, .. } = action {
            names.annotate(address);
        }
    }
    let mut decision = Decision {
        actions,
        notes: releases.notes,
        config,
        networks,
        services,
        wake: wake.into_iter().chain(releases.wake).chain(inputs.silence).min(),
        memory: next,
    };
    decision.networks.sort_by(|a, b| a.name.cmp(&b.name));
    notes(inputs, &placements, &names, memory, &mut decision);
    let statuses = StatusChanges { successors, lost_advertisers, outages: outages(inputs, &stay) };
    let vips = placements.iter().flat_map(|placement| &placement.vips);
    let by_uid = vips.filter_map(|vip| Some((vip.grant?.object?.uid.clone(), vip.rule?)));
    Plan { decision, rules: by_uid.collect(), statuses, sharers: groups::sharers(&placements), probes, names }
}

/// The addresses that Services have, with or without a node, by name of each VipNetwork in force.
fn in_use<'a>(
    listed: &[(&'a Service, Vec<Listed<'_>>)],
    networks: &Networks<'a>,
) -> BTreeMap<&'a str, InUse<'a>> {
    let mut all = BTreeMap::from_iter(networks.enabled.keys().map(|name| (*name, InUse::new())));
    for &(service, ref listed) in listed {
        let granted = listed.iter().filter(|one| matches!(one.grant, Ok(_) | Err(Refusal::NoConfig)));
        for ip in granted.filter_map(|one| cidr::address(&one.text)) {
            if let Some(used) = networks.of(ip).and_then(|network| all.get_mut(network.input.name.as_str())) {
                used.insert((ip, &service.key));
            }
        }
    }
    all
}

/// The outages that have to replace a node's report that a VIP is in place, by UID of the VipAddress.
fn outages(inputs: &Inputs, stay: &BTreeMap<&str, &Service>) -> BTreeMap<String, Outage> {
    let changed = inputs.addresses.iter().filter_map(|address| {
        let outage = inputs.agents.of(&address.spec.node).outage?;
        let is_outdated = address.was_ready() && address.recorded_outage != Some(outage);
        (is_outdated && stay.contains_key(address.uid.as_str())).then(|| (address.uid.clone(), outage))
    });
    changed.collect()
}

/// Assigns the lowest free index of its Service to each new assignment. The index is part of the VipAddress's name.
fn number(inputs: &Inputs, placements: &mut [ServicePlacement<'_>]) {
    let foreign = changes::foreign_names(inputs);
    let mut by_service: BTreeMap<&VipService, (BTreeSet<u32>, Vec<_>)> = BTreeMap::new();
    for placement in placements {
        let service = &placement.service.key;
        for vip in &mut placement.vips {
            let Ok(assignment) = &mut vip.outcome else { continue };
            let object = vip.grant.and_then(|grant| grant.object);
            if let Some(inherited) = object.filter(|object| object.spec.service != *service) {
                // Its node serves the VIP under the old name until the new VipAddress exists.
                by_service.entry(&inherited.spec.service).or_default().0.insert(inherited.spec.index);
                assignment.index = None;
            }
            by_service.entry(service).or_default().1.push((object.is_none(), assignment));
        }
    }
    for (service, (mut used, mut assignments)) in by_service {
        let there = foreign.get(service.namespace.as_str()).into_iter().flatten();
        used.extend(there.filter_map(|name| names::index(&service.name, name)));
        // An index that is only intended may come from another Service, and gives way to one that is in use.
        assignments.sort_by_key(|(is_intended, _)| *is_intended);
        for (_, assignment) in &mut assignments {
            assignment.index = assignment.index.filter(|&index| used.insert(index));
        }
        let mut free = 1..;
        for (_, assignment) in assignments {
            if assignment.index.is_none() {
                assignment.index = free.by_ref().find(|&index| used.insert(index));
            }
        }
    }
}

/// Assigns a mark, a route table and a rule priority to each assignment, unique on its node. Assignments that already
/// have theirs keep them.
fn slots(inputs: &Inputs, slots: Option<&Slots>, placements: &mut [ServicePlacement<'_>]) -> Ledger {
    let mut ledger = Ledger::default();
    for address in inputs.addresses.iter().filter(|address| !address.managed) {
        ledger.take(&address.spec.node, Slot::from(&address.spec));
    }
    let Some(slots) = slots else { return ledger };
    let mut missing = Vec::new();
    for (number, placement) in placements.iter_mut().enumerate() {
        for (position, vip) in placement.vips.iter_mut().enumerate() {
            let object = vip.grant.and_then(|grant| grant.object);
            let Ok(assignment) = &mut vip.outcome else { continue };
            if assignment.why == Why::Frozen {
                assignment.slot.map(|slot| ledger.take(&assignment.node, slot));
                continue;
            }
            let stays = object.is_none_or(|object| object.spec.node == assignment.node);
            let kept = assignment
                .slot
                .filter(|&slot| stays && slots.allows(slot) && ledger.take(&assignment.node, slot));
            if kept.is_none() {
                missing.push((number, position));
            }
        }
    }
    for (placement, position) in missing {
        let vip = &mut placements[placement].vips[position];
        let Ok(assignment) = &mut vip.outcome else { continue };
        match ledger.give(slots, &assignment.node, assignment.slot) {
            Some(slot) => assignment.slot = Some(slot),
            None => vip.outcome = Err(Refusal::NodeFull),
        }
    }
    ledger
}

/// Removes the startup taint from nodes whose agent is ready.
fn freed(inputs: &Inputs) -> impl Iterator<Item = Action> {
    inputs
        .nodes
        .iter()
        .filter_map(|node| Some(Action::Untaint { node: node.name.clone(), freed: node.freed.clone()? }))
}

/// Updates the pods mapped to the VIPs that stay, and the moves wanted for these VIPs, where either differs from the
/// VipAddress.
fn mappings(
    inputs: &Inputs,
    placements: &[ServicePlacement<'_>],
    stay: &BTreeMap<&str, &Service>,
    next: &Memory,
) -> Vec<Action> {
    let mut exits = Vec::new();
    for placement in placements {
        for &service in placement.members.iter().filter(|member| member.egress) {
            let objects = placement.vips.iter().filter_map(|vip| vip.grant?.object);
            let staying =
                objects.filter(|one| one.spec.egress_enabled && stay.contains_key(one.uid.as_str()));
            exits.extend(staying.map(|address| Exit { service, address }));
        }
    }
    exits.sort_by_key(|exit| (exit.service.created, &exit.service.key));
    let mapped = egress::map(&exits);
    let mut actions: Vec<(String, Action)> = Vec::new();
    for address in inputs.addresses.iter().filter(|address| stay.contains_key(address.uid.as_str())) {
        let endpoints = mapped.get(address.uid.as_str()).cloned().unwrap_or_default();
        let wanted = next.wanted(address);
        // The API stores these times in whole seconds.
        let stored = |wanted: &WantedMove| (wanted.node.clone(), wanted.since.0.as_second());
        if endpoints != address.endpoints
            || wanted.as_ref().map(stored) != address.wanted.as_ref().map(stored)
        {
            let action = Action::Map {
                namespace: address.namespace.clone(),
                name: address.name.clone(),
                uid: address.uid.clone(),
                endpoints,
                wanted,
            };
            actions.push((format!("{}/{}", address.namespace, address.name), action));
        }
    }
    actions.sort_by(|a, b| a.0.cmp(&b.0));
    actions.into_iter().map(|(_, action)| action).collect()
}

/// Adds an Event for each problem whose reason is new. A problem that several nodes report is one Event, when the first
/// node reports it; the condition names all of them.
fn notes(
    inputs: &Inputs,
    placements: &[ServicePlacement<'_>],
    names: &Names,
    memory: &Memory,
    decision: &mut Decision,
) {
    let mut found: Vec<(String, String, Note)> = Vec::new();
    for placement in placements {
        let due = later(placement.service.created, SLICE_TIMEOUT);

        for vip in &placement.vips {
            let Err(refusal) = &vip.outcome else { continue };
            if matches!(refusal, Refusal::NoReadyEndpoint(_))
                && placement.service.lacks_slice
                && inputs.now < due
            {
                decision.wake = decision.wake.into_iter().chain([due]).min();
                continue;
            }
            let message = format!("{}: {}", vip.text, placement.describe(vip, refusal));
            for member in &placement.members {
                let note = Note {
                    subject: Subject::Service(member.key.clone(), member.uid.clone()),
                    kind: refusal.note(),
                    message: message.clone(),
                };
                found.push((vip.text.clone(), message.clone(), note));
            }
        }
    }
    for service in &inputs.services {
        found.extend(pool::not_restored(service).map(|(previous, given)| {
            let message = format!(
                "the Service gets {given}, because its previous address {previous} is in use or in none of its \
                 pools; update the port forwardings and DNS records that lead to it"
            );
            let subject = Subject::Service(service.key.clone(), service.uid.clone());
            (previous.to_string(), message.clone(), Note { subject, kind: NoteKind::VipConflict, message })
        }));
    }
    found.extend(names.notes().map(|note| (note.message.clone(), String::new(), note)));
    for network in decision.networks.iter().filter(|network| network.ready.reason != DETECTING) {
        let (kind, verdict, word) = match (network.ready.good, network.degraded.good) {
            (false, _) => (NoteKind::NetworkDisabled, &network.ready, &network.ready.message),
            (true, true) => (NoteKind::NetworkDegraded, &network.degraded, &network.degraded.reason),
            (true, false) => continue,
        };
        let subject = Subject::Network(network.name.clone(), network.uid.clone());
        found.push((String::new(), word.clone(), Note { subject, kind, message: verdict.message.clone() }));
    }
    if let (Some(input), Some(report)) = (&inputs.config, &decision.config) {
        let problem = match (report.verdict.good, report.degraded.good) {
            (false, _) => Some((NoteKind::ConfigRefused, &report.verdict)),
            (true, true) => Some((NoteKind::ConfigDegraded, &report.degraded)),
            (true, false) => None,
        };
        found.extend(problem.map(|(kind, verdict)| {
            let subject = Subject::Config(input.uid.clone());
            let message = verdict.message.clone();
            (String::new(), message.clone(), Note { subject, kind, message })
        }));
    }
    for (about, word, note) in found {
        let key = (note.subject.clone(), about);
        let before = memory.reported.get(&key) == Some(&word);
        decision.memory.reported.insert(key, word);
        if !before {
            decision.notes.push(note);
        }
    }
}

#[cfg(test)]
mod tests;
