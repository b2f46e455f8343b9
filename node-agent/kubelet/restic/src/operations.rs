//! The commands of restic that read or maintain a repository. Those that only read take no lock, so they work on a
//! repository that is full, locked or read-only.

use std::fs::File;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_protocol::backup::{Failure, Reason, Snapshot, Tags, snapshot};
use serde::Deserialize;

use crate::diagnosis::Diagnosis;
use crate::restic::Restic;

/// The snapshots in one command line.
pub(crate) const MAX_IDS: usize = 1000;
const ID_DIGITS: usize = 64;

#[derive(Deserialize)]
struct Listed {
    id: String,
    time: Time,
    tree: String,
    #[serde(default)]
    original: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl Restic {
    /// The major and minor version.
    pub fn version(&self) -> Result<(u32, u32), Failure> {
        self.find(&["version"], |line| {
            let mut numbers = line.strip_prefix("restic ")?.split('.').map(str::parse);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        })
    }

    /// The repository's ID.
    pub fn id(&self) -> Result<String, Failure> {
        self.find(&["cat", "config", "--no-lock"], |line| {
            Some(line.strip_prefix(r#""id":"#)?.split('"').nth(1)?.to_owned())
        })
    }

    /// Creates the repository. restic refuses if there is one.
    pub fn init(&self) -> Result<(), Failure> {
        self.run(&["init"])
    }

    /// Writes and removes a shared lock, which shows that the storage accepts files.
    pub fn try_lock(&self) -> Result<(), Failure> {
        self.run(&["cat", "config"])
    }

    /// The snapshots of litek8s, the oldest first.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>, Failure> {
        let listed: Vec<Listed> = self
            .find(&["snapshots", "--json", "--no-lock", "--tag", snapshot::OURS], |line| {
                serde_json::from_str(line).ok()
            })?;
        let ours = listed.into_iter().filter_map(|Listed { id, time, tree, original, tags }| {
            Some(Snapshot { id, time, tree, original, tags: Tags::parse(&tags)? })
        });
        let mut snapshots: Vec<Snapshot> = ours.collect();
        snapshots.sort_by_key(|snapshot| snapshot.time.0);
        Ok(snapshots)
    }

    /// Writes the file at `path` of a snapshot to `target`.
    pub fn dump(&self, id: &str, path: &str, target: File) -> Result<(), Failure> {
        let mut command = self.command(["dump", "--no-lock", "--", id, path]);
        command.stdout = Some(target);
        command.run(&mut |_| Ok(()))
    }

    /// The IDs of the repository's files of one kind, such as `packs`.
    pub(crate) fn list(&self, kind: &str) -> Result<Vec<String>, Failure> {
        let mut ids = Vec::new();
        self.command(["list", "--no-lock", kind]).run(&mut |line| {
            if line.len() == ID_DIGITS && line.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                ids.push(line.to_owned());
            }
            Ok(())
        })?;
        Ok(ids)
    }

    /// Removes snapshots. One that is gone already is no error.
    pub fn forget(&self, ids: &[String]) -> Result<(), Failure> {
        ids.chunks(MAX_IDS).try_for_each(|ids| {
            self.run(&["forget", "--"].into_iter().chain(ids.iter().map(String::as_str)).collect::<Vec<_>>())
        })
    }

    /// Frees the data that no snapshot uses.
    pub fn prune(&self) -> Result<(), Failure> {
        match self.run(&["prune"]) {
            // Repacking needs space before it frees any.
            Err(failure) if failure.reason == Reason::Full => {
                self.unlock().and_then(|()| self.run(&["prune", "--max-repack-size=0"]))
            }
            result => result,
        }
    }

    /// Removes the locks that nobody has refreshed for 30 minutes, and those that runs with this host name have left.
    pub fn unlock(&self) -> Result<(), Failure> {
        let mut command = self.command(["unlock"]);
        // restic probes a lock's process with SIGHUP, and after a reboot that PID is another program's.
        command.namespaces.own_pids = self.hostname.is_some();
        command.run(&mut |_| Ok(()))
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Result<(), Failure> {
        self.command(arguments).run(&mut |_| Ok(()))
    }

    /// The first line that `parse` takes.
    fn find<T>(&self, arguments: &[&str], parse: impl Fn(&str) -> Option<T>) -> Result<T, Failure> {
        let mut found = None;
        self.command(arguments).run(&mut |line| {
            // restic lists the others if it fails to load a snapshot, and an older one would pass for the newest.
            if line.contains("load snapshot")
                && let Some(failure) = Diagnosis::new(&self.access).classify(&[line])
                && failure.reason == Reason::Unreachable
            {
                return Err(failure);
            }
            found = found.take().or_else(|| parse(line));
            Ok(())
        })?;
        found.ok_or_else(|| {
            Failure::new(
                Reason::Failed,
                format!("failed to parse the output of `restic {}`", arguments.join(" ")),
            )
        })
    }
}
