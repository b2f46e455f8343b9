//! Processes: the requests to stop, background processes, arguments, uptime, and the limit of open files.

use std::ffi::OsString;
use std::io;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

#[cfg(unix)]
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, setsid};
#[cfg(unix)]
use tokio::signal::unix::{self, SignalKind};
#[cfg(windows)]
use tokio::signal::windows;

#[cfg(windows)]
use super::win32;

/// The highest limit of open files that is set. Child processes inherit the limit, and some programs close every
/// possible descriptor when they start. It is the default of `fs.nr_open` on Linux, and `OPEN_MAX` on macOS, which
/// refuses more.
const MAX_OPEN_FILES: u64 = if cfg!(target_os = "macos") { 10_240 } else { 1 << 20 };

/// The ways in which a user or a service manager asks this process to stop.
#[cfg(unix)]
pub(crate) struct StopSignals(unix::Signal, unix::Signal);

#[cfg(unix)]
impl StopSignals {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self(unix::signal(SignalKind::terminate())?, unix::signal(SignalKind::interrupt())?))
    }

    /// Waits for the next one, and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.0.recv() => "SIGTERM",
            _ = self.1.recv() => "SIGINT",
        }
    }
}

/// The ways in which a user asks this process to stop. After its window is closed, it has five seconds left.
#[cfg(windows)]
pub(crate) struct StopSignals(windows::CtrlC, windows::CtrlBreak, windows::CtrlClose);

#[cfg(windows)]
impl StopSignals {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self(windows::ctrl_c()?, windows::ctrl_break()?, windows::ctrl_close()?))
    }

    /// Waits for the next one, and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.0.recv() => "Ctrl-C",
            _ = self.1.recv() => "Ctrl-Break",
            _ = self.2.recv() => "close",
        }
    }
}

/// Starts a process that outlives this one, its terminal and Ctrl-C. It gets no standard input. The caller should send
/// its output to a file, because whoever reads this process' output would otherwise wait for the child too.
///
/// # Errors
/// When the program cannot be started.
pub fn spawn_detached(command: &mut Command) -> io::Result<Child> {
    #[cfg(unix)]
    // SAFETY: between fork and exec the closure makes one system call, and does not allocate.
    unsafe {
        std::os::unix::process::CommandExt::pre_exec(command, || Ok(setsid().map(drop)?));
    }
    #[cfg(windows)]
    win32::detach(command);
    command.stdin(Stdio::null()).spawn()
}

/// The inverse of [`OsStr::as_encoded_bytes`](std::ffi::OsStr::as_encoded_bytes). On Windows, what is not valid Unicode
/// is replaced.
pub fn os_string_of(bytes: &[u8]) -> OsString {
    #[cfg(unix)]
    return std::os::unix::ffi::OsStringExt::from_vec(bytes.to_vec());
    #[cfg(windows)]
    return String::from_utf8_lossy(bytes).into_owned().into();
}

/// The time since the machine was started, including suspension. Only Linux' daemons ask; elsewhere it is zero.
pub(crate) fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    return rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into().unwrap_or_default();
    #[cfg(not(target_os = "linux"))]
    return Duration::ZERO;
}

/// The soft limit of open files. Windows has no such limit.
pub(crate) fn open_files_limit() -> u64 {
    #[cfg(unix)]
    return getrlimit(Resource::Nofile).current.unwrap_or(MAX_OPEN_FILES);
    #[cfg(windows)]
    return MAX_OPEN_FILES;
}

/// Raises the soft limit of open files to the hard limit.
pub(crate) fn raise_open_files_limit() -> io::Result<()> {
    #[cfg(unix)]
    {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let wanted = maximum.unwrap_or(MAX_OPEN_FILES).min(MAX_OPEN_FILES);
        if current.is_some_and(|current| current < wanted) {
            setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })?;
        }
    }
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use rustix::process::{Pid, getsid};

    use super::*;

    #[test]
    fn a_detached_process_has_its_own_session() {
        let mut child = spawn_detached(Command::new("sleep").arg("60")).unwrap();
        let id = Pid::from_child(&child);
        let session = getsid(Some(id));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(session, Ok(id));
    }
}
