//! `litek8s server reset`, which is also the first half of a restore: moves a server's own files to `replaced/TIME` in its
//! data directory. It deletes nothing, and moves only names that it knows, because a node's volumes may be in there too.
//!
//! A marker keeps every release from starting while the directory is neither the old server nor the new one. It names
//! the folder that is being filled, so a command that is run again goes on there.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use jiff::Timestamp;
use litek8s_daemon::files;
use litek8s_daemon::lock::DirectoryLock;
use litek8s_daemon::println;

use crate::encryption::{REPLACED, set_damaged_keys_aside};

/// The file that exists from the first change of a reset or restore to its last.
pub(crate) const MARKER: &str = "restoring";
/// What makes a directory a member of its cluster. The keys in `secrets-encryption` stay, which may be another medium.
const OWN_FILES: [&str; 13] = [
    "raft",
    "pki",
    "server-token",
    "agent-token",
    "join-token",
    "admin.kubeconfig",
    "cluster",
    "joining.json",
    "peers.json",
    "servers.json",
    "settings.json",
    "server-version",
    "witness.json",
];

const CONSEQUENCES: &str = "At its next start, the server joins the cluster given by --server. Without that flag it creates an EMPTY cluster.
Volumes stay on the disk, but another cluster does not know about them, and this node's pods are stopped.
Applications that are applied again, including those in the manifests directory, START EMPTY unless you first run
`litek8s restore claim NAMESPACE/CLAIM`.
The last scheduled snapshot is kept as NAME-before-reset-TIME.snap.";

/// Flags of `litek8s server reset`.
#[derive(Debug, Clone, Args)]
pub struct Reset {
    /// The data directory of the server or witness. Stop it first.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/litek8s")]
    data_dir: PathBuf,
    /// Perform the reset. Without this flag, the command only shows what would happen.
    #[arg(long)]
    yes: bool,
}

impl Reset {
    /// Says what a reset means, and with `--yes` makes it.
    ///
    /// # Errors
    /// When the server runs, or a file cannot be moved.
    pub async fn run(self) -> anyhow::Result<()> {
        let directory = &self.data_dir;
        ensure!(
            directory.is_dir(),
            "{} is not a directory: pass the server's --data-dir",
            directory.display()
        );
        let _lock = lock(directory).await?;
        let names = own_files(directory);
        if names.is_empty() && !directory.join(MARKER).exists() {
            println!("{} contains no server data; nothing was changed", directory.display());
            return Ok(());
        }
        if self.yes {
            set_aside(directory)?;
            finish(directory)?;
        } else {
            let (names, to) = (names.join(", "), directory.join(REPLACED));
            println!("Nothing was changed. Add --yes to move these files into {}: {names}", to.display());
        }
        println!("{CONSEQUENCES}");
        Ok(())
    }
}

/// The advice to reset a directory, for error messages.
pub fn advice(directory: &Path) -> String {
    format!(
        "stop the server and run `litek8s server reset --data-dir {}`, which keeps the volumes",
        directory.display()
    )
}

/// Locks the directory of a server that does not run.
pub(crate) async fn lock(directory: &Path) -> anyhow::Result<DirectoryLock> {
    litek8s_daemon::mounts::wait(directory).await;
    let locked = DirectoryLock::acquire(directory).await;
    locked.context(
        "nothing was changed; to stop an installed server, run `systemctl stop litek8s-server` (its \
         pods keep running)",
    )
}

/// Those that exist. An empty directory stays, because it may be a mount point.
fn own_files(directory: &Path) -> Vec<&'static str> {
    let is_used = |path: PathBuf| {
        path.symlink_metadata().is_ok() && !path.read_dir().is_ok_and(|mut entries| entries.next().is_none())
    };
    OWN_FILES.into_iter().filter(|name| is_used(directory.join(name))).collect()
}

/// Marks the directory, and moves the server's files away. [`finish`] has to follow.
pub(crate) fn set_aside(directory: &Path) -> anyhow::Result<()> {
    let (names, outer) = (own_files(directory), directory.metadata()?);
    for path in names.iter().map(|name| directory.join(name)) {
        ensure!(
            !path.symlink_metadata().is_ok_and(
                |found| found.is_dir() && !litek8s_daemon::platform::is_same_device(&found, &outer)
            ),
            "nothing was changed: {} is a mount point. Move its content to a safe place, and run this again",
            path.display()
        );
    }
    let moved = move_files(directory, &names);
    let folder = moved
        .with_context(|| format!("failed to move aside the server's files in {}", directory.display()))?;
    println!("the server's previous files are in {}", folder.display());
    // What is written from here on does not belong to them.
    begin(directory)
}

fn move_files(directory: &Path, names: &[&str]) -> io::Result<PathBuf> {
    let marker = directory.join(MARKER);
    let begun = files::read_if_exists(&marker)?.filter(|time| time.parse::<Timestamp>().is_ok());
    let time = begun.unwrap_or_else(|| Timestamp::now().strftime("%Y%m%dT%H%M%S%.6fZ").to_string());
    let folder = directory.join(REPLACED).join(&time);
    files::private_directory(&folder)?;
    sync(&directory.join(REPLACED))?;
    files::write_private(&marker, time.as_bytes())?;
    for name in names {
        fs::rename(directory.join(name), folder.join(name))?;
    }
    litek8s_raft::release_reserved_space(&folder.join("raft"));
    set_damaged_keys_aside(directory, &time)?;
    sync(&folder)?;
    sync(directory).map(|()| folder)
}

/// Marks a directory in which no server may start.
pub(crate) fn begin(directory: &Path) -> anyhow::Result<()> {
    let marker = directory.join(MARKER);
    files::write_private(&marker, b"").with_context(|| format!("write {}", marker.display()))
}

/// Lets a server start in the directory.
pub(crate) fn finish(directory: &Path) -> anyhow::Result<()> {
    let marker = directory.join(MARKER);
    fs::remove_file(&marker)
        .and_then(|()| sync(directory))
        .with_context(|| format!("remove {}", marker.display()))
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reset_that_stopped_after_any_file_goes_on_in_the_same_folder() {
        for moved in 0..=OWN_FILES.len() {
            let scratch = tempfile::tempdir().unwrap();
            let (directory, others) = (scratch.path(), ["agent", "manifests", "snapshots", "photos"]);
            for name in OWN_FILES.iter().chain(&others) {
                fs::write(directory.join(name), name).unwrap();
            }
            let reset = |yes| Reset { data_dir: directory.to_owned(), yes }.run();
            reset(false).await.unwrap();
            assert_eq!(own_files(directory), OWN_FILES);
            let folder = move_files(directory, &OWN_FILES[..moved]).unwrap();
            assert!(directory.join(MARKER).exists());
            reset(true).await.unwrap();
            assert_eq!(own_files(&folder), OWN_FILES);
            assert!(others.iter().all(|name| directory.join(name).exists()));
            assert_eq!(directory.read_dir().unwrap().count(), others.len() + 1);
        }
    }
}
