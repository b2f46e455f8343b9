//! A table that is written as the difference to what was written last, so that a change costs no read.

use std::collections::BTreeMap;

use litek8s_nft::{Change, Elements, Key, Table, Value, diff, diff_elements};

use super::TableWriter;
use crate::KernelError;

/// For each set by its name: some keys, and whether the set is to have each.
pub type ElementChanges = BTreeMap<String, BTreeMap<Key, bool>>;

/// A [`TableWriter`] with a copy of its table.
#[derive(Debug)]
pub struct CachedTable {
    /// For reading, and for its watch.
    pub writer: TableWriter,
    /// What the kernel has, if that is known; the inner `None` is no table.
    written: Option<Option<Table>>,
}

impl CachedTable {
    /// The first write reads the kernel's table.
    pub fn new(writer: TableWriter) -> Self {
        Self { writer, written: None }
    }

    /// Makes the kernel's table equal to `desired`, where `None` is no table, and returns the changes. If the kernel
    /// refuses the difference to the copy, the table is read and compared.
    ///
    /// # Errors
    /// When the kernel refuses that too. Nothing has changed then.
    pub fn write(&mut self, desired: Option<Table>) -> Result<Vec<Change>, KernelError> {
        let known = self.written.take().map(|written| diff(desired.as_ref(), written.as_ref()));
        let changes = match known.filter(|changes| self.writer.apply(changes).is_ok()) {
            Some(changes) => changes,
            None => self.writer.converge(desired.as_ref())?,
        };
        self.written = Some(desired);
        Ok(changes)
    }

    /// Adds and deletes elements in one transaction, whose cost does not depend on the size of the table. Sets that the
    /// table lacks are skipped. Returns `false` if the kernel's table is unknown or refuses the change, so that it needs
    /// a [`write`](Self::write).
    #[must_use]
    pub fn write_elements(&mut self, sets: ElementChanges) -> bool {
        let Some(written) = &mut self.written else { return false };
        let mut changes = Vec::new();
        for (name, keys) in sets {
            let Some(set) = written.as_mut().and_then(|table| table.sets.get_mut(&name)) else { continue };
            let observed: Elements = keys.keys().filter_map(|key| set.elements.remove_entry(key)).collect();
            let desired: Elements = keys
                .into_iter()
                .filter(|(_, is_member)| *is_member)
                .map(|(key, _)| (key, Value::None))
                .collect();
            changes.extend(diff_elements(&name, &set.kind, &desired, &observed));
            set.elements.extend(desired);
        }
        let is_written = self.writer.apply(&changes).is_ok();
        if !is_written {
            self.invalidate();
        }
        is_written
    }

    /// Whether the kernel is known to have `desired`.
    pub(super) fn is_written(&self, desired: Option<&Table>) -> bool {
        self.written.as_ref().is_some_and(|written| written.as_ref() == desired)
    }

    /// Makes the next write read the table, after the writer's watch has reported a change.
    pub fn invalidate(&mut self) {
        self.written = None;
    }
}
