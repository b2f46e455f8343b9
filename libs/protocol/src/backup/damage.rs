//! The request to repair a damaged repository, and its result.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The most names in one message.
const MAX_NAMED: usize = 3;

/// What a repair examines, in addition to the repository's structure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Repair {
    /// The value of `--read-data-subset`.
    pub read_data: Option<String>,
    /// The [packs](Damage::packs) that an earlier repair has left. Once they are replaced, all data is read.
    pub packs: Vec<String>,
    /// The storage refuses to delete files, so damage is only reported.
    pub append_only: bool,
}

/// The damage that remains after a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Damage {
    /// Why `packs` could not be replaced, or else what `restic check` still reports.
    pub message: String,
    /// The IDs of damaged packs that are still in use, so that new backups may inherit their damage.
    pub packs: Vec<String>,
    /// The IDs of the snapshots that lack data. They are known only if no `packs` are left.
    pub snapshots: Vec<String>,
}

/// Lists the first few names for a message, as in `a, b, c and 2 more`.
#[must_use]
pub fn name_some(names: &BTreeSet<String>) -> String {
    let first = names.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_NAMED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
