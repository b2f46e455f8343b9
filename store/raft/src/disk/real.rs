//! A directory of the file system, locked against a second process.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rustix::fs::{FallocateFlags, fallocate, fstatfs, fstatvfs};
use rustix::io::Errno;

use super::{Disk, DiskFile, Space};

const LOCK: &str = "lock";
/// How much of the blocks that ext4 reserves for root counts as free. A container that runs as root can use them up, and
/// what is freed afterwards would otherwise stay invisible.
const ROOT_BYTES: u64 = 128 << 20;
/// The most that ext4 keeps even from root (`s_resv_clusters`).
const EXT4_OWN_BYTES: u64 = 16 << 20;
/// The inode of the host's user namespace (`PROC_USER_INIT_INO`).
const HOST_USER_NAMESPACE: u64 = 0xEFFF_FFFD;

/// A directory of the file system (mode 0700, files 0600), held by one process at a time.
pub struct RealDisk {
    path: PathBuf,
    directory: File,
    lock: Mutex<Option<File>>,
}

impl RealDisk {
    /// Opens and locks the directory. Creates it and its parents if they are missing.
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] if another process holds the lock.
    pub fn open(path: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        // The directory may have existed with a wider mode.
        std::fs::set_permissions(path, Permissions::from_mode(0o700))?;
        let lock =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path.join(LOCK))?;
        lock.try_lock()?;
        let directory = File::open(path)?;
        if let Some(parent) = path.parent()
            && let Ok(parent) = File::open(parent)
        {
            // The entry of the directory in its parent has to be durable too.
            parent.sync_all()?;
        }
        Ok(Self { path: path.to_owned(), directory, lock: Mutex::new(Some(lock)) })
    }

    fn may_use_reserved_blocks(&self) -> bool {
        // The number is `EXT4_SUPER_MAGIC`, whose type differs between architectures.
        fstatfs(&self.directory).is_ok_and(|found| found.f_type == 0xEF53)
            && rustix::process::geteuid().is_root()
            && std::fs::metadata("/proc/self/ns/user").is_ok_and(|it| it.ino() == HOST_USER_NAMESPACE)
    }
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            if let Ok(name) = entry?.file_name().into_string()
                && name != LOCK
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        Ok(Box::new(RealFile(file)))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.path.join(name))?;
        Ok(Box::new(RealFile(file)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.directory.sync_all()
    }

    fn written(&self, name: &str) -> Option<SystemTime> {
        std::fs::metadata(self.path.join(name)).and_then(|found| found.modified()).ok()
    }

    fn has_descriptors(&self) -> bool {
        // The root directory is always cached.
        !File::open("/")
            .is_err_and(|error| matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)))
    }

    fn space(&self) -> Option<Space> {
        // File systems without a limit, such as ramfs, report no blocks.
        let found = fstatvfs(&self.directory).ok().filter(|found| found.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let for_root = bytes(found.f_bfree).saturating_sub(EXT4_OWN_BYTES).min(ROOT_BYTES);
        let mut available = bytes(found.f_bavail);
        if for_root > available && self.may_use_reserved_blocks() {
            available = for_root;
        }
        Some(Space { available, total: bytes(found.f_blocks) })
    }

    fn release(&self) {
        // Closing the file releases the lock.
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
    }
}

/// Whether the kernel lacks file descriptors or memory for now.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    let shortages = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS, Errno::AGAIN, Errno::INTR];
    Errno::from_io_error(error).is_some_and(|errno| shortages.contains(&errno))
}

struct RealFile(File);

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn allocate(&mut self, size: usize) -> io::Result<()> {
        match fallocate(&self.0, FallocateFlags::empty(), 0, size as u64) {
            Err(Errno::OPNOTSUPP) => self.write_at(0, &vec![0; size]),
            allocated => Ok(allocated?),
        }
    }
}
