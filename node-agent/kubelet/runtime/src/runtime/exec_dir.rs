//! Where the files of a command are while it starts: its process, and the OCI runtime's log, pid file and console socket.
//!
//! They are on a tmpfs, so that commands start on a full disk. A memfd would not do, because runc renames its pid file.
//! The tmpfs is mounted nowhere: it has no entry in the host's mount table, and ends with its last descriptor.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_string, fsmount, fsopen,
};
use serde_json::Value;

use crate::error::Result;
use crate::layout::write_json;
use crate::protocol::now;

/// The tmpfs, unless the kernel refused it.
#[derive(Debug)]
pub(crate) struct ExecDir(Option<OwnedFd>);

/// The file `NAME.json` with the process of a command. It is removed with this value, since a supervisor that refuses
/// the command does not remove it.
#[derive(Debug)]
pub(crate) struct ProcessFile {
    /// For [`Request::Exec`](crate::protocol::Request::Exec).
    pub(crate) name: String,
    path: PathBuf,
}

impl ExecDir {
    pub(super) fn new() -> Self {
        let warn = |error: &io::Error| {
            tracing::warn!(%error, "failed to create a tmpfs for exec, using the state directory");
        };
        Self(detached_tmpfs().inspect_err(warn).ok())
    }

    /// Writes the process of a command in the container of `bundle`. Blocks.
    pub(crate) fn write(&self, bundle: &Path, process: &Value) -> Result<ProcessFile> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let dir =
            self.0.as_ref().map(|tmpfs| format!("/proc/{}/fd/{}/", std::process::id(), tmpfs.as_raw_fd()));
        let name =
            format!("{}exec-{}-{}", dir.unwrap_or_default(), now(), COUNT.fetch_add(1, Ordering::Relaxed));
        let path = bundle.join(&name).with_extension("json");
        write_json(&path, process)?;
        Ok(ProcessFile { name, path })
    }
}

impl Drop for ProcessFile {
    fn drop(&mut self) {
        // Usually the supervisor has removed it.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Needs Linux 5.2.
fn detached_tmpfs() -> io::Result<OwnedFd> {
    let context = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "mode", "700")?;
    fsconfig_create(&context)?;
    let attributes = MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Supervisors of every version join the name to the bundle's path.
    #[test]
    fn the_name_leads_from_the_bundle_to_the_file_with_and_without_a_tmpfs() {
        let (bundle, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let opened = std::fs::File::open(&other).unwrap().into();
        for (dir, place) in [(ExecDir(None), &bundle), (ExecDir(Some(opened)), &other)] {
            let files = || place.path().read_dir().unwrap().count();
            let file = dir.write(bundle.path(), &json!({"cwd": "/"})).unwrap();
            let found = std::fs::read_to_string(bundle.path().join(&file.name).with_extension("json"));
            assert_eq!((found.unwrap().as_str(), files()), (r#"{"cwd":"/"}"#, 1));
            drop(file);
            assert_eq!(files(), 0);
        }
    }
}
