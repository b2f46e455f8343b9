//! A copy of the OCI runtime's program in a sealed memfd, which all supervisors share.
//!
//! A container must not be able to write to the runtime through `/proc/PID/exe` (CVE-2019-5736). So crun makes a
//! read-only copy of itself at every call and executes that, which doubles its start-up. It skips this when it already
//! runs from a sealed memfd.

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::io::Errno;

/// The copy stays in memory. This has room for a static crun, but not for runc.
const MAX_BYTES: u64 = 4 << 20;

/// The copy, if there is one.
#[derive(Debug, Default)]
pub(super) struct SealedRuntime(Option<(Version, OwnedFd)>);

/// What changes when a file is replaced or written to.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    device: u64,
    inode: u64,
    size: u64,
    changed: (i64, i64),
}

impl From<Metadata> for Version {
    fn from(file: Metadata) -> Self {
        Self {
            device: file.dev(),
            inode: file.ino(),
            size: file.size(),
            changed: (file.ctime(), file.ctime_nsec()),
        }
    }
}

impl SealedRuntime {
    /// Copies `program` unless the copy is current. Without a copy the runtime makes its own, so a failure is no error.
    pub(super) fn refresh(&mut self, program: &Path) {
        if self.path(program).is_none() {
            self.0 = copy(program).ok();
        }
    }

    /// Where this process can execute the copy. `None` once `program` has changed, as by a security update.
    pub(super) fn path(&self, program: &Path) -> Option<PathBuf> {
        let (version, memfd) = self.0.as_ref()?;
        (*version == program.metadata().ok()?.into())
            .then(|| format!("/proc/self/fd/{}", memfd.as_raw_fd()).into())
    }
}

fn copy(program: &Path) -> io::Result<(Version, OwnedFd)> {
    let mut file = File::open(program)?;
    let (version, mut magic) = (Version::from(file.metadata()?), [0; 4]);
    file.read_exact_at(&mut magic, 0)?;
    // The interpreter of a script could not open a descriptor that is closed on exec.
    if version.size > MAX_BYTES || magic != *b"\x7fELF" {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut memfd = File::from(match memfd_create("oci-runtime", flags | MemfdFlags::EXEC) {
        // Before Linux 6.3 every memfd is executable.
        Err(Errno::INVAL) => memfd_create("oci-runtime", flags),
        result => result,
    }?);
    io::copy(&mut file, &mut memfd)?;
    fcntl_add_seals(&memfd, SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE)?;
    Ok((version, memfd.into()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_copy_cannot_be_changed_and_follows_an_update_of_the_program() {
        let dir = tempfile::tempdir().unwrap();
        let (program, mut sealed) = (dir.path().join("crun"), SealedRuntime::default());
        for (source, succeeds) in [("/bin/true", true), ("/bin/false", false)] {
            fs::copy(source, dir.path().join("new")).unwrap();
            fs::rename(dir.path().join("new"), &program).unwrap();
            assert_eq!(sealed.path(&program), None);
            sealed.refresh(&program);
            let copy = sealed.path(&program).unwrap();
            assert_eq!(fs::write(&copy, "changed").unwrap_err().kind(), io::ErrorKind::PermissionDenied);
            assert_eq!(Command::new(copy).arg0(source).status().unwrap().success(), succeeds);
        }
    }

    #[test]
    fn a_script_and_a_large_program_are_not_copied() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (start, size) in [("#!/bin/sh\n", 100), ("\x7fELF", MAX_BYTES + 1)] {
            fs::write(&file, start).unwrap();
            file.as_file().set_len(size).unwrap();
            let mut sealed = SealedRuntime::default();
            sealed.refresh(file.path());
            assert_eq!(sealed.path(file.path()), None);
        }
    }
}
