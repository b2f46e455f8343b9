//! One nftables table that an async task writes, watches and repairs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use litek8s_nft::{Change, Table, diff};

use super::{CachedTable, Counters, TableWatch, TableWriter};
use crate::{KernelError, Netns};

/// Keeps one table of the kernel equal to what its owner wants. The table stays when this value is dropped.
///
/// The owner calls [`write`](Self::write) in every pass, and starts a pass when [`changed`](Self::changed) returns.
/// Requests to the kernel run on tokio's blocking threads.
#[derive(Debug)]
pub struct ManagedTable {
    table: Arc<Mutex<CachedTable>>,
    watch: TableWatch,
}

impl ManagedTable {
    /// Opens the sockets for the `inet` table with this name inside `namespace`. The table need not exist.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns, name: &str) -> Result<Self, KernelError> {
        TableWriter::open(namespace, name).map(Self::from)
    }

    /// Makes the kernel's table equal to `desired`, where `None` is no table, and returns the changes. The kernel is not
    /// asked if it is known to have that table already.
    ///
    /// # Errors
    /// When the kernel refuses the transaction. Nothing has changed then, and the next write tries again.
    pub async fn write(&mut self, desired: Option<Table>) -> Result<Vec<Change>, KernelError> {
        if lock(&self.table).is_written(desired.as_ref()) {
            return Ok(Vec::new());
        }
        self.run(move |table| table.write(desired)).await
    }

    /// The changes that would make the kernel's table equal to `desired`, as commands of `nft`. It changes nothing.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub async fn pending(&self, desired: Option<Table>) -> Result<Vec<String>, KernelError> {
        self.run(move |CachedTable { writer, .. }| {
            let changes = diff(desired.as_ref(), writer.read()?.as_ref());
            Ok(changes.iter().map(|change| writer.describe(change)).collect())
        })
        .await
    }

    /// Reads the table, without the elements of dynamic sets; `None` if there is none.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub async fn read(&self) -> Result<Option<Table>, KernelError> {
        self.run(|table| table.writer.read()).await
    }

    /// Reads what [`Table::with_revision`] has recorded, if anything.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub async fn revision(&self) -> Result<Option<u32>, KernelError> {
        self.run(|table| table.writer.revision()).await
    }

    /// Reads what the counters of each chain have counted.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub async fn counters(&self) -> Result<BTreeMap<String, Counters>, KernelError> {
        self.run(|table| table.writer.counters()).await
    }

    /// Returns when another program has changed the table. The next write repairs it. Cancel-safe.
    pub async fn changed(&mut self) {
        self.watch.changed().await;
        lock(&self.table).invalidate();
    }

    async fn run<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut CachedTable) -> Result<T, KernelError> + Send + 'static,
    ) -> Result<T, KernelError> {
        let table = self.table.clone();
        let task = tokio::task::spawn_blocking(move || request(&mut lock(&table)));
        task.await.map_err(|_| KernelError::Closed)?
    }
}

impl From<TableWriter> for ManagedTable {
    fn from(writer: TableWriter) -> Self {
        Self { watch: writer.watch(), table: Arc::new(Mutex::new(CachedTable::new(writer))) }
    }
}

fn lock(table: &Mutex<CachedTable>) -> MutexGuard<'_, CachedTable> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}
