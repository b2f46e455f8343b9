//! What this machine remembers about a cluster that runs in a container. The files are in the user's state directory,
//! and only the user can read them, because they contain credentials.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use litek8s_daemon::{files, platform};
use serde::{Deserialize, Serialize};

use crate::container::Spec;
use crate::engine::Engine;
use crate::name::ClusterName;

/// The record of a cluster. Later versions read it too, so new fields need defaults.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) engine: Engine,
    /// `None` until `up` has finished once.
    pub(crate) connection: Option<Connection>,
    /// The file of `--kubeconfig`.
    pub(crate) kubeconfig_copy: Option<PathBuf>,
    /// The file that `--merge-kubeconfig` has changed: `down` may run with another environment.
    pub(crate) merged_into: Option<PathBuf>,
}

impl Record {
    pub(crate) fn new(engine: Engine) -> Self {
        Self { engine, connection: None, kubeconfig_copy: None, merged_into: None }
    }
}

/// How the forwarder reaches the container.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Connection {
    pub(crate) spec: Spec,
    /// The relay's password.
    pub(crate) password: String,
}

/// The directory of a cluster's files.
#[derive(Debug)]
pub(crate) struct Directory(PathBuf);

impl Directory {
    fn parent() -> Result<PathBuf> {
        Ok(platform::state_directory()
            .context("failed to find a directory for the cluster's files")?
            .join("dev"))
    }

    pub(crate) fn of(name: &ClusterName) -> Result<Self> {
        Ok(Self(Self::parent()?.join(name.as_str())))
    }

    /// The records of all clusters that can be read.
    pub(crate) fn records() -> Vec<Record> {
        let entries = Self::parent().ok().and_then(|parent| fs::read_dir(parent).ok());
        entries.into_iter().flatten().flatten().filter_map(|entry| Self(entry.path()).load()).collect()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.file("kubeconfig")
    }

    /// The kubeconfig that the user is told about.
    pub(crate) fn users_kubeconfig(&self) -> PathBuf {
        self.load().and_then(|record| record.kubeconfig_copy).unwrap_or_else(|| self.kubeconfig())
    }

    /// The logs of a cluster that did not come up. They lie beside the directory, which is removed with the cluster.
    pub(crate) fn failure_log(&self) -> PathBuf {
        self.0.with_extension("log")
    }

    /// The record, or `None` if it is missing or damaged. The next `up` then writes it again.
    pub(crate) fn load(&self) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.file("cluster.json")).ok()?).ok()
    }

    pub(crate) fn save(&self, record: &Record) -> Result<()> {
        write(&self.file("cluster.json"), &serde_json::to_vec_pretty(record)?)
    }

    /// Locks the file of this name until the returned value is dropped. Returns `None` if another process holds it.
    pub(crate) fn try_lock(&self, name: &str) -> Result<Option<File>> {
        let path = self.file(name);
        let lock = || -> io::Result<Option<File>> {
            files::private_directory(&self.0)?;
            let file = File::options().create(true).truncate(false).write(true).open(&path)?;
            match file.try_lock() {
                Ok(()) => Ok(Some(file)),
                Err(TryLockError::WouldBlock) => Ok(None),
                Err(TryLockError::Error(error)) => Err(error),
            }
        };
        lock().with_context(|| format!("failed to lock {}", path.display()))
    }

    /// Excludes other `up` and `down` commands.
    pub(crate) fn lock(&self) -> Result<File> {
        self.try_lock("lock")?
            .context("another command is working on this cluster: try again when it has finished")
    }

    /// Removes the record, the copy of the kubeconfig and the merged context. The forwarder notices that and exits.
    pub(crate) fn forget(&self, name: &ClusterName) -> Result<()> {
        let Some(record) = self.load() else { return Ok(()) };
        if let Some(path) = &record.merged_into {
            litek8s_command::contexts::remove(path, &name.context())?;
        }
        // The user may have replaced the copy by something else.
        let ours = fs::read(self.kubeconfig()).ok();
        let copy = record.kubeconfig_copy.filter(|copy| ours.is_some() && fs::read(copy).ok() == ours);
        copy.into_iter().chain([self.file("cluster.json")]).try_for_each(|path| remove_file(&path))
    }

    pub(crate) fn remove(&self) -> Result<()> {
        match fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("failed to remove {}", self.0.display())),
        }
    }
}

/// Writes a private file atomically.
pub(crate) fn write(path: &Path, content: &[u8]) -> Result<()> {
    files::write_private(path, content).with_context(|| format!("failed to write {}", path.display()))
}

/// A missing file is no error.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("failed to remove {}", path.display())),
    }
}
