//! The addresses of members besides their advertised ones, in `peers.json`. After a power cut they are needed to form
//! the quorum, before the store has applied the objects that they come from. The file also has the list of revoked
//! members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::roster::RevocationList;

const FILE: &str = "peers.json";
const VERSION: u32 = 1;

/// Where the Raft port of one member may be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Addresses {
    /// At the host of `--server`, which may be a name.
    pub(super) given: Option<String>,
    /// At the address of its API, which is the public one of a machine that has it on no interface.
    pub(super) api: Option<SocketAddr>,
    pub(super) mesh: Option<SocketAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AddressBook {
    version: u32,
    members: BTreeMap<u64, Addresses>,
    #[serde(default)]
    pub(super) revoked: RevocationList,
}

impl AddressBook {
    pub(super) fn of(&self, member: u64) -> Addresses {
        self.members.get(&member).cloned().unwrap_or_default()
    }

    /// Returns whether anything changed.
    pub(super) fn update(&mut self, member: u64, change: impl FnOnce(&mut Addresses)) -> bool {
        let before = self.of(member);
        let addresses = self.members.entry(member).or_default();
        change(addresses);
        *addresses != before
    }

    /// Returns whether anything changed.
    pub(super) fn retain(&mut self, is_member: impl Fn(u64) -> bool) -> bool {
        let before = self.members.len();
        self.members.retain(|id, _| is_member(*id));
        self.members.len() != before
    }
}

/// Reads the file, and saves each change until `stop`. A damaged file counts as empty.
pub(super) fn open(data_dir: Option<&Path>, stop: CancellationToken) -> watch::Sender<AddressBook> {
    let empty =
        AddressBook { version: VERSION, members: BTreeMap::new(), revoked: RevocationList::default() };
    let Some(data_dir) = data_dir else { return watch::Sender::new(empty) };
    let checkpoint = Checkpoint::new(data_dir, FILE);
    let saved = checkpoint.load::<AddressBook>().unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to load the other servers' addresses, using the advertised ones");
        None
    });
    let (book, changes) = watch::channel(saved.filter(|saved| saved.version == VERSION).unwrap_or(empty));
    tokio::spawn(async move { checkpoint.run(changes, AddressBook::clone, &stop).await });
    book
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_file_of_a_release_opens_and_a_damaged_one_is_empty() {
        let directory = tempfile::tempdir().unwrap();
        let released = include_str!("../../../../compat/releases/peers.json");
        for (text, mesh) in [(released, "10.42.1.1:6444".parse().ok()), ("\0\0", None)] {
            std::fs::write(directory.path().join(FILE), text).unwrap();
            let book = open(Some(directory.path()), CancellationToken::new());
            assert_eq!(book.borrow().of(7_306_851_942_017_465_123).mesh, mesh);
        }
    }
}
