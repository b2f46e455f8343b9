//! The sockets below a directory. Any event of inotify leads to a new listing, so a lost one does no harm. Nothing is
//! created or removed here.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;

/// Where inotify cannot be had, and while the directory is missing.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// One socket file. A plugin that restarts makes another at the same path, often with the same inode number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Socket {
    pub(crate) path: PathBuf,
    pub(crate) created: SystemTime,
    inode: u64,
}

pub(crate) struct Sockets {
    root: PathBuf,
    /// It is only read, as a pipe is, and `AsyncFd` has no safe constructor.
    inotify: Option<pipe::Receiver>,
    /// Whether every directory of the last listing is watched.
    is_watched: bool,
}

impl Sockets {
    pub(crate) fn new(root: PathBuf) -> Self {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)
            .map_err(io::Error::from)
            .and_then(pipe::Receiver::from_owned_fd_unchecked)
            .inspect_err(|error| tracing::warn!(%error, "failed to watch for plugins, polling"));
        Self { root, inotify: inotify.ok(), is_watched: false }
    }

    /// The sockets at any depth, except below names with a leading dot. A link counts if it leads to a socket.
    pub(crate) fn list(&mut self) -> io::Result<BTreeSet<Socket>> {
        let events = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::MOVE_SELF;
        let (mut sockets, mut directories) = (BTreeSet::new(), vec![self.root.clone()]);
        let mut all_watched = true;
        self.is_watched = false;
        while let Some(directory) = directories.pop() {
            // Before it is read, so that no socket falls in between.
            all_watched &=
                self.inotify.as_ref().is_some_and(|fd| inotify::add_watch(fd, &directory, events).is_ok());
            let entries = match directory.read_dir() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries?,
            };
            for entry in
                entries.flatten().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."))
            {
                let path = entry.path();
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    directories.push(path);
                } else if let Ok(file) = path.metadata()
                    && file.file_type().is_socket()
                {
                    sockets.insert(Socket { path, created: file.modified()?, inode: file.ino() });
                }
            }
        }
        self.is_watched = all_watched;
        Ok(sockets)
    }

    /// Returns when the list may have changed.
    pub(crate) async fn changed(&mut self) {
        if self.is_watched
            && let Some(events) = &mut self.inotify
            && events.read(&mut [0; 1024]).await.is_ok()
        {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
