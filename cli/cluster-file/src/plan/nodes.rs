//! The parts of a plan that restart nothing: the labels and taints of Nodes, and the nodes' registries.

use std::collections::BTreeSet;

use anyhow::{Result, bail};

use super::Situation;
use crate::facts::{Facts, RegistriesFile};
use crate::file::{self, Machine, NODE_LABEL, NODE_TAINT, Role, Settings, Taint};
use crate::state::Node;

/// How a Node differs from its machine's entry.
#[derive(Debug)]
pub(crate) struct NodeChange {
    pub(crate) machine: usize,
    pub(crate) reasons: Vec<String>,
    pub(crate) removed_labels: BTreeSet<String>,
    pub(crate) removed_taints: BTreeSet<Taint>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RegistriesChange {
    Write,
    /// The machine has a file that the owner wrote.
    Replace,
    Remove,
}

impl RegistriesChange {
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Write => "write its registries.yaml",
            Self::Replace => {
                "replace its registries.yaml, and keep the present one as registries.yaml.replaced"
            }
            Self::Remove => "remove its registries.yaml",
        }
    }
}

pub(super) fn changes(situation: &Situation<'_>) -> Vec<NodeChange> {
    let (new_node, no_settings) = (Node::default(), Settings::new());
    let changes = situation.file.machines.iter().enumerate().filter_map(|(index, machine)| {
        let facts = situation.facts[index].as_ref();
        let node = situation.state.and_then(|state| state.nodes.get(&machine.name));
        let record = facts.and_then(|facts| facts.record.as_ref());
        let earlier = record.map_or(&no_settings, |(record, _)| &record.settings);
        Some(change(index, machine, node.or(facts.map(|_| &new_node))?, earlier))
    });
    changes.filter(|change| !change.reasons.is_empty()).collect()
}

/// `earlier` has the settings that were last applied. Only they tell what `node-label` and `node-taint` of 0.4.0 have set.
fn change(index: usize, machine: &Machine, node: &Node, earlier: &Settings) -> NodeChange {
    let flagged =
        file::items(earlier, NODE_LABEL).filter_map(|pair| Some(pair.split_once('=')?.0.to_owned()));
    let ours = flagged.filter(|key| node.labels.contains_key(key)).chain(node.managed_labels.iter().cloned());
    let removed_labels = BTreeSet::from_iter(ours.filter(|key| !machine.labels.contains_key(key)));
    let flagged = file::items(earlier, NODE_TAINT).filter_map(|text| Taint::parse(text).ok());
    let ours = flagged.filter(|taint| node.taints.contains(taint)).chain(node.managed_taints.iter().cloned());
    let removed_taints = BTreeSet::from_iter(ours.filter(|taint| !machine.taints.contains(taint)));

    let labels = machine.labels.iter();
    let labels = labels
        .filter(|(key, value)| node.labels.get(*key) != Some(value) || !node.managed_labels.contains(*key));
    let taints =
        machine.taints.iter().filter(|it| !node.taints.contains(it) || !node.managed_taints.contains(it));
    let mut reasons = Vec::from_iter(labels.map(|(key, value)| format!("label it {key}={value}")));
    reasons.extend(removed_labels.iter().map(|key| format!("remove its label {key}")));
    reasons.extend(taints.map(|taint| format!("taint it {taint}")));
    reasons.extend(removed_taints.iter().map(|taint| format!("remove its taint {taint}")));
    NodeChange { machine: index, reasons, removed_labels, removed_taints }
}

/// Only nodes get the registries' credentials.
pub(super) fn registries(situation: &Situation<'_>) -> Vec<(usize, RegistriesChange)> {
    let changes = situation.reachable().filter_map(|(index, machine, facts)| {
        let change = match (situation.registries.filter(|_| machine.is_node()), &facts.registries) {
            (Some(wanted), RegistriesFile::Ours(present)) if wanted == present => return None,
            (Some(_), RegistriesFile::ByHand) => RegistriesChange::Replace,
            (Some(_), RegistriesFile::Missing | RegistriesFile::Ours(_)) => RegistriesChange::Write,
            (None, RegistriesFile::Ours(_)) => RegistriesChange::Remove,
            (None, RegistriesFile::Missing | RegistriesFile::ByHand) => return None,
        };
        Some((index, change))
    });
    changes.collect()
}

/// Refuses a change of `no-node` on an installed server, where it would have no effect.
pub(super) fn check_no_node(machine: &Machine, facts: &Facts) -> Result<()> {
    if machine.role != Role::Server || facts.role() != Some(Role::Server) {
        return Ok(());
    }
    let earlier = facts.record.as_ref().and_then(|(record, _)| record.settings.get("no-node"));
    let was_set = earlier.is_some_and(|values| values == &["true"]);
    match (machine.is_node(), was_set, facts.runs_agent()) {
        (false, false, true) => bail!(
            "`no-node` has no effect on a server that is a node already. Remove that setting, and keep pods away \
             with `taints`"
        ),
        (true, true, false) if machine.setting("node-dir").is_none() => bail!(
            "removing `no-node` does not make an installed server a node. Replace it with the settings `node-dir: \
             /var/lib/litek8s/agent`, `manage-firewall: true` and `manage-sysctls: true`"
        ),
        _ => Ok(()),
    }
}
