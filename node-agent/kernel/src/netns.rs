//! Named network namespaces as `ip netns` manages them: a name is a bind mount in `/run/netns`.
//!
//! A namespace is created on a separate thread, so the caller's thread stays where it is. Nothing here forks to run
//! code: in a forked copy of a multi-threaded process only async-signal-safe functions may run before exec.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{fstat, stat};

use crate::KernelError;

/// The directory in which `ip netns` keeps the names.
const DIRECTORY: &str = "/run/netns";
/// The calling thread's namespace. `/proc/self` would be that of the main thread.
const OWN: &str = "/proc/thread-self/ns/net";
/// [`OWN`] as a C string, for system calls between fork and exec, where nothing may be allocated.
const OWN_TEXT: &CStr = c"/proc/thread-self/ns/net";

/// An open network namespace. The kernel keeps it as long as this handle, a process, a socket or its name exists.
#[derive(Debug)]
pub struct Netns {
    name: String,
    file: File,
}

impl From<OwnedFd> for Netns {
    fn from(fd: OwnedFd) -> Self {
        Self { name: "(unnamed)".to_owned(), file: fd.into() }
    }
}

impl AsFd for Netns {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Netns {
    /// Creates a namespace without a name, which ends with its last handle and socket.
    ///
    /// # Errors
    /// When the caller is not root.
    pub fn unnamed() -> Result<Self, KernelError> {
        let create = || -> io::Result<File> {
            unshare(CloneFlags::CLONE_NEWNET)?;
            File::open(OWN)
        };
        let file = Self::current()?
            .run(create)?
            .map_err(|source| namespace_error("(unnamed)", "create it", source))?;
        Ok(OwnedFd::from(file).into())
    }

    /// Creates a namespace with this name.
    ///
    /// # Errors
    /// When the name exists or is not a valid file name, or the caller is not root.
    pub fn create(name: &str) -> Result<Self, KernelError> {
        let fail = |action| move |source| namespace_error(name, action, source);
        let path = path_of(name)?;
        prepare_directory().map_err(fail("prepare /run/netns"))?;
        File::options().write(true).create_new(true).open(&path).map_err(fail("create its name"))?;
        let made = thread::scope(|scope| {
            scope
                .spawn(|| {
                    unshare(CloneFlags::CLONE_NEWNET)?;
                    mount(Some(OWN), &path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
                    Ok(())
                })
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("the thread making it died")))
        });
        if let Err(source) = made {
            // The file is only a placeholder. An error here would hide the first one.
            let _ = fs::remove_file(&path);
            return Err(namespace_error(name, "create it", source));
        }
        Self::open(name)
    }

    /// Opens the namespace with this name.
    ///
    /// # Errors
    /// When it does not exist.
    pub fn open(name: &str) -> Result<Self, KernelError> {
        let path = path_of(name)?;
        let file = File::open(&path).map_err(|source| namespace_error(name, "open it", source))?;
        Ok(Self { name: name.to_owned(), file })
    }

    /// Opens a namespace by its file, as container runtimes refer to it: `/run/netns/pod`, `/proc/7/ns/net`.
    ///
    /// # Errors
    /// When the file does not exist or is not a network namespace.
    pub fn at(path: &Path) -> Result<Self, KernelError> {
        let name = path.display().to_string();
        let file = File::open(path).map_err(|source| namespace_error(&name, "open it", source))?;
        let namespace = Self { name, file };
        // Only entering it shows whether the file is a network namespace.
        namespace.run(|| ())?;
        Ok(namespace)
    }

    /// Another handle of this namespace.
    ///
    /// # Errors
    /// When the process has no file descriptor left.
    pub fn try_clone(&self) -> Result<Self, KernelError> {
        let file = self.file.try_clone().map_err(|source| namespace_error(&self.name, "open it", source))?;
        Ok(Self { name: self.name.clone(), file })
    }

    /// Whether both handles refer to the same namespace.
    ///
    /// # Errors
    /// When the metadata of one of them cannot be read.
    pub fn is_same(&self, other: &Self) -> io::Result<bool> {
        let (one, other) = (self.file.metadata()?, other.file.metadata()?);
        Ok((one.dev(), one.ino()) == (other.dev(), other.ino()))
    }

    /// The namespace of the calling thread.
    ///
    /// # Errors
    /// When `/proc` is not mounted.
    pub fn current() -> Result<Self, KernelError> {
        let file = File::open(OWN).map_err(|source| namespace_error("(own)", "open it", source))?;
        Ok(Self { name: "(own)".to_owned(), file })
    }

    /// Removes the name. The namespace itself ends with its last process, socket and handle.
    ///
    /// # Errors
    /// When the name cannot be removed. A missing name is not an error.
    pub fn delete(name: &str) -> Result<(), KernelError> {
        let path = path_of(name)?;
        // Fails if the name is not a mount point because its creation was interrupted. Then the file only has to be
        // removed.
        let _ = umount2(&path, MntFlags::MNT_DETACH);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other.map_err(|source| namespace_error(name, "remove its name", source)),
        }
    }

    /// All names, sorted.
    ///
    /// # Errors
    /// When the directory cannot be read. A missing directory counts as empty.
    pub fn list() -> Result<Vec<String>, KernelError> {
        let entries = match fs::read_dir(DIRECTORY) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(namespace_error("*", "list /run/netns", source)),
        };
        let mut names: Vec<String> =
            entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        Ok(names)
    }

    /// The name; `(own)` for the caller's namespace.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Moves the calling thread into the namespace permanently. If the thread is there already, this does nothing and
    /// needs no privilege: an agent in a pod on the host's network may not change namespaces.
    ///
    /// # Errors
    /// When the caller is not root.
    pub fn enter(&self) -> Result<(), KernelError> {
        if self.is_current().map_err(|source| namespace_error(&self.name, "compare it", source))? {
            return Ok(());
        }
        setns(&self.file, CloneFlags::CLONE_NEWNET)
            .map_err(|errno| namespace_error(&self.name, "enter it", errno.into()))
    }

    /// Whether the calling thread is in this namespace.
    fn is_current(&self) -> io::Result<bool> {
        let (own, this) = (fs::metadata(OWN)?, self.file.metadata()?);
        Ok((own.dev(), own.ino()) == (this.dev(), this.ino()))
    }

    /// Runs `work` in the namespace, on a separate thread.
    ///
    /// # Errors
    /// When the namespace cannot be entered, or `work` panics.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, KernelError> {
        thread::scope(|scope| {
            scope
                .spawn(|| {
                    self.enter()?;
                    Ok(work())
                })
                .join()
                .unwrap_or_else(|_| {
                    Err(namespace_error(&self.name, "run in it", io::Error::other("the thread died")))
                })
        })
    }

    /// Like [`Netns::run`], but on the calling thread if that is in the namespace. `work` must not change its thread.
    pub(crate) fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, KernelError> {
        if self.is_current().unwrap_or(false) { Ok(work()) } else { self.run(work) }
    }

    /// Returns a command that will start in the namespace. As with [`Netns::enter`], this needs no privilege if the
    /// spawning thread is there already. The namespace may be dropped before the command is spawned.
    ///
    /// # Errors
    /// When the process has no free file descriptor.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Result<Command, KernelError> {
        let file =
            self.file.try_clone().map_err(|source| namespace_error(&self.name, "keep it open", source))?;
        let mut command = Command::new(program);
        join_before_exec(&mut command, file);
        Ok(command)
    }

    /// Reads a network sysctl in this namespace, such as `net/ipv4/ip_forward`.
    ///
    /// # Errors
    /// When the sysctl does not exist.
    pub fn read_sysctl(&self, key: &str) -> Result<String, KernelError> {
        let path = sysctl_path(key);
        let read = self.within(|| fs::read_to_string(&path))?;
        let text = read.map_err(|source| KernelError::Refused { what: format!("sysctl {key}"), source })?;
        Ok(text.trim().to_owned())
    }

    /// Writes a network sysctl in this namespace, such as `net/ipv4/ip_forward`.
    ///
    /// # Errors
    /// When the sysctl does not exist or the kernel refuses the value.
    pub fn write_sysctl(&self, key: &str, value: &str) -> Result<(), KernelError> {
        let path = sysctl_path(key);
        self.within(|| fs::write(&path, value))?
            .map_err(|source| KernelError::Refused { what: format!("sysctl {key}={value}"), source })
    }

    /// The file descriptor, for netlink messages that refer to a namespace by it.
    pub(crate) fn raw_fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }
}

#[allow(unsafe_code, reason = "pre_exec is the one way to act between fork and exec")]
fn join_before_exec(command: &mut Command, namespace: File) {
    let there = move || {
        let (own, wanted) = (stat(OWN_TEXT)?, fstat(&namespace)?);
        if (own.st_dev, own.st_ino) == (wanted.st_dev, wanted.st_ino) {
            return Ok(());
        }
        setns(&namespace, CloneFlags::CLONE_NEWNET).map_err(io::Error::from)
    };
    // SAFETY: the closure runs in the forked child and makes three system calls, stat, fstat and setns, which are
    // async-signal-safe; it allocates nothing and takes no lock. An errno converts into io::Error without allocation.
    unsafe {
        command.pre_exec(there);
    }
}

fn sysctl_path(key: &str) -> PathBuf {
    Path::new("/proc/sys").join(key)
}

fn path_of(name: &str) -> Result<PathBuf, KernelError> {
    if name.is_empty() || name == "." || name == ".." || name.contains('/') {
        let source = io::Error::from(io::ErrorKind::InvalidInput);
        return Err(namespace_error(name, "use that name", source));
    }
    Ok(Path::new(DIRECTORY).join(name))
}

/// Prepares the directory as `ip netns add` does: as a shared mount, so that names created in one mount namespace
/// appear, and can be removed, in the others.
fn prepare_directory() -> io::Result<()> {
    fs::create_dir_all(DIRECTORY)?;
    // Without the lock, two processes could each mount the directory. The upper mount would hide names in the lower
    // one.
    let lock = File::open(DIRECTORY)?;
    lock.lock()?;
    let share = || {
        let flags = MsFlags::MS_SHARED | MsFlags::MS_REC;
        mount(None::<&str>, DIRECTORY, None::<&str>, flags, None::<&str>)
    };
    if share().is_err() {
        let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
        mount(Some(DIRECTORY), DIRECTORY, None::<&str>, flags, None::<&str>)?;
        share()?;
    }
    Ok(())
}

fn namespace_error(name: &str, action: &'static str, source: io::Error) -> KernelError {
    KernelError::Namespace { name: name.to_owned(), action, source }
}
