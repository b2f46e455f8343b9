//! What a node that runs pods has besides its network: a disk, cgroups, and mount, cgroup, UTS and IPC namespaces.
//!
//! An init process that only sleeps holds the namespaces, so they outlive the agent. No mount of a node is visible on
//! the host, and all of them end with the node's last process.

mod boot;
mod cgroups;
mod hierarchy;

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::mounts;
use litek8s_dev::Progress;
use litek8s_kernel::Netns;
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use serde::{Deserialize, Serialize};

use self::cgroups::Cgroups;
use crate::disk::LOSSY_DISK_SIZE;
use crate::state::{Directory, write_private};
use crate::topology::namespace_prefix;
use crate::{ClusterName, Disk, Member, Running};

/// The parent of the nodes' disks. `/run` is no place for images and volumes: it is usually small and `noexec`.
const DISKS: &str = "/var/lib/litek8s-dev";
/// The file that marks a cluster's disks as a tmpfs of ours.
const IN_MEMORY: &str = ".tmpfs";
/// The kernel's id of this boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The namespaces of a machine, by their names in `/proc/PID/ns`. The mount namespace is entered last.
const NAMESPACES: [(&str, CloneFlags); 4] = [
    ("cgroup", CloneFlags::CLONE_NEWCGROUP),
    ("uts", CloneFlags::CLONE_NEWUTS),
    ("ipc", CloneFlags::CLONE_NEWIPC),
    ("mnt", CloneFlags::CLONE_NEWNS),
];

/// A node's machine, running or not.
#[derive(Debug)]
pub(crate) struct Machine {
    cluster: ClusterName,
    node: Member,
    directory: Directory,
}

/// One boot of a machine. It is saved before the cgroups are created, so that `down` finds them after a crash.
#[derive(Debug, Serialize, Deserialize)]
struct Boot {
    cgroups: Cgroups,
    /// `None` until the namespaces are complete.
    init: Option<Running>,
}

impl Machine {
    pub(crate) fn of(cluster: &ClusterName, node: &Member) -> Self {
        Self { cluster: cluster.clone(), node: node.clone(), directory: Directory::of(cluster) }
    }

    /// The machines of a cluster that were ever booted.
    pub(crate) fn all(cluster: &ClusterName) -> Vec<Self> {
        let entries = fs::read_dir(Directory::of(cluster).machines()).into_iter().flatten().flatten();
        let nodes = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        nodes.map(|node| Self::of(cluster, &node)).collect()
    }

    /// The directory with the disks of a cluster's machines.
    pub(crate) fn disks(cluster: &ClusterName) -> PathBuf {
        Path::new(DISKS).join(cluster.as_str())
    }

    /// Whether the machine's files exist. Those in a tmpfs do not outlast a restart of their container.
    pub(crate) fn has_disk(&self) -> bool {
        self.disk().exists()
    }

    /// Removes the disks of a cluster whose machines are off.
    pub(crate) fn remove_disks(cluster: &ClusterName) -> Result<()> {
        let disks = Self::disks(cluster);
        if disks.exists() {
            Disk::remove_all(&disks)?;
            if disks.join(IN_MEMORY).exists() {
                umount2(&disks, MntFlags::MNT_DETACH)
                    .with_context(|| format!("unmount {}", disks.display()))?;
            }
            let table = String::from_utf8_lossy(&fs::read("/proc/thread-self/mounts")?).into_owned();
            if let Some((point, _)) = mounts::parse(&table).find(|(point, _)| point.starts_with(&disks)) {
                bail!("{} is a mount point, whose files would be erased: unmount it first", point.display());
            }
            fs::remove_dir_all(&disks).with_context(|| format!("remove {}", disks.display()))?;
            // Fails while another cluster has disks.
            let _ = fs::remove_dir(DISKS);
        }
        Ok(())
    }

    /// Puts a cluster's disks into a tmpfs if they would lie on overlayfs, as in a container. The kernel mounts no
    /// container's root from there.
    pub(crate) fn avoid_overlayfs(cluster: &ClusterName, progress: &Progress) -> Result<()> {
        let disks = Self::disks(cluster);
        let create = || fs::DirBuilder::new().recursive(true).mode(0o700).create(&disks);
        // Another cluster's `down` may remove the parent at the same moment.
        create().or_else(|_| create()).with_context(|| format!("create {}", disks.display()))?;
        // The mount would hide the disks of nodes that have been started.
        if statfs(&disks)?.filesystem_type() != OVERLAYFS_SUPER_MAGIC || disks.read_dir()?.next().is_some() {
            return Ok(());
        }
        boot::mount_new("tmpfs", &disks, "mode=700")?;
        File::create(disks.join(IN_MEMORY))?;
        progress.say(format!(
            "{DISKS} is on overlayfs, so images and volumes are kept in memory; mount a volume there to \
         avoid that"
        ));
        Ok(())
    }

    /// The file system that holds the machine's files with `--lossy-disks`.
    pub(crate) fn lossy_disk(&self) -> Disk {
        Disk::at(self.disk())
    }

    /// Creates and mounts that file system unless it exists.
    pub(crate) fn make_lossy_disk(&self) -> Result<()> {
        let create = || fs::DirBuilder::new().recursive(true).mode(0o700).create(self.disk());
        // Another cluster's `down` may remove the parent at the same moment.
        create().or_else(|_| create())?;
        self.lossy_disk().make(LOSSY_DISK_SIZE)
    }

    /// The id of the machine's current boot.
    pub(crate) fn read_boot_id(&self) -> Result<String> {
        let text = fs::read_to_string(self.boot_id())
            .with_context(|| format!("read the boot id of {}", self.node))?;
        Ok(text.trim().to_owned())
    }

    /// The processes of the machine and of its pods.
    pub(crate) fn processes(&self) -> Result<Vec<Running>> {
        let pids = self.load()?.map(|boot| boot.cgroups.processes()).unwrap_or_default();
        Ok(pids.into_iter().map(|pid| Running::of(pid.as_raw().unsigned_abs())).collect())
    }

    /// Boots the machine in the node's network namespace, unless it is running.
    pub(crate) fn power_on(&self, network: &Netns, program: &Path, progress: &Progress) -> Result<()> {
        if self.load()?.and_then(|boot| boot.init).is_some_and(|init| init.alive()) {
            return Ok(());
        }
        self.power_off()?;
        // The kernel's defaults, which a user's machine has too.
        network.write_sysctl("net/ipv4/ip_forward", "0")?;
        if crate::network::has_ipv6() {
            network.write_sysctl("net/ipv6/conf/all/forwarding", "0")?;
        }
        self.create_files().with_context(|| format!("create the disk {}", self.disk().display()))?;
        let name = format!("{}{}", namespace_prefix(&self.cluster), self.node);
        let mut boot = Boot { cgroups: Cgroups::plan(&name)?, init: None };
        self.save(&boot)?;
        if let Err(error) = boot.cgroups.create() {
            // VIPs and the mesh need no cgroups, and the agent reports that it cannot run pods.
            progress.say(format!("{} cannot run pods: failed to {error:#}", self.node));
            std::mem::take(&mut boot.cgroups).remove()?;
            self.save(&boot)?;
        }
        let mut command = network.command(program)?;
        command.args(["dev", "boot", "--name", self.cluster.as_str(), &self.node.to_string()]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.current_dir("/").process_group(0).spawn().context("start init")?;
        // Init closes the pipe when it is ready, or writes why it is not and exits.
        let mut complaint = String::new();
        child.stderr.take().context("init has no stderr")?.read_to_string(&mut complaint)?;
        let init = Running::of(child.id());
        ensure!(complaint.is_empty() && init.alive(), "{} failed to boot: {}", self.node, complaint.trim());
        boot.init = Some(init);
        self.save(&boot)
    }

    /// Ends all processes at once and without warning, and removes the cgroups. The disk stays.
    pub(crate) fn power_off(&self) -> Result<()> {
        let Some(boot) = self.load()? else { return Ok(()) };
        boot.cgroups.remove().with_context(|| format!("power {} off", self.node))?;
        if let Some(init) = boot.init {
            crate::down::kill(init)?;
        }
        Ok(fs::remove_file(self.record())?)
    }

    /// Moves this process into the machine's cgroups and the calling thread into its namespaces, for an `exec` that
    /// follows. The working directory stays if the node has it. Does nothing for a member without a machine.
    pub(crate) fn enter(&self) -> Result<()> {
        if !self.files().exists() {
            return Ok(());
        }
        let Some(Boot { cgroups, init: Some(init) }) =
            self.load()?.filter(|boot| boot.init.is_some_and(|init| init.alive()))
        else {
            bail!("{} is off: start it with `litek8s dev start --name {} {0}`", self.node, self.cluster);
        };
        let working_directory = std::env::current_dir();
        cgroups.join_init()?;
        // Threads share their root and working directory, and setns(2) refuses to change a shared one.
        unshare(CloneFlags::CLONE_FS)?;
        for (name, kind) in NAMESPACES {
            let namespace = File::open(format!("/proc/{}/ns/{name}", init.pid))?;
            setns(namespace, kind).with_context(|| format!("enter the {name} namespace of {}", self.node))?;
        }
        let _ = working_directory.and_then(std::env::set_current_dir);
        Ok(())
    }

    /// The arguments with which `litek8s` executes a command, given after them, on this machine.
    pub(crate) fn exec_arguments(&self) -> [String; 6] {
        ["dev", "exec", "--name", self.cluster.as_str(), &self.node.to_string(), "--"].map(str::to_owned)
    }

    fn create_files(&self) -> std::io::Result<()> {
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        let (state, link) = (self.disk().join("agent"), self.directory.node_link(&self.node.to_string()));
        // Another cluster's `down` may remove the parent at the same moment.
        builder.create(&state).or_else(|_| builder.create(&state))?;
        builder.create(self.files())?;
        builder.mode(0o755).create(self.disk().join("log"))?;
        builder.create(self.disk().join("lib"))?;
        if link.symlink_metadata().is_err() {
            symlink(&state, link)?;
        }
        fs::write(self.boot_id(), fs::read("/proc/sys/kernel/random/uuid")?)
    }

    fn disk(&self) -> PathBuf {
        Self::disks(&self.cluster).join(self.node.to_string())
    }

    fn files(&self) -> PathBuf {
        self.directory.machines().join(self.node.to_string())
    }

    fn boot_id(&self) -> PathBuf {
        self.files().join("boot_id")
    }

    fn record(&self) -> PathBuf {
        self.files().join("boot.json")
    }

    fn load(&self) -> Result<Option<Boot>> {
        let path = self.record();
        match fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            text => serde_json::from_slice(&text?).with_context(|| format!("read {}", path.display())),
        }
    }

    fn save(&self, boot: &Boot) -> Result<()> {
        write_private(&self.record(), &serde_json::to_vec_pretty(boot)?)
    }
}
