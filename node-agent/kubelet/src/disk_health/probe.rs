//! One probe of the disk, on a file of one block in the state directory. It never creates that directory.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{self, Advice, Mode, OFlags};
use rustix::io::{Errno, pread, pwrite};

use super::detector::{Access, Fault};
use crate::{disk, log_files};

const FILE: &str = "disk-probe";
const BLOCK_BYTES: usize = 4096;
/// What a broken device or file system returns. ext4 and XFS report corruption as `EUCLEAN` and `EBADMSG`.
const DEVICE_ERRORS: [Errno; 6] =
    [Errno::IO, Errno::NXIO, Errno::NODEV, Errno::NOMEDIUM, Errno::UCLEAN, Errno::BADMSG];

/// Blocks, on a hung disk without end.
pub(super) fn run(state_dir: &Path, access: Access) -> Result<(), Fault> {
    classify(state_dir, access_file(&state_dir.join(FILE), access))?;
    // No container starts without its log, which may be on another disk.
    let logs = Path::new(log_files::PODS).ancestors().find(|path| path.try_exists().unwrap_or(true));
    logs.map_or(Ok(()), |logs| classify(logs, fs::access(logs, fs::Access::WRITE_OK)))
}

pub(crate) fn remove_file(state_dir: &Path) -> io::Result<()> {
    disk::absent(std::fs::remove_file(state_dir.join(FILE)))
}

fn access_file(path: &Path, access: Access) -> Result<(), Errno> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOATIME | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::open(path, flags, Mode::RUSR | Mode::WUSR)?;
    // Not zeros, of which some file systems make a hole.
    let mut block = [b'\n'; BLOCK_BYTES];
    match access {
        Access::Write => pwrite(&file, &block, 0).and_then(|_| fs::fdatasync(&file)),
        Access::Read => {
            // An empty write changes nothing, but waits for a frozen file system and fails on an aborted one.
            pwrite(&file, &[], 0)?;
            // The page cache would answer for a device that is gone.
            fs::fadvise(&file, 0, None, Advice::DontNeed)?;
            pread(&file, &mut block[..], 0).map(drop)
        }
    }
}

/// A lack of space, memory or descriptors is no fault of the disk.
fn classify(directory: &Path, result: Result<(), Errno>) -> Result<(), Fault> {
    match result {
        Err(Errno::ROFS) => Err(Fault::ReadOnly(directory.to_owned())),
        Err(error) if DEVICE_ERRORS.contains(&error) => Err(Fault::Io(directory.to_owned(), error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The number of writes that a block device has completed (the kernel's `Documentation/block/stat.rst`).
pub(super) struct WriteCounter(PathBuf);

impl WriteCounter {
    pub(super) fn of(directory: &Path) -> Option<Self> {
        let device = fs::stat(directory).ok()?.st_dev;
        Some(Self(format!("/sys/dev/block/{}:{}/stat", fs::major(device), fs::minor(device)).into()))
    }

    /// `None` for a file system that has no single device, such as Btrfs, and for a device that keeps no statistics.
    pub(super) fn read(&self) -> Option<u64> {
        let fields = std::fs::read_to_string(&self.0).ok()?;
        fields.split_whitespace().nth(4)?.parse().ok().filter(|writes| *writes > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_probe_that_reads_modifies_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        access_file(&path, Access::Write).unwrap();
        std::fs::File::open(&path).unwrap().set_modified(UNIX_EPOCH).unwrap();
        access_file(&path, Access::Read).unwrap();
        assert_eq!(path.metadata().unwrap().modified().unwrap(), UNIX_EPOCH);
        remove_file(directory.path()).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn a_shortage_is_no_fault() {
        let fault = |error| classify(Path::new("/data"), Err(error)).err();
        for error in [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NOMEM, Errno::NOENT] {
            assert_eq!(fault(error), None);
        }
        assert_eq!(fault(Errno::ROFS), Some(Fault::ReadOnly("/data".into())));
        assert_eq!(fault(Errno::IO), Some(Fault::Io("/data".into(), Errno::IO)));
    }
}
