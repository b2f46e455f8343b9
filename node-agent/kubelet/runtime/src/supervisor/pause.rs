//! The first process of a PID namespace that a pod's containers share. It only reaps orphans.
//!
//! A container with `CAP_SYS_PTRACE` can take it over, so it has nothing worth taking: no privilege, no file of the host,
//! an empty root, and its program on a read-only mount.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Gid, Uid};
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::process::Pid;

use super::user_namespace::enter_as_root;
use super::{SUBCOMMAND, fork, reap};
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
    let started =
        if setup.id_range.is_some() { spawn_in(&program, &setup.dir.userns()) } else { spawn(&program) };
    remove_mount_point(&program)?;
    let (pid, said) = started.context("start the pause process")?;
    if said != READY {
        return Err(RuntimeError::Failed(format!("failed to start the pause process: {}", said.trim())));
    }
    // No container's id has a dot.
    pod.child("pause.init").add(pid)?;
    Ok(pid)
}

fn spawn(program: &Path) -> io::Result<(Pid, String)> {
    let own = File::open("/proc/self/ns/pid")?;
    unshare(CloneFlags::CLONE_NEWPID)?;
    let started = execute(program, None);
    setns(own, CloneFlags::CLONE_NEWPID)?;
    let (child, output) = started?;
    Ok((Pid::from_child(&child), io::read_to_string(output)?))
}

/// A container can mount `/proc` only for a PID namespace that was made in its user namespace. See [`run_in`].
fn spawn_in(program: &Path, user_namespace: &Path) -> io::Result<(Pid, String)> {
    let (mut child, output) = execute(program, Some(user_namespace))?;
    let input = child.stdin.take();
    child.wait()?;
    drop(input);
    let said = io::read_to_string(output)?;
    let started = said
        .split_once('\n')
        .and_then(|(pid, rest)| Some((Pid::from_raw(pid.parse().ok()?)?, rest.to_owned())));
    started.ok_or_else(|| io::Error::other(said.trim()))
}

fn execute(program: &Path, user_namespace: Option<&Path>) -> io::Result<(Child, io::PipeReader)> {
    let (output, writer) = io::pipe()?;
    let child = Command::new(program)
        .arg0("pause")
        .args([SUBCOMMAND, "--pause"])
        .args(user_namespace)
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;
    Ok((child, output))
}

/// Forks the process in a user namespace, prints its id, and leaves it to the supervisor.
pub(super) fn run_in(user_namespace: &Path) -> Result<()> {
    File::open(user_namespace).and_then(|file| enter_as_root(file.as_fd())).at("enter", user_namespace)?;
    unshare(CloneFlags::CLONE_NEWPID).context("create a PID namespace")?;
    if let Some(pid) = fork().context("fork")? {
        return writeln!(io::stdout(), "{pid}").context("write to the supervisor");
    }
    // The input ends once the supervisor is the parent, with whose end this process is to be killed.
    io::stdin().read_to_end(&mut Vec::new()).context("wait for the supervisor")?;
    run()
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
