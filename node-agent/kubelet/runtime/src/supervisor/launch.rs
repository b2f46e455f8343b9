//! One call of the OCI runtime that leaves a process behind: `run --detach`, `create` with `start`, or `exec --detach`.
//! When the runtime has exited, the process is a child of the supervisor, which is a subreaper.

use std::ffi::{CString, OsString};
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::spawn::{PosixSpawnAttr, PosixSpawnFileActions, PosixSpawnFlags, posix_spawn};
use nix::sys::signal::SigSet;
use rustix::net::SocketType;
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::Pid;
use serde::Deserialize;

use super::SUBCOMMAND;
use super::sealed::SealedRuntime;
use crate::ContainerId;
use crate::channel::{Channel, ShortPath, listen};
use crate::protocol::Setup;

/// The time after which the OCI runtime is killed. It hangs when a volume's file system does.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The most bytes of its error message that are passed on.
const MAX_MESSAGE: usize = 2048;

/// How the OCI runtime is executed.
pub(super) enum Program {
    /// From this copy if that can be executed, and else from its file.
    Direct(Option<PathBuf>),
    /// Through [`staging`](super::staging), for this bundle.
    Staged(PathBuf),
}

/// A call that is under way.
pub(super) struct Launch {
    /// The OCI runtime's process.
    pub(super) pid: Pid,
    /// `None` once it was killed.
    pub(super) deadline: Option<Instant>,
    files: CallFiles,
    /// Where the runtime sends the master of a terminal.
    console: Option<OwnedFd>,
    stdio: [OwnedFd; 3],
    /// The container that is being created, and is still to be started.
    unstarted: Option<ContainerId>,
}

/// A process that has started.
pub(super) struct Process {
    pub(super) pid: Pid,
    /// Our ends of its standard streams, non-blocking. With a terminal: the master, the master again, and nothing.
    pub(super) stdio: [Option<OwnedFd>; 3],
}

/// The files of a call: this path with their extensions. They are removed with this value.
///
/// The path leads through a descriptor of the supervisor. So it stays valid when an agent dies whose directory it is in,
/// and has no colon, before which crun would look for the type of its log.
struct CallFiles(ShortPath);

impl CallFiles {
    fn path(&self, extension: &str) -> PathBuf {
        self.0.path.with_extension(extension)
    }

    fn log_flags(&self) -> Vec<OsString> {
        vec!["--log".into(), self.path("log").into(), "--log-format".into(), "json".into()]
    }
}

impl Drop for CallFiles {
    fn drop(&mut self) {
        for extension in ["json", "log", "pid", "sock"] {
            // What stays goes with the bundle.
            let _ = fs::remove_file(self.path(extension));
        }
    }
}

impl Launch {
    /// Starts the container of a bundle.
    pub(super) fn run(
        setup: &Setup,
        sealed: &SealedRuntime,
        id: &ContainerId,
        tty: bool,
    ) -> io::Result<Self> {
        let bundle = setup.dir.bundle(id);
        let files = CallFiles(ShortPath::of(&bundle.join("run"))?);
        let program = match setup.id_range {
            Some(_) => Program::Staged(bundle.clone()),
            None => Program::Direct(sealed.path(&setup.oci_runtime)),
        };
        let mut command: Vec<OsString> =
            if setup.separate_start { vec!["create".into()] } else { vec!["run".into(), "--detach".into()] };
        command.extend(["--bundle".into(), bundle.into()]);
        let launch = Self::start(setup, program, id, files, command, tty)?;
        Ok(Self { unstarted: setup.separate_start.then(|| id.clone()), ..launch })
    }

    /// Calls `start` if it is `create` that has exited with `code`. Returns whether the launch goes on.
    pub(super) fn proceed(&mut self, setup: &Setup, code: i32) -> io::Result<bool> {
        let Some(id) = self.unstarted.take().filter(|_| code == 0) else { return Ok(false) };
        let mut arguments = self.files.log_flags();
        arguments.extend(["start".into(), setup.dir.oci_name(&id).into()]);
        self.pid = spawn(setup, Program::Direct(None), arguments, &[])?;
        self.deadline = Some(Instant::now() + TIMEOUT);
        Ok(true)
    }

    /// Starts the process that the file `NAME.json` describes. `name` is absolute, or relative to the bundle.
    pub(super) fn exec(
        setup: &Setup,
        sealed: &SealedRuntime,
        id: &ContainerId,
        name: &str,
        tty: bool,
    ) -> io::Result<Self> {
        let files = CallFiles(ShortPath::of(&setup.dir.bundle(id).join(name))?);
        let mut command =
            vec!["exec".into(), "--detach".into(), "--process".into(), files.path("json").into()];
        command.extend(tty.then(|| "--tty".into()));
        Self::start(setup, Program::Direct(sealed.path(&setup.oci_runtime)), id, files, command, tty)
    }

    fn start(
        setup: &Setup,
        program: Program,
        id: &ContainerId,
        files: CallFiles,
        command: Vec<OsString>,
        tty: bool,
    ) -> io::Result<Self> {
        let mut arguments = files.log_flags();
        arguments.extend(command);
        arguments.extend(["--pid-file".into(), files.path("pid").into()]);
        let socket = files.path("sock");
        let console = tty.then(|| listen(&socket, SocketType::STREAM)).transpose()?;
        if tty {
            arguments.extend(["--console-socket".into(), socket.into()]);
        }
        arguments.push(setup.dir.oci_name(id).into());

        // Always pipes. /dev/stdout cannot be opened on a socket, and a runtime may give a file to the container's user.
        let pipe = || pipe_with(PipeFlags::CLOEXEC);
        let ((its_in, our_in), (our_out, its_out), (our_err, its_err)) = (pipe()?, pipe()?, pipe()?);
        // Old crun leaves them to root, and another user could not open /dev/stdout. A pipe has no path but in /proc.
        [&its_in, &its_out, &its_err].into_iter().try_for_each(|fd| rustix::fs::fchmod(fd, 0o666.into()))?;
        let stdio = [our_in, our_out, our_err];
        stdio.iter().try_for_each(|fd| rustix::io::ioctl_fionbio(fd, true))?;
        let pid = spawn(setup, program, arguments, &[its_in, its_out, its_err])?;
        Ok(Self { pid, deadline: Some(Instant::now() + TIMEOUT), files, console, stdio, unstarted: None })
    }

    /// The process that the runtime left behind when it exited with `code`, or its error message.
    pub(super) fn finish(self, code: i32) -> Result<Process, String> {
        if code != 0 {
            return Err(self.error_message(code));
        }
        let written = fs::read_to_string(self.files.path("pid")).unwrap_or_default();
        let pid = written
            .trim()
            .parse()
            .ok()
            .and_then(Pid::from_raw)
            .ok_or("the OCI runtime wrote no process id")?;
        let stdio = match &self.console {
            None => self.stdio.map(Some),
            Some(listener) => terminal(listener).map_err(|error| {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
                format!("failed to receive the terminal: {error}")
            })?,
        };
        Ok(Process { pid, stdio })
    }

    fn error_message(&self, code: i32) -> String {
        #[derive(Deserialize)]
        struct Entry {
            level: String,
            msg: String,
        }
        if self.deadline.is_none() {
            return format!("the OCI runtime did not finish within {} s", TIMEOUT.as_secs());
        }
        let log = fs::read_to_string(self.files.path("log")).unwrap_or_default();
        let mut entries = log.lines().rev().filter_map(|line| serde_json::from_str::<Entry>(line).ok());
        let mut message =
            entries.find(|entry| entry.level != "warning").map(|entry| entry.msg).unwrap_or_else(|| {
                let mut said = [0; MAX_MESSAGE];
                let length = rustix::io::read(&self.stdio[2], &mut said).unwrap_or(0);
                String::from_utf8_lossy(&said[..length]).trim().to_owned()
            });
        message.truncate(message.floor_char_boundary(MAX_MESSAGE));
        if message.is_empty() { format!("the OCI runtime exited with code {code}") } else { message }
    }
}

/// The runtime has sent the master before it exited, so nothing is waited for.
fn terminal(listener: &OwnedFd) -> io::Result<[Option<OwnedFd>; 3]> {
    let master =
        Channel::accept(listener)?.receive_raw(&mut [0; 256])?.pop().ok_or(io::ErrorKind::UnexpectedEof)?;
    rustix::io::ioctl_fionbio(&master, true)?;
    Ok([Some(master.try_clone()?), Some(master), None])
}

/// Starts the OCI runtime. `std::process` would pass our blocked signals on to the container.
pub(super) fn spawn(
    setup: &Setup,
    program: Program,
    arguments: Vec<OsString>,
    stdio: &[OwnedFd],
) -> io::Result<Pid> {
    let (copy, file, wrapper): (_, PathBuf, Vec<OsString>) = match program {
        Program::Direct(copy) => (copy, setup.oci_runtime.clone(), Vec::new()),
        Program::Staged(bundle) => {
            let words = ["litek8s", SUBCOMMAND, "--stage"].map(OsString::from);
            let paths = [bundle, setup.dir.staging(), setup.dir.userns()].map(OsString::from);
            (None, "/proc/self/exe".into(), words.into_iter().chain(paths).collect())
        }
    };
    let first = [setup.oci_runtime.clone().into(), "--root".into(), setup.dir.state.oci().into()];
    let arguments =
        wrapper.into_iter().chain(first).chain(arguments).map(|word: OsString| CString::new(word.into_vec()));
    let arguments = arguments.collect::<Result<Vec<_>, _>>()?;
    let mut actions = PosixSpawnFileActions::init()?;
    for (fd, number) in stdio.iter().zip(0..) {
        actions.add_dup2(fd.as_raw_fd(), number)?;
    }
    let mut attributes = PosixSpawnAttr::init()?;
    attributes.set_sigmask(&SigSet::empty())?;
    attributes.set_sigdefault(&SigSet::all())?;
    attributes.set_flags(PosixSpawnFlags::POSIX_SPAWN_SETSIGMASK | PosixSpawnFlags::POSIX_SPAWN_SETSIGDEF)?;
    // Nothing else is passed on: both runtimes act on systemd's NOTIFY_SOCKET and LISTEN_FDS.
    let environment = [c"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"];
    let start = |program: &PathBuf| posix_spawn(program, &actions, &attributes, &arguments, &environment);
    // A security module may forbid to execute a memfd.
    let pid = copy.and_then(|copy| start(&copy).ok()).map_or_else(|| start(&file), Ok)?;
    Ok(Pid::from_raw(pid.as_raw()).ok_or(io::ErrorKind::InvalidData)?)
}
