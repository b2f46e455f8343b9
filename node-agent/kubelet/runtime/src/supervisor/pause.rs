//! The first process of a PID namespace that a pod's containers share. It only reaps orphans.
//!
//! A container with `CAP_SYS_PTRACE` can take it over, so it has nothing worth taking: no privilege, no file of the host,
//! an empty root, and its program on a read-only mount.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Gid, Uid};
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::process::Pid;

use super::{SUBCOMMAND, reap};
use crate::cgroup::Cgroup;
use crate::error::{Context, Result, RuntimeError};
use crate::layout::remove_mount_point;
use crate::protocol::Setup;

/// The user and group of Kubernetes' pause image.
const NOBODY: u32 = 65_535;
const READY: &str = "ready\n";

/// Starts the process in a new PID namespace, and returns once it has given up its privileges.
pub(super) fn start(setup: &Setup, pod: &Cgroup) -> Result<Pid> {
    let program = setup.dir.pause();
    File::create(&program).at("create", &program)?;
    mount::mount_bind(&setup.program, &program).at("mount", &setup.program)?;
    mount::mount_remount(&program, MountFlags::BIND | MountFlags::RDONLY, "").at("remount", &program)?;
    let started = spawn(&program).context("start the pause process");
    remove_mount_point(&program)?;
    let (pid, said) = started?;
    if said != READY {
        return Err(RuntimeError::Failed(format!("failed to start the pause process: {}", said.trim())));
    }
    // No container's id has a dot.
    pod.child("pause.init").add(pid)?;
    Ok(pid)
}

fn spawn(program: &Path) -> io::Result<(Pid, String)> {
    let own = File::open("/proc/self/ns/pid")?;
    let (mut output, writer) = io::pipe()?;
    unshare(CloneFlags::CLONE_NEWPID)?;
    let child = Command::new(program)
        .arg0("pause")
        .args([SUBCOMMAND, "--pause"])
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn();
    setns(own, CloneFlags::CLONE_NEWPID)?;
    let pid = Pid::from_child(&child?);
    let mut said = String::new();
    output.read_to_string(&mut said)?;
    Ok((pid, said))
}

/// The process itself.
pub(super) fn run() -> Result<()> {
    let children = SigSet::from(Signal::SIGCHLD);
    children.thread_block().context("block signals")?;
    confine().context("confine the pause process")?;
    io::stdout().write_all(READY.as_bytes()).context("write to the supervisor")?;
    nix::unistd::close(1).and_then(|()| nix::unistd::close(2)).context("close the output")?;
    loop {
        children.wait().context("wait for a signal")?;
        while let Ok(Some(_)) = reap() {}
    }
}

fn confine() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    // Any directory that is sure to exist would do.
    mount::mount("empty", "/proc", "tmpfs", MountFlags::RDONLY, c"size=4k")?;
    std::env::set_current_dir("/proc")?;
    rustix::process::pivot_root(".", ".")?;
    mount::unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")?;
    rustix::thread::set_no_new_privs(true)?;
    nix::unistd::setgroups(&[])?;
    nix::unistd::setgid(Gid::from_raw(NOBODY))?;
    nix::unistd::setuid(Uid::from_raw(NOBODY))?;
    Ok(rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?)
}
