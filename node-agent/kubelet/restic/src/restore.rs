//! Unpacks a snapshot, or some of its files. It takes no lock, so a repository that is full, read-only or locked can be
//! restored from.
//!
//! restic 0.14 restores no holes in sparse files, and garbles the target of a link that is not UTF-8.

mod intact;
mod listing;

use std::cell::Cell;
use std::ffi::OsStr;
use std::path::Path;

use litek8s_protocol::backup::{Failure, Phase, Progress, Reason};
use serde::Deserialize;

use crate::restic::Restic;

/// The first version with `restore --sparse`.
const SPARSE_SINCE: (u32, u32) = (0, 15);

#[derive(Deserialize)]
struct Stats {
    total_size: u64,
}

/// Files and directories of a snapshot.
#[derive(Clone, Copy)]
pub struct Selection<'a> {
    snapshot: &'a str,
    source: &'a str,
    paths: &'a [String],
}

impl<'a> Selection<'a> {
    /// The `paths` are relative to the snapshot's directory `source`. An empty path is all of that directory.
    #[must_use]
    pub fn new(snapshot: &'a str, source: &'a str, paths: &'a [String]) -> Self {
        Self { snapshot, source, paths }
    }

    fn absolute_paths(&self) -> impl Iterator<Item = String> {
        self.paths.iter().map(|path| format!("{}/{path}", self.source).trim_end_matches('/').to_owned())
    }

    /// `None` for a path of the snapshot that is not in `source`.
    fn relative<'p>(&self, path: &'p str) -> Option<&'p str> {
        let rest = path.strip_prefix(self.source)?;
        if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
    }
}

/// One run of `restic restore`.
struct Unpacking<'a> {
    snapshot: &'a str,
    /// The values of `--include`. Without any, everything is restored.
    patterns: &'a [String],
    target: &'a Path,
    size: u64,
    progress: &'a dyn Fn(Progress),
}

impl Restic {
    /// The space that [`Self::restore`] needs for a snapshot whose files took `allocated` bytes. An old restic fills holes.
    pub fn restore_size(&self, id: &str, allocated: u64) -> Result<u64, Failure> {
        if self.version()? >= SPARSE_SINCE {
            return Ok(allocated);
        }
        let mut size = allocated;
        let measured = self.command(["stats", "--no-lock", "--json", "--mode=restore-size", "--", id]).run(
            &mut |line| {
                size = serde_json::from_str::<Stats>(line).map_or(size, |stats| stats.total_size.max(size));
                Ok(())
            },
        );
        match measured {
            // One unreadable directory must not keep the others from being restored.
            Err(failure) if failure.reason == Reason::Damaged => Ok(allocated),
            measured => measured.map(|()| size),
        }
    }

    fn unpack(
        &self,
        run: &Unpacking<'_>,
        on_line: &mut dyn FnMut(&str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut arguments = ["restore", "--no-lock", "--verify", "--target"].map(OsStr::new).to_vec();
        arguments.push(run.target.as_os_str());
        arguments.extend((self.version()? >= SPARSE_SINCE).then_some(OsStr::new("--sparse")));
        arguments.extend(run.patterns.iter().flat_map(|pattern| ["--include", pattern].map(OsStr::new)));
        arguments.extend(["--", run.snapshot].map(OsStr::new));

        // restic reports no progress before 0.16.
        let is_verifying = Cell::new(false);
        let report = |written| {
            (run.progress)(if is_verifying.get() {
                Progress::new(Phase::Verifying, 0, 0)
            } else {
                Progress::new(Phase::Restoring, written, run.size)
            });
        };
        let mut command = self.command(arguments);
        command.on_written = Some(&report);
        let result = command.run(&mut |line| {
            is_verifying.set(is_verifying.get() || line.starts_with("verifying files in "));
            on_line(line)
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
