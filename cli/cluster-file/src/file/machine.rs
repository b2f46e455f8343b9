//! One machine of the cluster file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::yaml::null_as_default;
use serde::Deserialize;

use super::Role;
use super::settings::{self, Settings, WrittenSettings};
use super::syntax::{check_destination, is_label, is_node_name};
use super::taint::Taint;

/// The agent's flags for the labels and the taints of its Node.
pub(crate) const NODE_LABEL: &str = "node-label";
pub(crate) const NODE_TAINT: &str = "node-taint";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) ssh: String,
    pub(crate) jump: Option<String>,
    pub(crate) role: Role,
    pub(crate) address: Option<String>,
    /// From `labels` and from the setting `node-label`.
    pub(crate) labels: BTreeMap<String, String>,
    /// From `taints` and from the setting `node-taint`.
    pub(crate) taints: BTreeSet<Taint>,
    /// Its role's settings, overridden by its own. `node-taint` has all taints, so that a new Node has them before any
    /// pod is scheduled.
    pub(crate) settings: Settings,
    pub(crate) skip_checks: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct WrittenMachine {
    pub(super) name: String,
    ssh: String,
    jump: Option<String>,
    pub(super) role: Role,
    address: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    labels: BTreeMap<String, Option<String>>,
    #[serde(default, deserialize_with = "null_as_default")]
    taints: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    settings: WrittenSettings,
    #[serde(default, deserialize_with = "null_as_default")]
    skip_checks: Vec<String>,
}

impl Machine {
    /// `shared` has the settings of its role.
    pub(super) fn new(written: WrittenMachine, shared: Option<&WrittenSettings>) -> Result<Self> {
        written.check_names()?;
        let mut settings = Settings::new();
        for (key, value) in shared.into_iter().flatten().chain(&written.settings) {
            settings.insert(
                key.clone(),
                settings::parse(key, value).with_context(|| format!("settings: {key}"))?,
            );
        }
        if !written.taints.is_empty() {
            settings.entry(NODE_TAINT.to_owned()).or_default().extend(written.taints);
        }
        settings.retain(|_, values| !values.is_empty());
        let (labels, taints) = (labels(written.labels, &settings)?, taints(&settings)?);
        let WrittenMachine { name, ssh, jump, role, address, mut skip_checks, .. } = written;
        skip_checks.sort();
        let machine = Self { name, ssh, jump, role, address, labels, taints, settings, skip_checks };
        if let Some(value) = machine.setting("no-node") {
            ensure!(role == Role::Server, "only a server has the setting `no-node`");
            ensure!(matches!(value, "true" | "false"), "settings: no-node: expected true or false");
        }
        ensure!(
            machine.is_node() || (machine.labels.is_empty() && machine.taints.is_empty()),
            "only a node has labels and taints, and this machine runs no pods"
        );
        Ok(machine)
    }

    /// Whether a new installation makes it a node.
    pub(crate) fn is_node(&self) -> bool {
        self.role != Role::Witness && self.setting("no-node") != Some("true")
    }

    pub(crate) fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key)?.first().map(String::as_str)
    }
}

impl WrittenMachine {
    fn check_names(&self) -> Result<()> {
        ensure!(
            is_node_name(&self.name),
            "a name has at most 63 lowercase letters, digits, `-` and `.`, and begins and ends with a letter or digit"
        );
        check_destination(&self.ssh).context("ssh")?;
        for hop in self.jump.iter().flat_map(|jump| jump.split(',')) {
            check_destination(hop).context("jump")?;
        }
        if let Some(address) = &self.address {
            ensure!(self.role == Role::Server, "only a server has an `address`");
            ensure!(
                address.parse::<IpAddr>().is_ok() || litek8s_command::is_name(&address.to_lowercase()),
                "address: expected an IP address or a DNS name, without a port"
            );
        }
        Ok(())
    }
}

/// A label without a value has the empty one, as the roles of nodes do.
fn labels(
    written: BTreeMap<String, Option<String>>,
    settings: &Settings,
) -> Result<BTreeMap<String, String>> {
    let mut labels =
        BTreeMap::from_iter(written.into_iter().map(|(key, value)| (key, value.unwrap_or_default())));
    for pair in settings::items(settings, NODE_LABEL) {
        let (key, value) = pair.split_once('=').context("settings: node-label: expected KEY=VALUE")?;
        if labels.insert(key.to_owned(), value.to_owned()).is_some_and(|other| other != value) {
            bail!("the label {key} has two values, in `labels` or in the setting `node-label`: keep one");
        }
    }
    for (key, value) in &labels {
        ensure!(is_label(key, value), "`{key}: {value}` is not a valid Kubernetes label");
    }
    Ok(labels)
}

fn taints(settings: &Settings) -> Result<BTreeSet<Taint>> {
    let mut taints = BTreeSet::<Taint>::new();
    for text in settings::items(settings, NODE_TAINT) {
        let taint = Taint::parse(text)?;
        if let Some(other) = taints.iter().find(|other| other.collides_with(&taint)) {
            bail!("the taints {other} and {taint} have the same key and effect: keep one");
        }
        taints.insert(taint);
    }
    Ok(taints)
}
