//! A disk of its own for one API server or node, which tests can fill, freeze or cut the power of: an ext4 file system
//! in an image file, which lies beside the directory that it is mounted at.

mod power_loss;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::eprintln;
use nix::mount::{MntFlags, umount2};

use crate::Member;
use crate::state::Directory;

/// The extension of image files. The file stem is the name of the server's data directory.
const IMAGE: &str = ".disk";
/// The size in MiB of each disk of `--lossy-disks`. Its image is sparse.
pub(crate) const LOSSY_DISK_SIZE: u32 = 8192;
/// The file that fills a disk.
const BALLAST: &str = "ballast";

/// Freezes a file system until standard input is closed, then thaws it.
const KEEPER: &str = r#"fsfreeze -f "$0" && echo frozen && read -r _; fsfreeze -u "$0""#;

/// A frozen file system. Dropping this value thaws it, and so does the end of this process. A frozen file system must
/// not be unmounted: it could never be thawed again and would keep its loop device.
#[derive(Debug)]
pub struct Frozen(Child);

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        if !self.0.wait().is_ok_and(|status| status.success()) {
            eprintln!("a disk of the cluster may still be frozen");
        }
    }
}

/// The disk of one server.
#[derive(Debug, Clone)]
pub struct Disk {
    image: PathBuf,
    mounted: PathBuf,
}

impl Disk {
    pub(crate) fn of(directory: &Directory, server: &Member) -> Self {
        Self::at(directory.server_data(server))
    }

    pub(crate) fn at(mounted: PathBuf) -> Self {
        Self { image: mounted.with_extension(&IMAGE[1..]), mounted }
    }

    pub(crate) fn exists(&self) -> bool {
        self.image.exists()
    }

    /// Creates and mounts the disk unless its image exists.
    pub(crate) fn make(&self, mebibytes: u32) -> Result<()> {
        if self.image.exists() {
            return Ok(());
        }
        let create = || {
            let file = File::options().write(true).create_new(true).mode(0o600).open(&self.image)?;
            file.set_len(u64::from(mebibytes) << 20)
        };
        create().with_context(|| format!("make {}", self.image.display()))?;
        // `-m0` reserves no blocks for root, as root is the user that fills the disk.
        run("mkfs.ext4", [OsStr::new("-qFm0"), self.image.as_os_str()])?;
        self.mount()
    }

    fn mount(&self) -> Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.mounted)?;
        // By default ext4 makes up for a missing fsync before a rename, which other file systems do not.
        let options = OsStr::new("-oloop,noauto_da_alloc");
        run("mount", [options, self.image.as_os_str(), self.mounted.as_os_str()])
    }

    /// Writes until no space is left (`ENOSPC`).
    ///
    /// # Errors
    /// When writing fails for another reason.
    pub fn fill(&self) -> Result<()> {
        let mut file = File::create(self.mounted.join(BALLAST))?;
        // Smaller writes use up the space that is too small for the larger ones.
        for size in [1 << 20, 1 << 12, 1] {
            let piece = vec![1; size];
            let full = loop {
                if let Err(error) = file.write_all(&piece) {
                    break error;
                }
            };
            if full.kind() != ErrorKind::StorageFull {
                return Err(full.into());
            }
        }
        Ok(())
    }

    /// Undoes [`Disk::fill`].
    ///
    /// # Errors
    /// When it was not filled.
    pub fn free(&self) -> Result<()> {
        Ok(fs::remove_file(self.mounted.join(BALLAST))?)
    }

    /// Freezes the file system: from now on every write to it blocks.
    ///
    /// # Errors
    /// When it is frozen already.
    pub fn freeze(&self) -> Result<Frozen> {
        let mut keeper = Command::new("sh");
        keeper.args(["-c", KEEPER]).arg(&self.mounted).stdin(Stdio::piped()).stdout(Stdio::piped());
        // In a process group of its own, so that a signal to the test's group does not kill it before it thaws the
        // disk.
        let mut keeper = keeper.process_group(0).spawn().context("run sh")?;
        let mut said = String::new();
        if let Some(stdout) = keeper.stdout.take() {
            BufReader::new(stdout).read_line(&mut said)?;
        }
        let frozen = Frozen(keeper);
        ensure!(said.trim() == "frozen", "{} cannot be frozen (package util-linux)", self.mounted.display());
        Ok(frozen)
    }

    fn thaw(&self) -> Result<()> {
        run("fsfreeze", [OsStr::new("-u"), self.mounted.as_os_str()])
    }

    /// The disks whose images are in a directory.
    fn all(directory: &Path) -> impl Iterator<Item = Self> + use<> {
        let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let images = paths.filter(|path| path.extension() == Some(OsStr::new(&IMAGE[1..])));
        images.map(|image| Self { mounted: image.with_extension(""), image })
    }

    /// Undoes [`Disk::remove_all`].
    pub(crate) fn mount_all(directory: &Path) -> Result<()> {
        Self::all(directory).try_for_each(|disk| disk.mount())
    }

    /// Unmounts all disks in a directory, whatever state they are in. The image files are deleted with the directory.
    pub(crate) fn remove_all(directory: &Path) -> Result<()> {
        for disk in Self::all(directory) {
            // A frozen file system cannot be unmounted. Thawing fails for the others, which is fine.
            let _ = disk.thaw();
            disk.unmount()?;
        }
        Ok(())
    }

    fn unmount(&self) -> Result<()> {
        match umount2(&self.mounted, MntFlags::MNT_DETACH) {
            // The image exists, but was not mounted.
            Ok(()) | Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => Ok(()),
            Err(errno) => bail!("unmount {}: {errno}", self.mounted.display()),
        }
    }
}

fn run<const N: usize>(program: &str, arguments: [&OsStr; N]) -> Result<()> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("run {program} (packages e2fsprogs, util-linux)"))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    bail!("{program} {}: {}", Path::new(arguments[N - 1]).display(), said.trim())
}
