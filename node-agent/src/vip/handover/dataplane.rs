//! Writes a [`Ruleset`] to the kernel. It decides nothing.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context;
use litek8s_kernel::{CachedTable, DRAIN_PROTOCOL, Netns, PolicyRouting, TableWriter};
use litek8s_nft::Table;

use super::ruleset::{Ruleset, TABLE};

pub(super) struct Dataplane {
    table: Arc<Mutex<CachedTable>>,
    routing: PolicyRouting,
    /// What was written last; `None` at the start and after a failure.
    written: Option<Ruleset>,
}

impl Dataplane {
    /// Also returns the table that an earlier agent has left.
    pub(super) fn open(namespace: &Netns) -> anyhow::Result<(Self, Option<Table>)> {
        let mut writer = TableWriter::open(namespace, TABLE)?;
        let earlier = writer.read().ok().flatten();
        // No route leads into a VXLAN link.
        let routing = PolicyRouting::open(namespace, DRAIN_PROTOCOL, "")?;
        Ok((Self { table: Arc::new(Mutex::new(CachedTable::new(writer))), routing, written: None }, earlier))
    }

    /// Writes only what differs from the last time, because a VIP is waiting. Routes come before the marks that need them.
    pub(super) async fn extend(&mut self, ruleset: Ruleset) -> anyhow::Result<()> {
        let written = self.written.take();
        let routed = match &written {
            Some(old) if (&old.routing, &old.unnumbered) == (&ruleset.routing, &ruleset.unnumbered) => Ok(()),
            Some(_) | None => self.write_routes(&ruleset).await,
        };
        if written.is_none_or(|old| old.table != ruleset.table) {
            self.write_table(&ruleset).await?;
        }
        routed.map(|()| self.written = Some(ruleset))
    }

    /// Compares all of it with the kernel, unless there neither is nor was anything. Marks go before their routes.
    pub(super) async fn sync(&mut self, ruleset: Ruleset) -> anyhow::Result<()> {
        let written = self.written.take();
        if ruleset.table.is_some() || written.as_ref() != Some(&ruleset) {
            self.table.lock().unwrap_or_else(PoisonError::into_inner).invalidate();
            self.write_table(&ruleset).await?;
        }
        if !ruleset.marks.is_empty() || written.is_none_or(|old| !old.marks.is_empty()) {
            self.write_routes(&ruleset).await?;
        }
        self.written = Some(ruleset);
        Ok(())
    }

    async fn write_routes(&self, ruleset: &Ruleset) -> anyhow::Result<()> {
        let numbered = self.routing.sync_dummy_addresses(&ruleset.unnumbered).await;
        self.routing
            .sync(&ruleset.routing)
            .await
            .and(numbered)
            .context("route the replies of VIPs that have left")
    }

    async fn write_table(&self, ruleset: &Ruleset) -> anyhow::Result<()> {
        let (table, wanted) = (self.table.clone(), ruleset.table.clone());
        let write = move || table.lock().unwrap_or_else(PoisonError::into_inner).write(wanted);
        tokio::task::spawn_blocking(write)
            .await?
            .map(drop)
            .with_context(|| format!("write table inet {TABLE}"))
    }
}
