//! The faults that only a server itself can see. It publishes them in its [Lease](crate::lease), so that every server
//! can list them for `litek8s doctor`.

use std::ops::Not;

use serde::{Deserialize, Serialize};

/// The most characters of a failure that are published.
const MAX_FAILURE: usize = 500;

/// What a server reports of itself. The default is a server that is well.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Health {
    /// Whether the disk of its store is nearly full.
    #[serde(skip_serializing_if = "Not::not")]
    pub disk_nearly_full: bool,
    /// Why its last attempt at a scheduled snapshot has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_failure: Option<String>,
    /// Whether it has a schedule of snapshots, and has yet to check it since it started.
    #[serde(skip_serializing_if = "Not::not")]
    pub snapshot_unchecked: bool,
}

impl Health {
    /// Records the result of a check of the schedule.
    pub fn snapshot_checked(&mut self, failure: Option<&str>) {
        self.snapshot_failure = failure.map(|text| text.chars().take(MAX_FAILURE).collect());
        self.snapshot_unchecked = false;
    }
}
