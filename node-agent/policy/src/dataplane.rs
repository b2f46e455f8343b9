//! Keeps the tables in the kernel. Its calls block.

use std::collections::BTreeMap;

use litek8s_kernel::{
    CachedTable, Counters, ElementChanges, KernelError, Netns, PortGuard, TableWatch, TableWriter,
};
use litek8s_nft::{Change, Table};

use crate::compile::TABLE;

/// The group of `nfnetlink_log` that drops are logged to.
pub(crate) const LOG_GROUP: u16 = 10_256;

#[derive(Debug)]
pub(crate) struct Dataplane {
    table: CachedTable,
    pub(crate) guard: PortGuard,
}

impl Dataplane {
    pub(crate) fn open(netns: &Netns) -> Result<Self, KernelError> {
        let writer = TableWriter::open_logging(netns, TABLE, LOG_GROUP)?;
        Ok(Self { table: CachedTable::new(writer), guard: PortGuard::open(netns, TABLE)? })
    }

    /// Makes the kernel's table `desired`, and returns whether that changed more than its revision.
    pub(crate) fn write(&mut self, desired: Option<Table>) -> Result<bool, KernelError> {
        Ok(!self.table.write(desired)?.iter().all(|change| {
            matches!(change, Change::AddElements(set, ..) | Change::DeleteElements(set, ..) if set == Table::REVISION)
        }))
    }

    /// See [`CachedTable::write_elements`].
    pub(crate) fn write_elements(&mut self, changes: ElementChanges) -> bool {
        self.table.write_elements(changes)
    }

    /// `None` without a table, and for that of an earlier release.
    pub(crate) fn revision(&mut self) -> Result<Option<u32>, KernelError> {
        self.table.writer.revision()
    }

    /// Makes the next writes read the tables, after another program has changed one.
    pub(crate) fn invalidate(&mut self) {
        self.table.invalidate();
        self.guard.invalidate();
    }

    /// The counters by chain; empty without the table.
    pub(crate) fn counters(&mut self) -> Result<BTreeMap<String, Counters>, KernelError> {
        self.table.writer.counters()
    }

    pub(crate) fn watches(&self) -> [TableWatch; 3] {
        let [routed, bridged] = self.guard.watches();
        [self.table.writer.watch(), routed, bridged]
    }

    /// Removes all tables. Missing ones are no error.
    pub(crate) fn remove(&mut self) -> Result<(), KernelError> {
        self.invalidate();
        self.write(None).and(self.guard.guard(&[])).map(drop)
    }
}

#[cfg(test)]
mod tests;
