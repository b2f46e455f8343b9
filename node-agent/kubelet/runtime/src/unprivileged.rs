//! What changes when the node itself runs in a user namespace, as in an unprivileged LXC container. The user namespaces
//! of single pods are another matter.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use litek8s_daemon::user_namespace::UserNamespace;
use rustix::fs::{Mode, OFlags, StatVfsMountFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

use crate::error::{Result, RuntimeError, Unavailable};
use crate::id_range::IdRange;
use crate::{ContainerSpec, User};

/// Whether the node runs in a user namespace.
pub(crate) fn applies() -> bool {
    UserNamespace::current().is_some()
}

/// Adds to the reason why the node cannot run pods what its container has to provide.
pub(crate) fn explain(Unavailable(reason): Unavailable) -> Unavailable {
    let Some(namespace) = UserNamespace::current() else { return Unavailable(reason) };
    let ids = namespace.users.count().min(namespace.groups.count());
    let needed = if ids < u64::from(IdRange::LENGTH) {
        format!("{} user and group IDs, and it has {ids}: give it a range from /etc/subuid", IdRange::LENGTH)
    } else {
        "Linux 5.11, delegated cgroups, and permission to mount /proc and overlays: on Proxmox, enable the \
         container's feature nesting"
            .to_owned()
    };
    Unavailable(format!("{reason}. This node runs in a user namespace, where pods need {needed}"))
}

/// Refuses a container whose user, which may come from its image, does not exist on the node.
pub(crate) fn check_user(spec: &ContainerSpec) -> Result<()> {
    let Some(namespace) = UserNamespace::current() else { return Ok(()) };
    let User { uid, gid, additional_gids } = &spec.user;
    namespace
        .check(Some(*uid), additional_gids.iter().copied().chain([*gid]))
        .map_err(|error| RuntimeError::Invalid(error.to_string()))
}

/// The mount options that a bind mount of `source` must repeat. The kernel locks them on mounts that come from the host,
/// and refuses a remount that would clear one.
pub(crate) fn locked_options(source: &Path) -> Vec<&'static str> {
    let flags = rustix::fs::statvfs(source).map_or(StatVfsMountFlags::empty(), |status| status.f_flag);
    let options = [
        (StatVfsMountFlags::NOSUID, "nosuid"),
        (StatVfsMountFlags::NODEV, "nodev"),
        (StatVfsMountFlags::NOEXEC, "noexec"),
    ];
    options.into_iter().filter(|(flag, _)| flags.contains(*flag)).map(|(_, option)| option).collect()
}

/// Writes a sysctl of the calling process's own network, UTS or IPC namespace.
pub(crate) fn write_sysctl(path: &Path, value: &str) -> io::Result<()> {
    let value = match UserNamespace::current().filter(|_| path.ends_with("ping_group_range")) {
        Some(namespace) => crate::sysctl::limit_group_range(value, |last| namespace.groups.at_most(last)),
        None => value.to_owned(),
    };
    match (std::fs::write(path, &value), path.strip_prefix("/proc")) {
        // LXC mounts most of /proc/sys read-only. An OCI runtime would write these in the container's own /proc.
        (Err(error), Ok(name)) if error.kind() == io::ErrorKind::ReadOnlyFilesystem && applies() => {
            open_in_new_proc(name).map_err(|_| error)?.write_all(value.as_bytes())
        }
        (result, _) => result,
    }
}

fn open_in_new_proc(name: &Path) -> io::Result<File> {
    let context = fsopen("proc", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&context)?;
    let proc = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?;
    Ok(rustix::fs::openat(proc, name, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?.into())
}
