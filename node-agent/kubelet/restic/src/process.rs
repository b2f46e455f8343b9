//! A child process that dies with its parent, optionally in namespaces of its own. They end with it, so no crash leaves a
//! mount behind.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc;

use nix::sched::{CloneFlags, unshare};
use rustix::mount::{self, MountFlags, MountPropagationFlags};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

/// How the process sees the machine.
#[derive(Default)]
pub(crate) struct Namespaces {
    pub(crate) hostname: Option<String>,
    /// It sees no other process.
    pub(crate) own_pids: bool,
    /// A directory, and the absolute path at which it appears, read-only.
    pub(crate) view: Option<(PathBuf, String)>,
}

/// Dropping it kills the process.
pub(crate) struct Process {
    child: Child,
    /// Keeps the thread that has started it: `PR_SET_PDEATHSIG` fires when that thread ends.
    _parent: mpsc::Sender<()>,
}

impl Process {
    /// [`io::ErrorKind::NotFound`] means that the program is missing.
    pub(crate) fn spawn(command: Command, namespaces: Namespaces) -> io::Result<Self> {
        let ((started, child), (parent, dropped)) = (mpsc::channel(), mpsc::channel());
        std::thread::Builder::new().name("restic".to_owned()).spawn(move || {
            let entered =
                namespaces.enter().map_err(|error| io::Error::other(format!("its namespaces: {error}")));
            started.send(entered.and_then(|()| start(command))).ok();
            dropped.recv().ok();
        })?;
        let child = child.recv().map_err(io::Error::other)??;
        // It would inherit the agent's score, and pods would be killed for its memory.
        fs::write(format!("/proc/{}/oom_score_adj", child.id()), "1000").ok();
        Ok(Self { child, _parent: parent })
    }

    /// The bytes that it has read and written, on files and sockets, if the kernel counts them.
    pub(crate) fn transferred(&self) -> Option<u64> {
        Some(self.counter("rchar: ")? + self.written()?)
    }

    pub(crate) fn written(&self) -> Option<u64> {
        self.counter("wchar: ")
    }

    fn counter(&self, prefix: &str) -> Option<u64> {
        let counters = fs::read_to_string(format!("/proc/{}/io", self.child.id())).ok()?;
        counters.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())
    }

    pub(crate) fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
    }
}

#[allow(unsafe_code, reason = "only the child can ask for a signal at its parent's death")]
fn start(mut command: Command) -> io::Result<Child> {
    let parent = getpid();
    let die_with_parent = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // In a PID namespace of its own, it sees no parent.
        if getppid().is_none_or(|it| it == parent) { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    };
    // SAFETY: between fork and exec, the closure makes two system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(die_with_parent) }.spawn()
}

impl Namespaces {
    /// For the calling thread and its children.
    fn enter(&self) -> io::Result<()> {
        if let Some(hostname) = &self.hostname {
            unshare(CloneFlags::CLONE_NEWUTS)?;
            nix::unistd::sethostname(hostname)?;
        }
        if self.own_pids {
            unshare(CloneFlags::CLONE_NEWPID)?;
        }
        self.view.as_ref().map_or(Ok(()), |(directory, path)| change_root(directory, path))
    }
}

/// Makes a root that has all of the machine's, and `directory` at `path`. The machine's own root gets no mount point.
fn change_root(directory: &Path, path: &str) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount::mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    // The new root covers the directory, as the one place that is known to exist and that restic needs no more.
    let (source, root) = (File::open(directory)?, directory);
    mount::mount("tmpfs", root, "tmpfs", MountFlags::empty(), c"mode=755")?;
    mount::mount_change(root, MountPropagationFlags::UNBINDABLE)?;
    let target = root.join(path.trim_start_matches('/'));
    fs::create_dir_all(&target)?;
    mount::mount_bind(format!("/proc/self/fd/{}", source.as_raw_fd()), &target)?;
    // A pod may replace a directory with a link just as restic enters it.
    let flags = MountFlags::RDONLY
        | MountFlags::NODEV
        | MountFlags::NOSUID
        | MountFlags::NOEXEC
        | MountFlags::NOSYMFOLLOW;
    mount::mount_remount(&target, MountFlags::BIND | flags, "")?;
    let covered = directory.canonicalize()?;
    for entry in fs::read_dir("/")? {
        let entry = entry?;
        let (kind, inside) = (entry.file_type()?, root.join(entry.file_name()));
        if inside.exists() || entry.path() == covered {
            continue;
        }
        if kind.is_symlink() {
            std::os::unix::fs::symlink(entry.path().read_link()?, inside)?;
        } else if kind.is_dir() {
            fs::create_dir(&inside)?;
            if let Err(error) = mount::mount_bind_recursive(entry.path(), inside) {
                tracing::debug!(path = %entry.path().display(), %error, "failed to bind a directory for restic, continuing");
            }
        }
    }
    rustix::process::chroot(root)?;
    Ok(rustix::process::chdir("/")?)
}
