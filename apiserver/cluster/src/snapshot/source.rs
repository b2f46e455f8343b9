//! A snapshot that has been decrypted and verified, and the data directory that is made from it. Every command that
//! restores a server goes through this module.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use jiff::Timestamp;
use litek8s_daemon::{files, print};
use litek8s_raft::Peer;
use litek8s_store::{GroupResource, ObjectKey, View};

use super::lost::Lost;
use super::{attachments, backup_settings, forget, former_flags, report, timeline};
use crate::backup::Backup;
use crate::encryption::Encryption;
use crate::passphrase::Passphrase;
use crate::shared::SHARED;
use crate::{lease, reset};

/// Where a snapshot is restored, and what changes on the way.
#[derive(Clone)]
pub struct Destination {
    /// The server's data directory.
    pub data_dir: PathBuf,
    /// The name that the server will run under; the hostname by default.
    pub node_name: Option<String>,
    /// The nodes whose names are freed.
    pub lost: Lost,
    /// Whether the files of a server in the directory are moved aside. Otherwise they make the restore fail.
    pub replace: bool,
    /// Repositories, each with the current values of its Secret. They replace the older ones in the snapshot.
    pub backup_secrets: Vec<(String, BTreeMap<String, String>)>,
}

impl Destination {
    /// A directory that must not have a server yet.
    pub fn new(data_dir: PathBuf, node_name: Option<String>, lost: Lost) -> Self {
        Self { data_dir, node_name, lost, replace: false, backup_secrets: Vec::new() }
    }
}

/// A snapshot that has been read to its end. Its objects are in memory.
pub struct Source {
    pub(super) backup: Backup,
    pub(super) view: View,
}

impl Source {
    /// Reads and verifies the snapshot in `file`, which must exist for as long as the result is used. Blocks.
    ///
    /// # Errors
    /// When the passphrase is wrong, or the file is damaged.
    pub fn open(file: &Path, passphrase: &Passphrase) -> anyhow::Result<Self> {
        let backup = passphrase.open(file)?;
        for name in SHARED {
            ensure!(backup.files.contains_key(name), "{} does not contain {name}", file.display());
        }
        let view = litek8s_raft::read(|| backup.snapshot());
        let view = view.with_context(|| format!("nothing was changed: {}", file.display()))?;
        Ok(Self { backup, view })
    }

    /// A Namespace and the objects in it, each as the plural name of its resource and its JSON.
    pub fn objects_of<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let itself = self.view.get(&ObjectKey::new(GroupResource::new("", "namespaces"), "", namespace));
        let inside =
            self.view.resources().flat_map(move |(resource, _)| self.view.list(resource, Some(namespace)));
        itself.into_iter().chain(inside).map(|object| (&*object.key.resource.resource, &object.json[..]))
    }

    /// The UID of the namespace `kube-system`, by which a repository tells clusters apart.
    pub fn cluster(&self) -> Option<&String> {
        let key = ObjectKey::new(GroupResource::new("", "namespaces"), "", "kube-system");
        Some(&self.view.get(&key)?.meta.uid)
    }

    /// When the snapshot was taken, to within a few seconds: the last time that a server renewed its Lease.
    pub fn time(&self) -> Option<Timestamp> {
        lease::all(&self.view).map(|(_, renewed)| renewed).max()
    }

    /// Creates a new cluster of one server, with the objects and keys of the old one. After an interruption no server
    /// starts in the directory, and the same call finishes the restore.
    ///
    /// # Errors
    /// When the directory is in use or cannot be written, or a lost node is not in the snapshot.
    pub async fn restore(self, destination: &Destination) -> anyhow::Result<()> {
        let Self { backup, view } = self;
        let directory = &destination.data_dir;
        let lost = destination.lost.names(&view).context("nothing was changed")?;
        let _lock = reset::lock(directory).await?;
        clear(directory, destination.replace)?;

        let mut commands = forget(&view);
        commands.extend(attachments::reset(&view));
        commands.extend(timeline::start(&view, Timestamp::now()));
        commands.extend(former_flags::keep(&view, Timestamp::now()));
        commands.extend(super::lost::commands(&view, &lost)?);
        commands.extend(backup_settings::update_secrets(&view, &destination.backup_secrets));
        // The objects are decoded again below, and a small machine may not have the memory for two copies.
        drop(view);

        let failed = || format!("failed to restore into {}; run this again to finish", directory.display());
        files::private_directory(&directory.join("pki")).with_context(failed)?;
        let name = crate::options::server_name(destination.node_name.as_deref());
        let peer = Peer { id: 0, name, address: String::new(), witness: false };
        let mut store = litek8s_raft::Config::new(directory, peer.name.clone());
        Encryption::open(&mut store).with_context(failed)?;
        let made = litek8s_raft::restore(store, || backup.snapshot(), peer, |_| commands).await;
        let summary = made.with_context(failed)?;
        for name in SHARED {
            let text = backup.files.get(name).map(String::as_str).unwrap_or_default();
            files::write_private(&directory.join(name), text.as_bytes()).with_context(failed)?;
        }
        reset::finish(directory)?;
        print!("{}", report(directory, summary));
        Ok(())
    }
}

pub(super) fn has_server(directory: &Path) -> bool {
    SHARED.iter().chain(&["raft/identity"]).any(|name| directory.join(name).exists())
}

/// Marks the directory as unfinished, and moves aside a server or what an interrupted restore has left.
fn clear(directory: &Path, replace: bool) -> anyhow::Result<()> {
    if replace || directory.join(reset::MARKER).exists() {
        return reset::set_aside(directory);
    }
    ensure!(
        !has_server(directory),
        "nothing was changed: {} contains a server's data, which the plan did not include. Run this again",
        directory.display()
    );
    reset::begin(directory)
}
