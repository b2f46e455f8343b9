//! Unpacks a snapshot. It takes no lock, so a repository that is full, read-only or locked can be restored from.

use std::cell::Cell;
use std::ffi::OsStr;
use std::path::Path;

use litek8s_backup::{Failure, Phase, Progress, Reason};
use serde::Deserialize;

use crate::restic::Restic;

/// The first version with `restore --sparse`.
const SPARSE_SINCE: (u32, u32) = (0, 15);

#[derive(Deserialize)]
struct Stats {
    total_size: u64,
}

impl Restic {
    /// The space that [`Self::restore`] needs for a snapshot whose files took `allocated` bytes. An old restic fills holes.
    pub fn restore_size(&self, id: &str, allocated: u64) -> Result<u64, Failure> {
        if self.version()? >= SPARSE_SINCE {
            return Ok(allocated);
        }
        let mut size = allocated;
        self.command(["stats", "--no-lock", "--json", "--mode=restore-size", "--", id]).run(&mut |line| {
            size = serde_json::from_str::<Stats>(line).map_or(size, |stats| stats.total_size.max(size));
            Ok(())
        })?;
        Ok(size)
    }

    /// Writes a snapshot of about `size` bytes below `target`, and compares the files with it. Nothing is synced.
    pub fn restore(
        &self,
        id: &str,
        target: &Path,
        size: u64,
        progress: &dyn Fn(Progress),
    ) -> Result<(), Failure> {
        let mut arguments = ["restore", "--no-lock", "--verify", "--target"].map(OsStr::new).to_vec();
        arguments.push(target.as_os_str());
        arguments.extend((self.version()? >= SPARSE_SINCE).then_some(OsStr::new("--sparse")));
        arguments.extend(["--", id].map(OsStr::new));

        // restic reports no progress before 0.16.
        let is_verifying = Cell::new(false);
        let report = |written| {
            progress(if is_verifying.get() {
                Progress::new(Phase::Verifying, 0, 0)
            } else {
                Progress::new(Phase::Restoring, written, size)
            });
        };
        let mut command = self.command(arguments);
        command.on_written = Some(&report);
        let result = command.run(&mut |line| {
            is_verifying.set(is_verifying.get() || line.starts_with("verifying files in "));
            Ok(())
        });
        result.map_err(|failure| {
            // Nothing is written to the repository.
            if failure.reason == Reason::Full {
                Failure::new(Reason::NodeDiskFull, "the node's disk is full")
            } else {
                failure
            }
        })
    }
}
