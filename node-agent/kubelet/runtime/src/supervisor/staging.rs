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
use crate::layout::{create_private_dir, read_json, write_json};

/// Each as statvfs(3), mount_setattr(2) and `config.json` have it.
const RESTRICTIONS: [(StatVfsMountFlags, u64, &str); 4] = [
    (StatVfsMountFlags::RDONLY, libc::MOUNT_ATTR_RDONLY, "ro"),
    (StatVfsMountFlags::NOSUID, libc::MOUNT_ATTR_NOSUID, "nosuid"),
    (StatVfsMountFlags::NODEV, libc::MOUNT_ATTR_NODEV, "nodev"),
    (StatVfsMountFlags::NOEXEC, libc::MOUNT_ATTR_NOEXEC, "noexec"),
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
    staging: &Path,
    user_namespace: &Path,
    runtime: &OsStr,
    arguments: &[OsString],
) -> Result<()> {
    // The link has to stay, or the container's environment would be on the disk.
    let link = bundle.join("config.json");
    let path = link.canonicalize().at("resolve", &link)?;
    let mut config: Config = read_json(&path)?
        .ok_or_else(|| RuntimeError::Failed(format!("{} is missing or damaged", path.display())))?;
    if config.rest.get("linux").and_then(|linux| linux.get("uidMappings")).is_none() {
        return Err(RuntimeError::Invalid(
            "this release of the agent cannot run hostUsers: false".to_owned(),
        ));
    }
    unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace")?;
    rustix::mount::mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)
        .context("keep mounts from propagating to the host")?;
    stage(&mut config, bundle, staging, &File::open(user_namespace).at("open", user_namespace)?)?;
    write_json(&path, &config)?;
    Err(Command::new(runtime).args(arguments).exec()).at("run", Path::new(runtime))
}

fn stage(config: &mut Config, bundle: &Path, staging: &Path, user_namespace: &File) -> Result<()> {
    // All are cloned first, as a source may contain `staging`.
    let rootfs = idmap::clone_tree(&bundle.join(&config.root.path))?;
    let mut trees = Vec::new();
    for mount in config.mounts.iter_mut().filter(|mount| mount.has("bind") || mount.has("rbind")) {
        trees.push((mount.clone_source(user_namespace)?, mount));
    }
    config.root.path = staging.join("rootfs");
    // On the host too, where `runc exec` changes to it.
    create_private_dir(&config.root.path)?;
    rustix::mount::mount("staging", staging, "tmpfs", MountFlags::empty(), c"mode=711")
        .at("mount a tmpfs at", staging)?;
    create_private_dir(&config.root.path)?;
    idmap::attach(&rootfs, &config.root.path)?;
    for (index, ((tree, kind), mount)) in trees.into_iter().enumerate() {
        let target = staging.join(index.to_string());
        let created =
            if kind == FileType::Directory { fs::create_dir(&target) } else { fs::write(&target, "") };
        created.at("create", &target)?;
        idmap::attach(&tree, &target)?;
        mount.source = target;
    }
    mount_kernel_file_systems(&staging.join("kernel"))
}

/// A user namespace may mount these only beside a mount of them of which nothing is covered (`mount_too_revealing`). In
/// LXC and on a dev node, the node's own are partly covered. The container loses these with the rest of the old root.
fn mount_kernel_file_systems(parent: &Path) -> Result<()> {
    for kind in ["proc", "sysfs"] {
        let target = parent.join(kind);
        create_private_dir(&target)?;
        // Where this is refused, the node's own may do. If not, the OCI runtime says so.
        let _ = rustix::mount::mount(kind, &target, kind, MountFlags::empty(), c"");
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
        for (flag, attribute, option) in RESTRICTIONS {
            if flags.contains(flag) {
                // In a user namespace, the kernel refuses a remount that would clear it.
                self.options.push(option.to_owned());
            } else if self.has(option) && flag != StatVfsMountFlags::RDONLY {
                // crun 1.8 would leave it out. `ro` is left to the runtime, which may first have to make mount points.
                idmap::restrict(&tree, attribute).at("restrict the mount of", &self.source)?;
            }
        }
        Ok((tree, kind))
    }
}
