//! Replaces a connection that a reboot has ended: that of the machine itself, or of one that was reached through it.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use tokio::time::timeout;

use super::Survey;
use crate::host::Host;
use crate::session::{Lost, Session};

/// A machine that has lost its network does not close its connections.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

impl Survey<'_> {
    /// Reads the machine's facts again. If the present connection does not work, it makes one attempt at a new one.
    pub(crate) async fn reconnect(&mut self, index: usize) -> Result<()> {
        if matches!(timeout(REPLY_TIMEOUT, self.refresh(&[index])).await, Ok(Ok(()))) {
            return Ok(());
        }
        let route = self.hosts[index].as_ref().map_or(&self.routes[index], |host| &host.route).clone();
        let name = &self.file.machines[index].name;
        let session = Session::open(&route, name, &self.passwords, std::io::stdin().is_terminal()).await?;
        let host = Host::new(name, route, session);
        host.lock(&self.run).await?;
        self.hosts[index] = Some(host);
        self.unreachable.remove(&index);
        self.refresh(&[index]).await
    }

    /// Connects again if necessary. The ID changes with each boot.
    pub(crate) async fn boot_id(&mut self, index: usize) -> Result<String> {
        self.reconnect(index).await?;
        let read = self.host(index)?.call(&["cat", "/proc/sys/kernel/random/boot_id"]);
        Ok(timeout(REPLY_TIMEOUT, read).await.map_err(|_| Lost)??.trim().to_owned())
    }
}
