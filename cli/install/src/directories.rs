//! The record of an installation's directories. A directory that a flag names may hold other files too, so
//! `uninstall --delete-data` deletes only those that were missing at the installation.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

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
    /// Those that flags have named, now or earlier.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) snapshots: BTreeSet<Snapshots>,
}

/// Where a server keeps its scheduled snapshots, and the file that opens them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Snapshots {
    pub(crate) directory: PathBuf,
    pub(crate) passphrase: PathBuf,
}

impl Snapshots {
    /// Those of a server without flags for them.
    pub(crate) fn in_data_dir(data_dir: &Path) -> Self {
        Self {
            directory: data_dir.join("snapshots"),
            passphrase: data_dir.join("secrets-encryption/snapshot-passphrase"),
        }
    }

    /// `None` unless a server's flags name one of the two.
    pub(crate) fn of_flags(service: &Service) -> Option<Self> {
        let default = Self::in_data_dir(service.data_dir.as_ref()?);
        let (directory, passphrase) =
            (service.snapshot_dir.clone(), service.snapshot_passphrase_file.clone());
        (directory.is_some() || passphrase.is_some()).then(|| Self {
            directory: directory.unwrap_or(default.directory),
            passphrase: passphrase.unwrap_or(default.passphrase),
        })
    }
}

impl Default for Directories {
    fn default() -> Self {
        let only = |path: &str| BTreeSet::from([PathBuf::from(path)]);
        Self {
            owned: only(DATA_DIR),
            data: only(DATA_DIR),
            state: only(STATE_DIR),
            snapshots: BTreeSet::new(),
        }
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
        self.snapshots.extend(Snapshots::of_flags(service));
    }

    /// Adds the directories of a service that is about to start, as ours if the service is to create them.
    pub(crate) fn claim(&mut self, machine: &Machine, service: &Service) {
        self.add(service);
        // The path of one that was moved away may get another use.
        self.owned.retain(|owned| owned.as_path() == Path::new(DATA_DIR) || machine.exists(owned));
        for directory in service.data_dir.iter().chain(&service.state_dir) {
            // An empty one, such as a new disk, may get other files later. `missing/..` will be one that exists.
            let is_plain = directory.components().all(|part| part != Component::ParentDir);
            let is_ours = is_plain && !machine.exists(directory);
            if is_ours && !self.is_owned(directory) {
                self.owned.insert(directory.clone());
            }
        }
    }

    pub(crate) fn is_owned(&self, directory: &Path) -> bool {
        self.owned.iter().any(|owned| directory.starts_with(owned))
    }
}
