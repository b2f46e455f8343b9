//! A file that restic and ssh can open, and that is on no disk.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;

use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};

pub(crate) struct MemoryFile {
    /// The path is in this process's `/proc`, because ssh closes the descriptors that it inherits.
    pub(crate) path: String,
    _file: File,
}

impl MemoryFile {
    /// Every line of the file ends with a line feed alone.
    pub(crate) fn new(content: &str) -> io::Result<Self> {
        let mut file = File::from(memfd_create("restic", MemfdFlags::CLOEXEC)?);
        fchmod(&file, Mode::RUSR | Mode::WUSR)?;
        content.lines().try_for_each(|line| writeln!(file, "{line}"))?;
        let path = format!("/proc/{}/fd/{}", std::fs::read_link("/proc/self")?.display(), file.as_raw_fd());
        Ok(Self { path, _file: file })
    }
}
