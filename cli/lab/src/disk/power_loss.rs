//! A disk that loses its power: what was synced stays, and what was only in the page cache is gone. It never acts on a
//! file system that is not in the disk's own image.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::libc;
use nix::sys::stat::{major, minor};

use super::Disk;
use crate::eventually;

/// From `linux/ext4.h`: the request, and its flag for writing neither data nor the journal.
const EXT4_IOC_SHUTDOWN: libc::Ioctl = libc::_IOR::<u32>(b'X' as u32, 125);
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;

impl Disk {
    /// Lets no further write reach the image, as xfstests' `godown` does. Does nothing unless the image is mounted.
    pub(crate) fn shut_down(&self) -> Result<()> {
        let Ok(root) = File::open(&self.mounted) else { return Ok(()) };
        // Without the mount, the directory belongs to a file system of the host. The open file is what is checked, so
        // an unmount in between changes nothing.
        let device = root.metadata()?.dev();
        if !self.backs(Path::new(&format!("/sys/dev/block/{}:{}", major(device), minor(device)))) {
            return Ok(());
        }
        shut_down(&root).with_context(|| format!("shut down {}", self.mounted.display()))
    }

    /// Mounts the disk again, which replays its journal. Its users must have ended.
    pub(crate) fn recover(&self) -> Result<()> {
        self.unmount()?;
        // Mount namespaces that were created meanwhile have copies of the mount, which end with its directory.
        if self.mounted.exists() {
            fs::remove_dir(&self.mounted).with_context(|| format!("remove {}", self.mounted.display()))?;
        }
        // mount(8) would use the same loop device again, and with it the file system that was shut down.
        eventually("the disk to be released", || {
            let in_use = fs::read_dir("/sys/block")?.flatten().any(|device| self.backs(&device.path()));
            ensure!(!in_use, "a process has a file of {} open", self.mounted.display());
            Ok(())
        })?;
        self.mount()
    }

    /// Whether a block device, given by its directory in sysfs, is a loop device of this disk's image.
    fn backs(&self, device: &Path) -> bool {
        match (fs::read_to_string(device.join("loop/backing_file")), self.image.canonicalize()) {
            (Ok(file), Ok(image)) => Path::new(file.trim_end()) == image,
            _ => false,
        }
    }
}

#[allow(unsafe_code, reason = "no crate wraps this ioctl")]
fn shut_down(root: &File) -> nix::Result<()> {
    let flags = EXT4_GOING_FLAGS_NOLOGFLUSH;
    // SAFETY: the descriptor is open, and the kernel reads one u32 from the pointer during the call.
    Errno::result(unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &raw const flags) }).map(drop)
}
