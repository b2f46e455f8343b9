//! Runs the OCI runtime for a container with a user namespace, in a mount namespace that lasts only for that call.
//!
//! The runtime makes a container's mounts as the pod's root, who cannot enter the state directory. So the root file system
//! and the sources of all bind mounts are first bound at paths that it can reach, and `config.json` is changed to name those.
//! They are idmapped on the way, which the runtimes of most distributions cannot do. The host sees none of these mounts.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, fstatfs};
use rustix::fs::{FileType, StatVfsMountFlags};
use rustix::mount::{MountFlags, MountPropagationFlags};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::{Context, Result, RuntimeError};
use crate::idmap;
use crate::layout::{read_json, write_json};

/// Two directories that every host has and the OCI runtime does not use: a container gets its own. That of the root file
/// system must exist outside of the mount namespace too, because `runc exec` changes to it.
const ROOTFS: &str = "/dev/shm";
const SOURCES: &str = "/dev/pts";
/// The kernel refuses a remount in a user namespace that would clear one of these (mount_namespaces(7)).
const LOCKED_FLAGS: [(StatVfsMountFlags, &str); 4] = [
    (StatVfsMountFlags::RDONLY, "ro"),
    (StatVfsMountFlags::NOSUID, "nosuid"),
    (StatVfsMountFlags::NODEV, "nodev"),
    (StatVfsMountFlags::NOEXEC, "noexec"),
];

/// `config.json`, as far as it is changed.
#[derive(Serialize, Deserialize)]
struct Config {
    root: Root,
    mounts: Vec<Mount>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
struct Root {
    path: PathBuf,
    readonly: bool,
}

#[derive(Serialize, Deserialize)]
struct Mount {
    source: PathBuf,
    destination: String,
    #[serde(default)]
    options: Vec<String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// The process itself. It returns only if it fails.
pub(super) fn run(
    bundle: &Path,
    user_namespace: &Path,
    runtime: &OsStr,
    arguments: &[OsString],
) -> Result<()> {
    let path = bundle.join("config.json");
    let mut config: Config = read_json(&path)?
        .ok_or_else(|| RuntimeError::Failed(format!("{} is missing or damaged", path.display())))?;
    if !config.rest.get("linux").is_some_and(|linux| linux.get("uidMappings").is_some()) {
        return Err(RuntimeError::Invalid(
            "this release of the agent cannot run hostUsers: false".to_owned(),
        ));
    }
    unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace")?;
    rustix::mount::mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)
        .context("keep mounts from propagating to the host")?;
    stage(&mut config, bundle, &File::open(user_namespace).at("open", user_namespace)?)?;
    write_json(&path, &config)?;
    Err(Command::new(runtime).args(arguments).exec()).at("run", Path::new(runtime))
}

fn stage(config: &mut Config, bundle: &Path, user_namespace: &File) -> Result<()> {
    // All are cloned first, as a source may contain the two directories.
    let rootfs = idmap::clone_tree(&bundle.join(&config.root.path))?;
    let mut trees = Vec::new();
    for mount in config.mounts.iter_mut().filter(|mount| mount.has("bind") || mount.has("rbind")) {
        trees.push((mount.clone_source(user_namespace)?, mount));
    }
    config.root.path = ROOTFS.into();
    idmap::attach(&rootfs, &config.root.path)?;
    rustix::mount::mount("sources", SOURCES, "tmpfs", MountFlags::empty(), c"mode=711")
        .at("mount a tmpfs at", Path::new(SOURCES))?;
    for (index, ((tree, kind), mount)) in trees.into_iter().enumerate() {
        let target = Path::new(SOURCES).join(index.to_string());
        let created =
            if kind == FileType::Directory { fs::create_dir(&target) } else { fs::write(&target, "") };
        created.at("create", &target)?;
        idmap::attach(&tree, &target)?;
        mount.source = target;
    }
    Ok(())
}

impl Mount {
    fn has(&self, option: &str) -> bool {
        self.options.iter().any(|own| own == option)
    }

    /// Also changes the options to those that the clone needs.
    fn clone_source(&mut self, user_namespace: &File) -> Result<(OwnedFd, FileType)> {
        let tree = idmap::clone_tree(&self.source)?;
        let kind = FileType::from_raw_mode(rustix::fs::fstat(&tree).at("read", &self.source)?.st_mode);
        let flags = rustix::fs::fstatvfs(&tree).at("read", &self.source)?.f_flag;
        // Neither can be idmapped, and neither can come to hold a file with the pod's IDs.
        let is_device = matches!(kind, FileType::CharacterDevice | FileType::BlockDevice);
        let is_image = flags.contains(StatVfsMountFlags::RDONLY)
            && fstatfs(&tree).at("read", &self.source)?.filesystem_type() == OVERLAYFS_SUPER_MAGIC;
        if self.has(idmap::OPTION) && !is_device && !is_image {
            idmap::apply(&tree, user_namespace.as_fd(), &format!("the volume at {}", self.destination))?;
        }
        self.options.retain(|option| option != idmap::OPTION);
        let locked = LOCKED_FLAGS.into_iter().filter(|(flag, _)| flags.contains(*flag));
        self.options.extend(locked.map(|(_, option)| option.to_owned()));
        Ok((tree, kind))
    }
}
