//! A clock for a single server or agent, which tests can set. libfaketime, loaded into its process, adds the offset
//! in a file to the time of day. The monotonic clock, which timeouts and durations use, is not affected.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::state::Directory;
use crate::{Member, Process, Running};

/// The suffix of the clocks' files; the server's name precedes it.
const FILE: &str = "clock";
/// Debian's library directory, with a subdirectory for each architecture, and the library's path in there.
const LIBRARIES: &str = "/usr/lib";
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// Removes the files that libfaketime leaves when a process with a clock of its own is killed.
pub(crate) fn remove_shared_memory(directory: &Directory, process: &Process) {
    let Ok(member) = process.member.parse() else { return };
    let clocks = [ServerClock::of(directory, &member), ServerClock::of_agent(directory, &member)];
    let pid = process.running.pid;
    if clocks.iter().any(|clock| clock.0.exists()) && !Running::of(pid).alive() {
        for file in ["faketime_shm", "sem.faketime_sem"] {
            // A process that ended by itself has removed it.
            let _ = fs::remove_file(format!("/dev/shm/{file}_{pid}"));
        }
    }
}

/// The clock of one server.
#[derive(Debug, Clone)]
pub struct ServerClock(PathBuf);

impl ServerClock {
    pub(crate) fn of(directory: &Directory, server: &Member) -> Self {
        Self(directory.server_data(server).with_extension(FILE))
    }

    pub(crate) fn of_agent(directory: &Directory, node: &Member) -> Self {
        Self(directory.node_link(&node.to_string()).with_extension(FILE))
    }

    /// Sets the clock's offset from the machine's clock, in seconds.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn set(&self, seconds: i64) -> Result<()> {
        // The file is replaced atomically, because the process may read it at any time.
        let whole = self.0.with_extension("new");
        fs::write(&whole, format!("{seconds:+}\n")).and_then(|()| fs::rename(&whole, &self.0))?;
        Ok(())
    }

    /// The environment variables that make a process use this clock; empty when the server has no clock of its own.
    ///
    /// # Errors
    /// When libfaketime is not installed.
    pub fn environment(&self) -> Result<Vec<(&'static str, String)>> {
        if !self.0.exists() {
            return Ok(Vec::new());
        }
        let types = fs::read_dir(LIBRARIES)?.flatten().map(|entry| entry.path().join(LIBRARY));
        let library = types.into_iter().find(|path| path.exists());
        let library =
            library.with_context(|| format!("no {LIBRARY} in {LIBRARIES} (package libfaketime)"))?;
        Ok(vec![
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.0.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("NO_FAKE_STAT", "1".to_owned()),
        ])
    }
}
