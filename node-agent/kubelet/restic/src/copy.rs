//! The commands of restic that read a second repository. They neither lock nor change that one.

use std::sync::Arc;

use litek8s_protocol::backup::{Failure, Reason};

use crate::operations::MAX_IDS;
use crate::restic::Restic;

impl Restic {
    /// Creates the repository so that it splits files as `source` does. A backup that goes to it directly then shares its data
    /// with the copies. If restic cannot open both at once, there will be no copies, and it is created like any other.
    pub fn init_like(&self, source: &Self) -> Result<(), Failure> {
        match self.with_source(source) {
            Err(failure) if failure.reason == Reason::InvalidConfig => self.init(),
            both => both?.run(&["init", "--copy-chunker-params"]),
        }
    }

    /// Copies these snapshots of `source`, with only the data that this repository lacks. restic passes over a snapshot that
    /// is gone. `progress` gets roughly the bytes that were sent. Without `ids`, it only checks that the two can be combined.
    pub fn copy_from(&self, source: &Self, ids: &[String], progress: &dyn Fn(u64)) -> Result<(), Failure> {
        let both = self.with_source(source)?;
        // restic writes each pack to a temporary file before it sends it.
        let on_written = |bytes: u64| progress(bytes / 2);
        ids.chunks(MAX_IDS).try_for_each(|ids| {
            let mut command =
                both.command(["copy", "--no-lock", "--"].into_iter().chain(ids.iter().map(String::as_str)));
            command.on_written = Some(&on_written);
            command.run(&mut |_| Ok(()))
        })
    }

    fn with_source(&self, source: &Self) -> Result<Self, Failure> {
        let mut both = self.clone();
        both.access = Arc::new(self.access.with_source(&source.access)?);
        source.await_server().map(|()| both)
    }
}
