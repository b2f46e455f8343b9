//! Records on disk which allowed IPs the agent added to the WireGuard interfaces of other programs. Each is recorded
//! before it is added, and the record is valid for one boot. An allowed IP without a record is never removed.

use std::io;
use std::path::Path;

use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_plan::{Claims, Desired, Observed, Op};
use serde::{Deserialize, Serialize};

use crate::boot;

const FILE: &str = "allowed-ips.json";
/// The version of the file format. Files of another version are ignored.
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    boot: String,
    claims: Claims,
}

/// The file and its contents.
#[derive(Debug)]
pub(crate) struct Ledger {
    checkpoint: Checkpoint,
    boot: String,
    claims: Claims,
}

impl Ledger {
    /// Reads what earlier agents recorded since the machine booted. Interfaces of an earlier boot no longer exist.
    pub(crate) fn open(directory: &Path) -> Self {
        Self::of_boot(directory, &boot::id())
    }

    fn of_boot(directory: &Path, boot: &str) -> Self {
        let checkpoint = Checkpoint::new(directory, FILE);
        let mut ledger = Self { checkpoint, boot: boot.to_owned(), claims: Claims::default() };
        match ledger.checkpoint.load() {
            Ok(None) => {}
            Ok(Some(Stored { version: VERSION, boot, claims })) => {
                if boot::is_same(&boot, &ledger.boot) {
                    ledger.claims = claims;
                }
            }
            Ok(Some(_)) | Err(_) => {
                let path = ledger.checkpoint.path().display();
                tracing::warn!(%path, "failed to read the record of added WireGuard allowed IPs; they will not be removed");
            }
        }
        ledger
    }

    /// Separates our allowed IPs from those of the interfaces' owners.
    pub(crate) fn sort_out(&self, observed: &mut Observed) {
        self.claims.sort_out(observed);
    }

    /// Records the allowed IPs that `ops` will add, before they are applied.
    ///
    /// # Errors
    /// When the file cannot be written. Then nothing may be added.
    pub(crate) fn before(&mut self, observed: &Observed, ops: &[Op]) -> io::Result<()> {
        self.keep(Claims::before(observed, ops))
    }

    /// Records the remaining allowed IPs after all ops were applied except the refused ones.
    ///
    /// # Errors
    /// When the file cannot be written. It then lists entries that no longer exist, which the next write corrects.
    pub(crate) fn after<'a>(
        &mut self,
        desired: &'a Desired,
        observed: &Observed,
        refused: impl Iterator<Item = &'a Op>,
    ) -> io::Result<()> {
        self.keep(Claims::after(desired, observed, refused))
    }

    fn keep(&mut self, claims: Claims) -> io::Result<()> {
        if claims == self.claims {
            return Ok(());
        }
        let stored = Stored { version: VERSION, boot: self.boot.clone(), claims: claims.clone() };
        self.checkpoint.save(&stored)?;
        self.claims = claims;
        Ok(())
    }

    /// Deletes the record.
    pub(crate) fn remove(&mut self) -> io::Result<()> {
        self.claims = Claims::default();
        self.checkpoint.remove()
    }
}

#[cfg(test)]
mod tests {
    use litek8s_plan::{AllowedIp, PeerKey, Tunnel};

    use super::*;

    #[test]
    fn the_record_of_earlier_releases_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let released = include_str!("../../../compat/releases/allowed-ips.json");
        std::fs::write(directory.path().join("allowed-ips.json"), released).unwrap();
        let (network, key) = ("172.30.0.0/16".parse().unwrap(), PeerKey([2; 32]));
        let mut tunnel = Tunnel { index: 7, ..Tunnel::default() };
        tunnel.peers.entry(key).or_default().allowed_ips.insert(network);
        let mut observed = Observed { tunnels: [("wg0".to_owned(), tunnel)].into(), ..Observed::default() };
        Ledger::of_boot(directory.path(), "00000000-0000-4000-8000-000000000001").sort_out(&mut observed);
        assert_eq!(observed.allowed_ips.get(&AllowedIp { interface: "wg0".into(), network }), Some(&key));
    }

    #[test]
    fn what_was_added_is_known_to_the_next_agent_of_the_same_boot() {
        let directory = tempfile::tempdir().unwrap();
        let open = |boot| Ledger::of_boot(directory.path(), boot);
        let tunnels = [("wg0".to_owned(), Tunnel { index: 7, ..Tunnel::default() })].into();
        let observed = Observed { tunnels, ..Observed::default() };
        let key = AllowedIp { interface: "wg0".into(), network: "172.30.0.0/16".parse().unwrap() };
        open("one").before(&observed, &[Op::AddAllowedIp(key, PeerKey([2; 32]))]).unwrap();
        let known = open("one").claims;
        assert_ne!(known, Claims::default());
        assert_eq!(open("two").claims, Claims::default(), "its interfaces are others");
        let text = std::fs::read_to_string(directory.path().join(FILE)).unwrap();
        assert!(text.contains(r#""peer":"AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=""#), "{text}");

        std::fs::write(directory.path().join(FILE), "{").unwrap();
        assert_eq!(open("one").claims, Claims::default());
        let mut ledger = open("one");
        ledger.remove().unwrap();
        ledger.remove().unwrap();
    }
}
