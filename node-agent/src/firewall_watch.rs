//! Tells whether the host has a firewall, and when that may have changed. It reads no rule.

use std::time::Duration;

use litek8s_firewall::{ThisHost, has_legacy_tables, is_own_table};
use litek8s_kernel::{KernelError, Netns, TableWatch, base_chains};
use tokio::time::{Instant, sleep_until};

/// How often the rules of `iptables-legacy` count as changed, if it has any. The kernel has no event for them.
const LEGACY_INTERVAL: Duration = Duration::from_secs(10);

/// Whether another program has a chain that packets pass. If that cannot be read, it may have one.
pub(crate) fn has_firewall(netns: &Netns) -> bool {
    has_legacy_tables(&ThisHost::default())
        || !base_chains(netns).is_ok_and(|chains| chains.iter().all(|chain| is_own_table(&chain.table)))
}

pub(crate) struct FirewallWatch {
    nftables: TableWatch,
    legacy_due: Instant,
}

impl FirewallWatch {
    pub(crate) fn open(netns: &Netns) -> Result<Self, KernelError> {
        let nftables = TableWatch::of_others(netns, is_own_table)?;
        Ok(Self { nftables, legacy_due: Instant::now() + LEGACY_INTERVAL })
    }

    /// Returns when another program may have changed a chain or a rule. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        loop {
            tokio::select! {
                () = self.nftables.changed() => return,
                () = sleep_until(self.legacy_due) => self.legacy_due = Instant::now() + LEGACY_INTERVAL,
            }
            if has_legacy_tables(&ThisHost::default()) {
                return;
            }
        }
    }
}
