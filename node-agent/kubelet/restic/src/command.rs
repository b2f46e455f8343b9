//! One run of restic: its lines, its exit status, and its end when it is cancelled or makes no progress.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use litek8s_protocol::backup::{Failure, Reason};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};

use crate::diagnosis::Diagnosis;
use crate::process::{Namespaces, Process};
use crate::restic::Restic;

const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Fewer bytes are no progress: an idle restic refreshes its lock.
const MIN_PROGRESS: u64 = 64 << 10;
/// The largest page, and so the largest packet in a pipe.
const READ_SIZE: usize = 64 << 10;
/// `restic backup` has written a snapshot that lacks some files.
const EXIT_INCOMPLETE: i32 = 3;

/// A run of restic that has not begun.
pub struct Command<'a> {
    restic: &'a Restic,
    arguments: Vec<OsString>,
    pub(crate) namespaces: Namespaces,
    pub(crate) stdout: Option<File>,
    /// The working directory.
    pub(crate) directory: Option<&'a Path>,
    /// restic writes to a pipe that holds one packet, so it cannot get far ahead of the line that is being handled.
    pub(crate) is_paced: bool,
    pub(crate) may_be_incomplete: bool,
    /// Gets the bytes that restic has written, several times a second.
    pub(crate) on_written: Option<&'a dyn Fn(u64)>,
    /// Likewise for the bytes that it has read and written.
    pub(crate) on_transferred: Option<&'a dyn Fn(u64)>,
}

impl Restic {
    /// A subcommand with its arguments.
    pub fn command(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command<'_> {
        Command {
            restic: self,
            arguments: arguments.into_iter().map(|it| it.as_ref().to_owned()).collect(),
            namespaces: Namespaces { hostname: self.hostname.clone(), ..Namespaces::default() },
            stdout: None,
            directory: None,
            is_paced: false,
            may_be_incomplete: false,
            on_written: None,
            on_transferred: None,
        }
    }
}

impl Command<'_> {
    /// Runs it to its end. `on_line` gets the lines of both outputs, and its error kills restic.
    pub fn run(self, on_line: &mut dyn FnMut(&str) -> Result<(), Failure>) -> Result<(), Failure> {
        let Self { restic, may_be_incomplete, on_written, on_transferred, .. } = self;
        restic.await_server()?;
        let mut diagnosis = Diagnosis::new(&restic.access);
        let (mut output, input) = pipe(self.is_paced).map_err(not_run)?;
        let mut process = self.spawn(input).map_err(not_run)?;
        let mut activity = Activity::new();
        let (mut buffer, mut line) = (vec![0; READ_SIZE], Vec::new());
        while let Some(bytes) = read(&mut output, &mut buffer).map_err(not_run)? {
            restic.check_cancelled()?;
            activity.printed += bytes.len() as u64;
            for part in bytes.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.ends_with(b"\n") {
                    let text = String::from_utf8_lossy(&line);
                    let text = text.trim();
                    let text = text.strip_prefix("\x1b[2K").unwrap_or(text);
                    diagnosis.observe(text)?;
                    on_line(text)?;
                    if text.starts_with(r#"{"message_type":"verbose_status""#) {
                        activity.progressed = Instant::now();
                    }
                    line.clear();
                }
            }
            if let Some(report) = on_written {
                report(process.written().unwrap_or(0));
            }
            if let Some(report) = on_transferred {
                report(process.transferred().unwrap_or(0));
            }
            if activity.idle_time(&process) > restic.idle_timeout {
                return Err(diagnosis.stalled(restic.idle_timeout));
            }
        }
        let status = process.wait().map_err(not_run)?;
        if status.success() || may_be_incomplete && status.code() == Some(EXIT_INCOMPLETE) {
            return Ok(());
        }
        diagnosis.observe(&String::from_utf8_lossy(&line))?;
        Err(diagnosis.exited(status))
    }

    /// Runs it, and returns whether it has printed `phrase` or has failed because the repository is damaged.
    pub(crate) fn reports_damage(self, phrase: &str) -> Result<bool, Failure> {
        let mut has_printed = false;
        let result = self.run(&mut |line| {
            has_printed |= line.contains(phrase);
            Ok(())
        });
        match result {
            Ok(()) => Ok(has_printed),
            Err(failure) if failure.reason == Reason::Damaged => Ok(true),
            Err(failure) if failure.reason == Reason::Failed && has_printed => Ok(true),
            Err(failure) => Err(failure),
        }
    }

    fn spawn(self, output: OwnedFd) -> io::Result<Process> {
        let Restic { access, cache, upload_limit, .. } = self.restic;
        let mut command = std::process::Command::new("restic");
        access.apply(&mut command);
        if self.arguments.iter().any(|it| it == "--json") {
            command.env("RESTIC_PROGRESS_FPS", "2");
        }
        // restic counts in KiB, and takes 0 for no limit.
        command.args(upload_limit.map(|bytes| format!("--limit-upload={}", (bytes >> 10).clamp(1, 1 << 30))));
        match cache {
            Some(directory) => command.arg("--cleanup-cache").arg("--cache-dir").arg(directory),
            None => command.arg("--no-cache"),
        };
        if let Some(directory) = self.directory {
            command.current_dir(directory);
        }
        command.args(self.arguments).stdin(Stdio::null()).stderr(output.try_clone()?);
        command.stdout(self.stdout.map_or(output, OwnedFd::from));
        Process::spawn(command, self.namespaces)
    }
}

/// When restic last did more than print its status.
struct Activity {
    printed: u64,
    transferred: u64,
    sampled: Instant,
    progressed: Instant,
}

impl Activity {
    fn new() -> Self {
        Self { printed: 0, transferred: 0, sampled: Instant::now(), progressed: Instant::now() }
    }

    fn idle_time(&mut self, process: &Process) -> Duration {
        if self.sampled.elapsed() >= SAMPLE_INTERVAL {
            self.sampled = Instant::now();
            let transferred = process.transferred().map(|bytes| bytes.saturating_sub(self.printed));
            if transferred.is_none_or(|bytes| bytes >= self.transferred + MIN_PROGRESS) {
                (self.transferred, self.progressed) = (transferred.unwrap_or(0), self.sampled);
            }
        }
        self.sampled.saturating_duration_since(self.progressed)
    }
}

fn pipe(is_paced: bool) -> io::Result<(File, OwnedFd)> {
    let (reader, writer) =
        pipe_with(if is_paced { PipeFlags::CLOEXEC | PipeFlags::DIRECT } else { PipeFlags::CLOEXEC })?;
    if is_paced {
        fcntl_setpipe_size(&writer, 1)?;
    }
    Ok((reader.into(), writer))
}

/// What arrives within [`POLL_INTERVAL`], or `None` at the end.
fn read<'a>(output: &mut File, buffer: &'a mut [u8]) -> io::Result<Option<&'a [u8]>> {
    match poll(&mut [PollFd::new(output, PollFlags::IN)], Some(&POLL_INTERVAL)) {
        Ok(0) | Err(Errno::INTR) => return Ok(Some(&[])),
        result => result?,
    };
    let length = output.read(buffer)?;
    Ok((length > 0).then_some(&buffer[..length]))
}

fn not_run(error: io::Error) -> Failure {
    if error.kind() == io::ErrorKind::NotFound {
        Failure::new(
            Reason::ResticMissing,
            "restic is not installed: install the package restic, 0.14 or later",
        )
    } else {
        Failure::new(Reason::Failed, format!("failed to run restic: {error}"))
    }
}
