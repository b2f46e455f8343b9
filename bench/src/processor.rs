//! CPU time of the server and of this client, which share the machine. Unlike elapsed time, it does not depend on other
//! load.

use std::time::Duration;

use anyhow::Context;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

/// CPU seconds used within a period.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Used {
    /// By this process.
    pub(crate) client: f64,
    /// By the server; 0 if its processes are not known.
    pub(crate) server: f64,
}

/// Reads the CPU times of this process and the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Meter<'a> {
    server: &'a [u32],
}

impl<'a> Meter<'a> {
    /// `server` has the IDs of the server's processes, if it runs on this machine.
    pub(crate) fn new(server: &'a [u32]) -> Self {
        Self { server }
    }

    /// The CPU time used so far.
    ///
    /// # Errors
    /// If the server has ended.
    pub(crate) fn read(self) -> anyhow::Result<Used> {
        let server = self.server.iter().map(|process| seconds(*process)).sum::<anyhow::Result<f64>>()?;
        Ok(Used { client: seconds(std::process::id())?, server })
    }

    /// The CPU time used since `begin`.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub(crate) fn since(self, begin: Used) -> anyhow::Result<Used> {
        let now = self.read()?;
        Ok(Used { client: now.client - begin.client, server: now.server - begin.server })
    }
}

/// User and system time of all threads of a process. `/proc` has it only in hundredths of a second.
fn seconds(process: u32) -> anyhow::Result<f64> {
    let time = clock_getcpuclockid(Pid::from_raw(i32::try_from(process)?)).and_then(|clock| clock.now());
    Ok(Duration::from(time.with_context(|| format!("read the CPU time of process {process}"))?).as_secs_f64())
}
