//! Undoes what other programs did to the pods' nftables tables.

use std::time::Duration;

use litek8s_kernel::KernelError;
use tokio::sync::Mutex;

use super::Pods;
use crate::pods::host_ports;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Never returns. Begins with a repair, because the tables may have been changed while no agent ran.
pub(super) async fn run(pods: &Mutex<Pods>) {
    let [mut masquerading, mut host_ports] = pods.lock().await.cables.tables.watches();
    loop {
        let repaired = pods.lock().await.repair_tables();
        if let Err(error) = &repaired {
            tracing::warn!(%error, retry = true, "failed to repair the pods' nftables tables, retrying");
        }
        tokio::select! {
            () = masquerading.changed() => {}
            () = host_ports.changed() => {}
            () = tokio::time::sleep(RETRY_INTERVAL), if repaired.is_err() => {}
        }
    }
}

impl Pods {
    pub(super) fn repair_tables(&self) -> Result<(), KernelError> {
        if self.stored.book.pods().is_empty() {
            return Ok(());
        }
        let masquerading = self.cables.masquerade(self.stored.book.gateways(&self.stored.networks));
        masquerading.and(self.cables.map_ports(&host_ports::mappings(self.stored.book.pods()), &[]))
    }
}
