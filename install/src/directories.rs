//! The record of an installation's directories. A directory that a flag names may hold other files too, so
//! `uninstall --delete-data` deletes only those that were empty or missing at the installation.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use litek8s_daemon::files::PRIVATE_FILE;
use serde::{Deserialize, Serialize};

use crate::machine::Machine;
use crate::service::{DATA_DIR, STATE_DIR, Service};

const FILE: &str = "/etc/litek8s/directories.json";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Directories {
    /// Those in which everything is ours.
    pub(crate) owned: BTreeSet<PathBuf>,
    pub(crate) data: BTreeSet<PathBuf>,
    /// Those of agents, with volumes in them.
    pub(crate) state: BTreeSet<PathBuf>,
}

impl Default for Directories {
    fn default() -> Self {
        let only = |path: &str| BTreeSet::from([PathBuf::from(path)]);
        Self { owned: only(DATA_DIR), data: only(DATA_DIR), state: only(STATE_DIR) }
    }
}

impl Directories {
    pub(crate) fn load(machine: &Machine) -> anyhow::Result<Self> {
        let Some(text) = machine.read_if_exists(FILE)? else { return Ok(Self::default()) };
        serde_json::from_str(&text)
            .with_context(|| format!("failed to read {FILE}; remove it if it is damaged"))
    }

    /// The defaults need no file.
    pub(crate) fn save(&self, machine: &Machine) -> anyhow::Result<()> {
        if *self == Self::default() {
            return Ok(());
        }
        machine.write(FILE, &serde_json::to_string_pretty(self)?, PRIVATE_FILE)
    }

    pub(crate) fn add(&mut self, service: &Service) {
        self.data.extend(service.data_dir.clone());
        self.state.extend(service.state_dir.clone());
    }

    /// Adds the directories of a service that is about to start, as ours if they have nothing in them.
    pub(crate) fn claim(&mut self, machine: &Machine, service: &Service) {
        self.add(service);
        for directory in service.data_dir.iter().chain(&service.state_dir) {
            let is_unused = machine.entries(directory).iter().all(|entry| entry.ends_with("lost+found"));
            // A directory such as /srv is empty on a new machine, and still not ours.
            let is_ours = !machine.exists(directory) || (is_unused && directory.components().count() > 2);
            if is_ours && !self.is_owned(directory) {
                self.owned.insert(directory.clone());
            }
        }
    }

    pub(crate) fn is_owned(&self, directory: &Path) -> bool {
        self.owned.iter().any(|owned| directory.starts_with(owned))
    }
}
