//! A node's cgroups, one in each hierarchy of the host. They are the roots of its cgroup namespace, so every process
//! and cgroup of the node lies below them.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use litek8s_daemon::mountinfo;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::boot::mount_new;
use super::hierarchy::{self, Hierarchy, INIT_SCOPE, ROOT};
use crate::eventually;

/// The controllers that pods need.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// How often the processes of a cgroup are moved out of it, since an engine may start another one there at any time.
const ATTEMPTS: usize = 10;

/// The cgroups of one node. There are none on a host where they cannot be created.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Cgroups(Vec<Hierarchy>);

impl Cgroups {
    /// Chooses the paths, and creates nothing.
    pub(super) fn plan(name: &str) -> Result<Self> {
        let mounts = mountinfo::parse(fs::read("/proc/self/mountinfo")?);
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let init = fs::read_to_string("/proc/1/cgroup").unwrap_or_default();
        let top = hierarchy::top(&init, &own).filter(|top| can_be_emptied(&Path::new(ROOT).join(top)));
        Ok(Self(hierarchy::place(name, &mounts, &own, top.unwrap_or(Path::new("")))))
    }

    pub(super) fn create(&self) -> Result<()> {
        for hierarchy in &self.0 {
            let cgroup = &hierarchy.cgroup;
            fs::create_dir_all(cgroup).with_context(|| format!("create the cgroup {}", cgroup.display()))?;
            if hierarchy.is_unified() {
                fs::create_dir_all(cgroup.join(INIT_SCOPE))?;
                enable_controllers(cgroup.parent().unwrap_or(Path::new(ROOT)))?;
            } else if hierarchy.options.split(',').any(|controller| controller == "cpuset") {
                // A new v1 cpuset is empty, and takes no process.
                for file in ["cpuset.cpus", "cpuset.mems"] {
                    write(cgroup, file, &fs::read_to_string(cgroup.with_file_name(file))?)?;
                }
            }
        }
        Ok(())
    }

    /// Moves this process into the node's topmost cgroups.
    pub(super) fn join_root(&self) -> Result<()> {
        self.0.iter().try_for_each(|hierarchy| join(&hierarchy.cgroup))
    }

    /// Moves this process to where the node's init and agent run.
    pub(super) fn join_init(&self) -> Result<()> {
        match self.unified() {
            Some(cgroup) => join(&cgroup.join(INIT_SCOPE)),
            None => self.join_root(),
        }
    }

    /// On cgroup v2, leaves the topmost cgroup and gives its controllers to its children, as systemd does at boot.
    pub(super) fn delegate(&self) -> Result<()> {
        let Some(cgroup) = self.unified() else { return Ok(()) };
        self.join_init()?;
        // With `nsdelegate` this is the only kind of file of a namespace's root that can be written from inside.
        for controller in fs::read_to_string(cgroup.join("cgroup.controllers"))?.split_whitespace() {
            write(cgroup, "cgroup.subtree_control", &format!("+{controller}"))?;
        }
        Ok(())
    }

    /// Mounts the hierarchies inside the node's namespaces. The v2 hierarchy of a hybrid host then offers no
    /// controller, which crun insists on.
    pub(super) fn mount(&self, links: &[(PathBuf, PathBuf)]) -> Result<()> {
        if self.unified().is_none() && !self.0.is_empty() {
            mount_new("tmpfs", Path::new(ROOT), "mode=755")?;
            links.iter().try_for_each(|(link, target)| symlink(target, link))?;
        }
        for Hierarchy { mount_point, file_system, options, .. } in &self.0 {
            fs::create_dir_all(mount_point)?;
            mount_new(file_system, mount_point, options)?;
        }
        Ok(())
    }

    /// The processes in and below the cgroups. Each hierarchy has all of them.
    pub(super) fn processes(&self) -> Vec<Pid> {
        let cgroups = self.0.first().map(|hierarchy| tree(&hierarchy.cgroup)).unwrap_or_default();
        cgroups.iter().flat_map(|cgroup| processes(cgroup)).collect()
    }

    /// Kills all processes in and below the cgroups, and removes them.
    pub(super) fn remove(&self) -> Result<()> {
        eventually("its processes to end", || {
            let cgroups: Vec<PathBuf> = self.0.iter().flat_map(|hierarchy| tree(&hierarchy.cgroup)).collect();
            let pids: BTreeSet<Pid> = cgroups.iter().flat_map(|cgroup| processes(cgroup)).collect();
            // All are stopped first: when the power fails, no supervisor sees its container die.
            for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
                for pid in &pids {
                    // Fails for a process that has ended meanwhile.
                    let _ = kill(*pid, signal);
                }
            }
            // On cgroup v1, a frozen process dies only when it is thawed. Other hierarchies lack the file.
            cgroups.iter().for_each(|cgroup| drop(write(cgroup, "freezer.state", "THAWED")));
            cgroups.iter().try_for_each(|cgroup| match fs::remove_dir(cgroup) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.with_context(|| format!("remove the cgroup {}", cgroup.display())),
            })
        })
    }

    fn unified(&self) -> Option<&Path> {
        self.0.iter().find(|hierarchy| hierarchy.is_unified()).map(|hierarchy| hierarchy.cgroup.as_path())
    }
}

/// Gives the controllers of a v2 cgroup to its children. On a host, systemd has usually done so. In a container, the
/// cgroup's processes must first move into a child, which only the host's root cgroup is exempt from.
fn enable_controllers(parent: &Path) -> Result<()> {
    let enable = |controller: &str| write(parent, "cgroup.subtree_control", &format!("+{controller}"));
    // The host's root is the only cgroup without this file.
    if parent.join("cgroup.type").exists() {
        let leaf = parent.join(INIT_SCOPE);
        fs::create_dir_all(&leaf)?;
        for _ in 0..ATTEMPTS {
            for pid in fs::read_to_string(parent.join("cgroup.procs"))?.lines().filter(|pid| *pid != "0") {
                // Fails for a process that has ended meanwhile.
                let _ = write(&leaf, "cgroup.procs", pid);
            }
            // The kernel refuses this while the cgroup has processes, and afterwards lets none in. It would accept `cpu`
            // and `pids`, but then allow only threads in the children.
            if enable("memory").is_ok() {
                break;
            }
        }
    }
    // The agent names a controller that stays missing.
    CONTROLLERS.into_iter().for_each(|controller| drop(enable(controller)));
    Ok(())
}

/// Whether a v2 cgroup exists, and all of its processes are in our pid namespace. Others are listed as 0.
fn can_be_emptied(cgroup: &Path) -> bool {
    fs::read_to_string(cgroup.join("cgroup.procs")).is_ok_and(|pids| pids.lines().all(|pid| pid != "0"))
}

/// The links beside the host's v1 hierarchies with their targets, such as `cpu` to `cpu,cpuacct`.
pub(super) fn links() -> Vec<(PathBuf, PathBuf)> {
    let entries = fs::read_dir(ROOT).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.path(), fs::read_link(entry.path()).ok()?))).collect()
}

/// A cgroup and all below it, children first. Empty if it does not exist.
fn tree(cgroup: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(cgroup) else { return Vec::new() };
    let children = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    children.flat_map(|child| tree(&child.path())).chain([cgroup.to_owned()]).collect()
}

/// The processes of a cgroup, except the calling one. One that our pid namespace cannot see is listed as 0.
fn processes(cgroup: &Path) -> Vec<Pid> {
    let text = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    let pids = text.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0);
    pids.map(Pid::from_raw).filter(|pid| *pid != Pid::this()).collect()
}

fn join(cgroup: &Path) -> Result<()> {
    write(cgroup, "cgroup.procs", &std::process::id().to_string())
}

fn write(cgroup: &Path, file: &str, text: &str) -> Result<()> {
    let path = cgroup.join(file);
    fs::write(&path, text).with_context(|| format!("write {} to {}", text.trim(), path.display()))
}
