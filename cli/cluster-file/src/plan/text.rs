//! A plan in words: how a machine differs from the file, the steps, and what the owner should know before agreeing.

use super::{Kind, Plan, Situation};
use crate::facts::Facts;
use crate::file::Role;
use crate::record::Progress;

const MAX_LISTED_OBJECTS: usize = 20;

/// What an installed member lacks, apart from the version. It is empty if the machine needs no restart.
pub(super) fn differences(situation: &Situation<'_>, index: usize, facts: &Facts) -> Vec<String> {
    let (wanted, mut differences) = (situation.record(index, facts), Vec::new());
    let mut add = |holds: bool, text: &str| differences.extend(holds.then(|| text.to_owned()));
    match facts.services.get(&wanted.role) {
        Some(service) => add(!service.is_active, "start it, because it is not running"),
        None => add(true, "install it again, with the data that it has"),
    }
    add(situation.needs_cluster_init(index, facts), "let other servers join it");
    let earlier = facts.record.as_ref().filter(|(record, _)| record.role == wanted.role);
    match earlier {
        None => add(facts.role().is_some(), "adopt this installation, and keep its other settings"),
        Some((record, progress)) => {
            add(*progress == Progress::Unfinished, "finish what an earlier run began");
            add(
                *progress == Progress::ChangedByHand,
                "apply the file again, because the unit was changed by hand",
            );
            let is_same_version = facts.version == situation.release.version;
            add(
                is_same_version && record.archive != wanted.archive,
                "install another build of the same version",
            );
            add(record.skip_checks != wanted.skip_checks, "change the checks that are skipped");
            for address in wanted.other_addresses.difference(&record.other_addresses) {
                add(true, &format!("add {address} to its certificate"));
            }
            if let Some(address) = wanted.address.as_ref().filter(|_| record.address != wanted.address) {
                let verb = if wanted.role == Role::Server { "serve" } else { "reach" };
                add(true, &format!("{verb} the API at {address}"));
            }
        }
    }
    let earlier = earlier.map(|(record, _)| record.settings.clone()).unwrap_or_default();
    for (key, values) in &wanted.settings {
        add(earlier.get(key) != Some(values), &format!("set {key} to {}", values.join(", ")));
    }
    for key in earlier.keys() {
        add(!wanted.settings.contains_key(key), &format!("unset {key}"));
    }
    differences
}

pub(super) fn warnings(situation: &Situation<'_>, plan: &Plan) -> Vec<String> {
    let (file, mut warnings) = (situation.file, situation.paths.warnings.clone());
    warnings.extend(without_effect(situation));
    if plan.start.iter().any(|it| it.kind == Kind::Restore) {
        warnings.extend(file.servers().filter(|&index| situation.facts[index].is_none()).map(|index| {
            format!(
                "if the server {} still has its disk, it has newer objects than the backup. To keep those, start it, \
                 and run `litek8s server recover` there instead",
                file.machines[index].name
            )
        }));
    }
    // A voter that is down is started first, and the quorum then has its spare vote again.
    let restores_spare_vote = file.voters() > 2
        && plan.installs().any(|it| situation.member(it.machine).is_some_and(|it| !it.live));
    for install in plan.installs() {
        let name = &file.machines[install.machine].name;
        let is_critical =
            situation.member(install.machine).is_some_and(|it| it.live && it.critical == Some(true));
        if install.kind == Kind::Update && is_critical && !restores_spare_vote {
            warnings.push(format!("the API pauses while {name} restarts; pods and their traffic go on"));
        }
        if situation.facts[install.machine].as_ref().is_some_and(|facts| facts.is_packaged) {
            warnings.push(format!(
                "{name} has litek8s from a package, and will run /usr/local/bin/litek8s instead; do not upgrade or \
                 remove that package"
            ));
        }
    }
    if file.voters() == 2 && plan.installs().any(|it| it.kind.needs_token() && situation.role(it).votes()) {
        warnings.push(
            "with two servers, the API stops when either one fails; add a third server or a witness".into(),
        );
    }
    let names = situation.state.iter().flat_map(|state| state.nodes.keys().chain(state.members.keys()));
    let unlisted: std::collections::BTreeSet<_> =
        names.filter(|name| file.position(name).is_none()).collect();
    warnings.extend(unlisted.into_iter().map(|name| {
        format!("{name} is in the cluster but not in the file, and is left alone; `litek8s cluster remove {name}` removes it")
    }));
    warnings
}

/// What 0.4.0 has accepted in a file although it changes nothing. Any other key without an effect is an error.
fn without_effect(situation: &Situation<'_>) -> Vec<String> {
    let roles = situation.file.unused_roles.iter();
    let mut warnings =
        Vec::from_iter(roles.map(|role| {
            format!("the settings under `{role}` apply to no machine, because none has that role")
        }));
    for (_, machine, facts) in situation.reachable() {
        let name = &machine.name;
        if machine.setting("strict-firewall").is_some() {
            warnings
                .push(format!("{name}: the setting `strict-firewall` has no effect since 0.5.0; remove it"));
        }
        let was_set = |key: &str| facts.record.as_ref().is_some_and(|(it, _)| it.settings.contains_key(key));
        for key in ["cluster-cidr", "service-cidr"] {
            if was_set(key) && machine.setting(key).is_none() {
                warnings
                    .push(format!("{name}: the cluster keeps its present range without the setting `{key}`"));
            }
        }
    }
    warnings
}

impl Plan {
    /// A line for each step, in their order.
    pub(crate) fn steps(&self, situation: &Situation<'_>) -> Vec<String> {
        let name = |index: usize| &situation.file.machines[index].name;
        let registries =
            self.registries.iter().map(|(index, it)| format!("{}: {}", name(*index), it.reason()));
        let mut steps = Vec::from_iter(registries);
        steps.extend(self.takes_snapshot.then(|| "take a snapshot of the cluster".to_owned()));
        for install in self.installs() {
            let mut reasons = install.reasons.clone();
            if let Some(facts) = &situation.facts[install.machine] {
                let external = situation.external_address(install, facts);
                reasons.extend(external.map(|it| {
                    format!("use {it}, which is on none of its interfaces, as its public address")
                }));
            }
            let paths = situation.paths.to_servers.iter().filter(|((from, _), _)| *from == install.machine);
            reasons.extend(paths.map(|((_, server), address)| {
                format!(
                    "reach {} at {address}, because {} does not lead there",
                    name(*server),
                    situation.addresses[*server]
                )
            }));
            let node_ip = situation.paths.node_ips.get(&install.machine);
            reasons.extend(
                node_ip.map(|it| format!("use {it} as its address, because the others reach it there")),
            );
            steps.push(format!("{}: {}", name(install.machine), reasons.join("; ")));
        }
        steps.extend(self.nodes.iter().map(|it| format!("{}: {}", name(it.machine), it.reasons.join("; "))));
        steps.extend(
            self.restores_claims
                .then(|| "restore the volumes whose data is on no node from their backups".into()),
        );
        steps.extend(
            self.confirms
                .then(|| "confirm that this cluster is the live one, so that its backups resume".into()),
        );
        steps.extend(self.objects.iter().take(MAX_LISTED_OBJECTS).map(|(_, step)| step.clone()));
        let unlisted = self.objects.len().saturating_sub(MAX_LISTED_OBJECTS);
        steps.extend((unlisted > 0).then(|| format!("create or change {unlisted} more objects")));
        steps.extend(self.only_starts().then(|| "plan the rest when the API answers".into()));
        steps
    }
}
