//! The files and programs of the machine. Tests give it a directory as its root, and programs of their own.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, ensure};
use litek8s_daemon::files;

/// Searched after `PATH`, which lacks the `sbin` directories after a plain `su`.
pub(crate) const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

type Runner = dyn Fn(&str, &[&str]) -> io::Result<Output>;

pub(crate) struct Machine {
    root: PathBuf,
    runner: Box<Runner>,
}

pub(crate) struct Mount {
    pub(crate) point: PathBuf,
    pub(crate) file_system: String,
}

impl Machine {
    pub(crate) fn new(root: &Path, runner: Box<Runner>) -> Self {
        Self { root: root.to_owned(), runner }
    }

    pub(crate) fn this() -> Self {
        let path =
            std::env::var("PATH").map_or(SYSTEM_PATH.to_owned(), |path| format!("{path}:{SYSTEM_PATH}"));
        let runner = move |program: &str, arguments: &[&str]| {
            Command::new(program).args(arguments).env("PATH", &path).stdin(Stdio::null()).output()
        };
        Self::new(Path::new("/"), Box::new(runner))
    }

    /// Where a path of the machine is for this process.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// A path without links and `..`, as the table of mounts has it; the path itself if it does not exist.
    pub(crate) fn resolve(&self, path: &Path) -> PathBuf {
        let (Ok(real), Ok(root)) = (self.path(path).canonicalize(), self.root.canonicalize()) else {
            return path.to_owned();
        };
        real.strip_prefix(root).map_or_else(|_| path.to_owned(), |rest| Path::new("/").join(rest))
    }

    pub(crate) fn exists(&self, path: impl AsRef<Path>) -> bool {
        self.path(path).symlink_metadata().is_ok()
    }

    /// `None` if the file cannot be read, for whatever reason.
    pub(crate) fn read(&self, path: impl AsRef<Path>) -> Option<String> {
        fs::read(self.path(path)).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// `None` only if there is no such file.
    pub(crate) fn read_if_exists(&self, path: impl AsRef<Path>) -> anyhow::Result<Option<String>> {
        let path = self.path(path);
        files::read_if_exists(&path).with_context(|| format!("failed to read {}", path.display()))
    }

    /// The paths in a directory, in order; none if it cannot be read.
    pub(crate) fn entries(&self, directory: impl AsRef<Path>) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path(&directory)).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> =
            entries.map(|entry| directory.as_ref().join(entry.file_name())).collect();
        paths.sort_unstable();
        paths
    }

    /// Replaces a file atomically.
    pub(crate) fn write(&self, path: impl AsRef<Path>, text: &str, mode: u32) -> anyhow::Result<()> {
        let path = self.path(path);
        let written = path.parent().map_or(Ok(()), fs::create_dir_all);
        written
            .and_then(|()| files::write_atomically(&path, text.as_bytes(), mode))
            .with_context(|| format!("failed to write {}", path.display()))
    }

    /// Removes a file or a tree, if it exists. `rm` copes with any depth that a container has given a volume.
    pub(crate) fn remove(&self, path: impl AsRef<Path>) -> anyhow::Result<()> {
        let path = self.path(path);
        let Ok(metadata) = path.symlink_metadata() else { return Ok(()) };
        let failed = || format!("failed to remove {}", path.display());
        if !metadata.is_dir() {
            return fs::remove_file(&path).with_context(failed);
        }
        let output = Command::new("rm").args(["-rf", "--"]).arg(&path).output().with_context(failed)?;
        ensure!(output.status.success(), "{}: {}", failed(), String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }

    pub(crate) fn remove_if_empty(&self, directory: impl AsRef<Path>) {
        // It fails for a directory that has entries, is a mount point or is missing.
        let _ = fs::remove_dir(self.path(directory));
    }

    /// Whether a process holds the `flock(2)` of a file.
    pub(crate) fn is_locked(&self, path: impl AsRef<Path>) -> bool {
        File::open(self.path(path)).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
    }

    /// Runs a program, and returns its standard output if it succeeds.
    pub(crate) fn run(&self, program: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let failed = || format!("failed to run `{program} {}`", arguments.join(" "));
        let output = (self.runner)(program, arguments).with_context(failed)?;
        ensure!(output.status.success(), "{}: {}", failed(), String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// The mounts, a later one over an earlier one (`proc_pid_mounts(5)`).
    pub(crate) fn mounts(&self) -> Vec<Mount> {
        let table = self.read("/proc/self/mounts").unwrap_or_default();
        litek8s_daemon::mounts::parse(&table)
            .map(|(point, kind)| Mount { point, file_system: kind.to_owned() })
            .collect()
    }
}
