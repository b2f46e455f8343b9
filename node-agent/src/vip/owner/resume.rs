//! Compares the saved state with the kernel at the start. The file is written after the kernel is changed, so an agent that
//! was killed, or whose disk is slow or full, leaves VIPs that the file lacks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use litek8s_plan::Plan;
use tokio::time::Instant;

use super::Owner;

/// How long an outdated file is not applied, because it would remove VIPs. No address is renewed meanwhile.
const API_TIMEOUT: Duration = Duration::from_secs(10);

/// What an earlier agent has left in the kernel.
#[derive(Debug, Default)]
pub(super) struct Inherited {
    /// The VIPs that it held or drained, each with its interface. The first pass takes them.
    vips: BTreeMap<IpAddr, String>,
    /// Until when the saved state is not in force.
    pub(super) outdated_until: Option<Instant>,
}

impl Owner {
    /// Comes before the first pass.
    pub(super) async fn read_inherited(&mut self) {
        let mut vips = self.handover.take_inherited();
        match self.kernel.observe().await {
            Ok(observed) => {
                vips.extend(observed.addresses.into_keys().map(|key| (key.address.addr(), key.interface)));
            }
            Err(error) => tracing::warn!(%error, "failed to read the VIPs of the previous agent, continuing"),
        }
        let is_saved = |address: &&IpAddr| {
            self.handover.drains().contains_key(*address)
                || self.election.candidates().any(|one| one.vip.address() == **address)
        };
        let unsaved: Vec<&IpAddr> = vips.keys().filter(|address| !is_saved(address)).collect();
        let is_outdated = self.last.is_some() && !unsaved.is_empty();
        if is_outdated {
            tracing::info!(vips = ?unsaved, timeout = ?API_TIMEOUT, "the saved state lacks VIPs of this node, waiting for the API");
        }
        self.memory.inherited =
            Inherited { vips, outdated_until: is_outdated.then(|| Instant::now() + API_TIMEOUT) };
    }

    /// Drains the inherited VIPs that a plan does not keep, also those that only the API knows.
    pub(super) fn drain_inherited(&mut self, plan: &Plan) {
        for (address, interface) in std::mem::take(&mut self.memory.inherited.vips) {
            if !plan.desired.addresses.keys().any(|key| key.address.addr() == address) {
                self.handover.drain(address, self.index.exclusive_vip(address, interface));
            }
        }
    }
}
