//! Runs each test in PID, mount, network and cgroup namespaces of its own, which take everything with them when it ends.
//!
//! It stands in for libtest, whose `main` could not also be the supervisor's, and speaks as much of its command line as
//! `cargo test` and nextest need. The program runs as three processes: the runner, the first process of the namespaces
//! (`--init`), and the test (`--inside`).

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use litek8s_runtime::Choice;
use nix::sched::{CloneFlags, setns, unshare};
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::process::{Pid, Signal, WaitOptions};

use crate::node::Node;

const CGROUPS: &str = "/sys/fs/cgroup";
/// A guard against hangs, which also holds in the emulated machine.
const TIMEOUT: Duration = Duration::from_secs(240);

pub(crate) struct Test {
    pub(crate) name: &'static str,
    pub(crate) runtimes: &'static [(&'static str, Choice)],
    pub(crate) run: fn(Node) -> LocalBoxFuture<'static, ()>,
}

pub(crate) const RUNTIMES: [(&str, Choice); 2] = [("crun", Choice::Crun), ("runc", Choice::Runc)];

macro_rules! on_both {
    ($test:path) => {
        harness::Test {
            name: stringify!($test),
            runtimes: &harness::RUNTIMES,
            run: |node| Box::pin($test(node)),
        }
    };
}

macro_rules! on_crun {
    ($test:path) => {
        harness::Test { runtimes: &harness::RUNTIMES[..1], ..harness::on_both!($test) }
    };
}

pub(crate) use {on_both, on_crun};

pub(crate) fn main(tests: &[Test]) -> ExitCode {
    if let Some(code) = litek8s_runtime::supervisor::main() {
        return code;
    }
    let cases = tests.iter().flat_map(|test| {
        test.runtimes
            .iter()
            .map(move |(runtime, choice)| (format!("{}::{runtime}", test.name), *choice, test.run))
    });
    let cases: Vec<_> = cases.collect();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let passed = match words[..] {
        ["--init", name, dir, ref cgroups @ ..] => init(name, Path::new(dir), cgroups),
        ["--inside", name, dir] => {
            let (_, choice, run) = cases.iter().find(|(known, ..)| known == name).unwrap();
            let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            tokio
                .block_on(async { tokio::time::timeout(TIMEOUT, run(Node::new(dir.into(), *choice))).await })
                .is_ok()
        }
        _ => run_selected(cases.into_iter().map(|(name, ..)| name), &words),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_selected(names: impl Iterator<Item = String>, words: &[&str]) -> bool {
    let (mut filters, mut skipped) = (Vec::new(), Vec::new());
    let mut rest = words.iter().copied();
    while let Some(word) = rest.next() {
        match word {
            "--skip" => skipped.extend(rest.next()),
            "--format" | "--test-threads" | "--color" => _ = rest.next(),
            _ if word.starts_with('-') => {}
            _ => filters.push(word),
        }
    }
    let exact = words.contains(&"--exact");
    let any = |patterns: &[&str], name: &str| {
        patterns.iter().any(|pattern| if exact { name == *pattern } else { name.contains(pattern) })
    };
    let matches = |name: &str| (filters.is_empty() || any(&filters, name)) && !any(&skipped, name);
    let mut passed = true;
    for name in names.filter(|name| matches(name) && !words.contains(&"--ignored")) {
        if words.contains(&"--list") {
            println!("{name}: test");
        } else {
            let ok = run(&name);
            println!("test {name} ... {}", if ok { "ok" } else { "FAILED" });
            passed &= ok;
        }
    }
    passed
}

fn run(name: &str) -> bool {
    assert!(rustix::process::geteuid().is_root(), "these tests need root");
    let dir = tempfile::tempdir().unwrap();
    let cgroups = create_cgroups();
    let own = File::open("/proc/self/ns/pid").unwrap();
    unshare(CloneFlags::CLONE_NEWPID).unwrap();
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--init", name])
        .arg(dir.path())
        .args(&cgroups)
        .status();
    setns(own, CloneFlags::CLONE_NEWPID).unwrap();
    cgroups.iter().for_each(|dir| remove_cgroup(dir));
    status.unwrap().success()
}

fn is_v2() -> bool {
    Path::new(CGROUPS).join("cgroup.controllers").exists()
}

/// An empty cgroup in each hierarchy. On version 1 it is below ours, and so within our limits.
fn create_cgroups() -> Vec<PathBuf> {
    let name = format!("litek8s-test-{}", std::process::id());
    if fs::read_dir(CGROUPS).unwrap().next().is_none() {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
        mount::mount("cgroup2", CGROUPS, "cgroup2", MountFlags::empty(), None).unwrap();
        fs::write(Path::new(CGROUPS).join("cgroup.subtree_control"), "+cpu +memory +pids +hugetlb").unwrap();
    }
    if is_v2() {
        let dir = Path::new(CGROUPS).join(name);
        fs::create_dir(&dir).unwrap();
        return vec![dir];
    }
    let mut dirs = Vec::new();
    for (hierarchy, _, own) in hierarchies() {
        let parent = PathBuf::from(format!("{CGROUPS}/{hierarchy}{own}"));
        let dir = parent.join(&name);
        fs::create_dir(&dir).unwrap();
        if hierarchy == "cpuset" {
            for file in ["cpuset.cpus", "cpuset.mems"] {
                fs::write(dir.join(file), fs::read(parent.join(file)).unwrap()).unwrap();
            }
        }
        dirs.push(dir);
    }
    dirs
}

/// The directory, the controllers and our cgroup of each hierarchy that is mounted, on version 1 or hybrid.
fn hierarchies() -> Vec<(String, String, String)> {
    let text = fs::read_to_string("/proc/self/cgroup").unwrap();
    let all = text.lines().map(|line| {
        let (controllers, own) = line.split_once(':').unwrap().1.split_once(':').unwrap();
        let dir = if controllers.is_empty() { "unified" } else { controllers.trim_start_matches("name=") };
        (dir.to_owned(), controllers.to_owned(), own.to_owned())
    });
    all.filter(|(dir, ..)| Path::new(CGROUPS).join(dir).exists()).collect()
}

fn remove_cgroup(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap).filter(|entry| entry.path().is_dir()) {
        remove_cgroup(&entry.path());
    }
    // The last processes may need a moment to leave.
    let removed = (0..1000)
        .any(|_| fs::remove_dir(dir).inspect_err(|_| std::thread::sleep(Duration::from_millis(10))).is_ok());
    assert!(removed, "{} stays", dir.display());
}

/// A new mount namespace has copies of them, and would lose each in the middle of the test, when its owner unlinks it.
fn detach_mounts_of_other_tests(dir: &Path) {
    let places = [PathBuf::from("/run"), PathBuf::from("/var"), std::env::temp_dir()];
    let needed = [dir.to_owned(), std::env::current_exe().unwrap(), std::env::current_dir().unwrap()];
    let table = fs::read_to_string("/proc/self/mounts").unwrap();
    for point in table.lines().rev().map(|line| Path::new(line.split(' ').nth(1).unwrap())) {
        if places.iter().any(|place| point.starts_with(place))
            && !needed.iter().any(|path| path.starts_with(point))
        {
            // It may be gone already.
            let _ = mount::unmount(point, UnmountFlags::DETACH);
        }
    }
}

/// Makes the namespaces, runs the test, and reaps orphans meanwhile.
fn init(name: &str, dir: &Path, cgroups: &[&str]) -> bool {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
    cgroups.iter().for_each(|dir| fs::write(Path::new(dir).join("cgroup.procs"), "0").unwrap());
    let namespaces = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWCGROUP;
    unshare(namespaces | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC).unwrap();
    mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
    detach_mounts_of_other_tests(dir);
    if fs::read_to_string("/proc/self/mounts").unwrap().starts_with("rootfs / ") {
        // pivot_root cannot leave an initramfs, but it can leave a bind mount of it.
        mount::mount_bind_recursive("/", dir).unwrap();
        std::env::set_current_dir(dir).unwrap();
        mount::mount_move(".", "/").unwrap();
        rustix::process::chroot(".").unwrap();
    }
    let mount = |kind: &str, target: &Path, options: &str| {
        let options = std::ffi::CString::new(options).unwrap();
        mount::mount(kind, target, kind, MountFlags::empty(), options.as_c_str()).unwrap();
    };
    mount("proc", Path::new("/proc"), "");
    mount("tmpfs", Path::new("/run"), "mode=755");
    mount("tmpfs", dir, "mode=700");
    let (v2, hierarchies) = (is_v2(), hierarchies());
    mount::unmount(CGROUPS, UnmountFlags::DETACH).unwrap();
    mount(if v2 { "cgroup2" } else { "tmpfs" }, Path::new(CGROUPS), "");
    for (name, controllers, _) in hierarchies.iter().filter(|_| !v2) {
        let target = Path::new(CGROUPS).join(name);
        fs::create_dir(&target).unwrap();
        let none = if controllers.starts_with("name=") { "none," } else { "" };
        mount(
            if controllers.is_empty() { "cgroup2" } else { "cgroup" },
            &target,
            &format!("{none}{controllers}"),
        );
    }
    // As systemd has it.
    mount::mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC).unwrap();

    let test = Command::new(std::env::current_exe().unwrap()).args(["--inside", name]).arg(dir).spawn();
    let test = test.map(|child| Pid::from_child(&child)).unwrap();
    let mut ended = std::iter::repeat_with(|| rustix::process::wait(WaitOptions::empty()).unwrap().unwrap());
    ended.find(|(pid, _)| *pid == test).unwrap().1.exit_status() == Some(0)
}
