//! `dev boot`: creates a machine's namespaces and mounts, and becomes its init process. It mounts nothing on the host.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::unshare;
use nix::unistd::sethostname;

use super::{BOOT_ID, DISKS, Machine, NAMESPACES};
use crate::Disk;

/// The host's named network namespaces, where the agent finds those of `dev pod run`.
const NETNS: &str = "/run/netns";
const VAR_LIB: &str = "/var/lib";
/// The entry of a node's `/var/lib` that is the host's.
const HOST: &str = ".host";
/// What a Kubernetes on the host keeps in `/var/lib`. A node never gets the host's.
const PRIVATE: [&str; 5] = ["kubelet", "litek8s", "longhorn", "rancher", "rook"];

impl Machine {
    /// Replaces this process by the machine's init. Returns only with an error.
    pub(crate) fn boot(&self) -> Result<()> {
        let cgroups = self.load()?.context("only `dev up` boots a node")?.cgroups;
        // The cgroups that a process is in become the roots of its new cgroup namespace.
        cgroups.join_root()?;
        unshare(NAMESPACES.iter().map(|(_, kind)| *kind).collect()).context("create namespaces")?;
        propagate(MsFlags::MS_SLAVE)?;
        cgroups.delegate()?;
        sethostname(self.node.to_string())?;

        // A new sysfs shows the node's network devices, and has none of the host's cgroup mounts.
        let links = super::cgroups::links();
        umount2("/sys", MntFlags::MNT_DETACH).context("unmount /sys")?;
        mount_new("sysfs", Path::new("/sys"), "")?;
        cgroups.mount(&links)?;
        bind(&self.boot_id(), Path::new(BOOT_ID), MsFlags::empty())?;
        bind(&self.disk().join("log"), Path::new("/var/log"), MsFlags::empty())?;
        self.mount_run()?;
        self.mount_var_lib().context("mount the node's /var/lib")?;
        // As under systemd. The mounts remain slaves of the host's, so nothing propagates out of the node.
        propagate(MsFlags::MS_SHARED)?;

        let error = Command::new("sleep").arg("infinity").stderr(Stdio::null()).exec();
        Err(error).context("run sleep")
    }

    /// Mounts a `/var/lib` from the node's disk, for the kubelet's root and the data of storage drivers. What the host
    /// has there is reached through links.
    fn mount_var_lib(&self) -> Result<()> {
        let (target, draft) = (Path::new(VAR_LIB), Path::new("/run/lib"));
        fs::create_dir(draft)?;
        bind(&self.disk().join("lib"), draft, MsFlags::empty())?;
        // The disks are no link: the agent's state directory has the same path as on the host.
        for (source, name) in
            [(target, Path::new(HOST)), (Path::new(DISKS), Path::new(DISKS).strip_prefix(target)?)]
        {
            fs::create_dir_all(draft.join(name))?;
            bind(source, &draft.join(name), MsFlags::MS_REC)?;
        }
        for entry in fs::read_dir(target)? {
            let name = entry?.file_name();
            if PRIVATE.iter().all(|private| name != *private) && draft.join(&name).symlink_metadata().is_err()
            {
                symlink(Path::new(HOST).join(&name), draft.join(&name))?;
            }
        }
        mount(Some(draft), target, None::<&str>, MsFlags::MS_MOVE, None::<&str>)?;
        Ok(fs::remove_dir(draft)?)
    }

    /// Mounts an empty `/run`, and keeps what the node needs of the host's.
    fn mount_run(&self) -> Result<()> {
        let open = |path: &Path| File::open(path).with_context(|| format!("open {}", path.display()));
        let mut kept = vec![(self.directory.path(), MsFlags::empty()), (Path::new(NETNS), MsFlags::MS_REC)];
        // A server's own disk is a mount inside the cluster's directory, which the first bind mount leaves out.
        let data = self.directory.server_data(&self.node);
        if Disk::of(&self.directory, &self.node).exists() {
            kept.push((data.as_path(), MsFlags::empty()));
        }
        let sources = kept.iter().map(|(path, _)| open(path)).collect::<Result<Vec<File>>>()?;
        // With systemd-resolved or NetworkManager it is a link into /run.
        let resolver = fs::canonicalize("/etc/resolv.conf").ok().filter(|path| path.starts_with("/run"));
        let resolver = resolver.and_then(|path| Some((fs::read(&path).ok()?, path)));

        mount_new("tmpfs", Path::new("/run"), "mode=755")?;
        for ((path, flags), source) in kept.into_iter().zip(sources) {
            fs::create_dir_all(path)?;
            bind(Path::new(&format!("/proc/thread-self/fd/{}", source.as_raw_fd())), path, flags)?;
        }
        if let Some((text, path)) = resolver {
            path.parent().map(fs::create_dir_all).transpose()?;
            fs::write(path, text)?;
        }
        Ok(())
    }
}

/// Mounts a new file system of a kind that needs no device.
pub(super) fn mount_new(kind: &str, target: &Path, options: &str) -> Result<()> {
    mount(Some(kind), target, Some(kind), MsFlags::empty(), Some(options))
        .with_context(|| format!("mount {kind} ({options}) on {}", target.display()))
}

fn bind(source: &Path, target: &Path, flags: MsFlags) -> Result<()> {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | flags, None::<&str>)
        .with_context(|| format!("bind {}", target.display()))
}

fn propagate(kind: MsFlags) -> Result<()> {
    mount(None::<&str>, "/", None::<&str>, kind | MsFlags::MS_REC, None::<&str>)
        .context("change the propagation of /")
}
