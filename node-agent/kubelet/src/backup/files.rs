//! What backups keep in `STATE_DIR/backup`. None of it is a credential, and all of it may be deleted while no job runs.
//!
//! | entry | holds |
//! | --- | --- |
//! | `cache/` | restic's cache |
//! | `damaged/` | copies of the damaged packs that a repair has replaced in a remote repository |
//! | `scratch/` | the server's snapshot on its way, and the mirrors of volumes outside the node's folders |
//! | `LANE-REPOSITORY.locking` | the boot's ID, while that repository may have a lock of that lane |

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use litek8s_protocol::backup::snapshot::SERVER_PATH;
use litek8s_protocol::backup::{Failure, Reason};
use litek8s_volume::remove::{self, Mounts};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::disk::entries;
use crate::host::Host;
use crate::root::boot_id;
use crate::volumes::local_path::Store;

const DIRECTORY: &str = "backup";
const MARKER: &str = "locking";
/// Replaces an earlier boot's ID. The marker of a former repository stays for ever, and must cost the cache only once.
const CACHE_DISCARDED: &str = "the cache was discarded";
const READ_TIMEOUT: Duration = Duration::from_secs(120);
const CHUNK: usize = 64 << 10;

pub(super) fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join(DIRECTORY)
}

pub(super) fn cache(state_dir: &Path) -> PathBuf {
    directory(state_dir).join("cache")
}

pub(super) fn scratch(state_dir: &Path) -> PathBuf {
    directory(state_dir).join("scratch")
}

/// Where a repair keeps the damaged packs. Those of a `folder` stay on its disk.
pub(super) fn damaged_packs(state_dir: &Path, folder: Option<&Path>) -> PathBuf {
    folder.map_or_else(|| directory(state_dir), Path::to_owned).join("damaged")
}

pub(super) fn marker(state_dir: &Path, repository: &str, lane: &str) -> PathBuf {
    directory(state_dir).join(format!("{lane}-{repository}")).with_extension(MARKER)
}

pub(super) fn discard(path: &Path) {
    if let Err(error) = remove::tree(path, Mounts::Refuse) {
        tracing::warn!(%error, "failed to remove a backup's temporary files, so they still use disk space");
    }
}

/// Removes all files of backups, while no agent runs.
pub(crate) fn cleanup(state_dir: &Path) {
    Store::new(state_dir, None)
        .mirrors()
        .iter()
        .chain([&directory(state_dir)])
        .for_each(|path| discard(path));
}

pub(super) async fn remove_leftovers(host: &Host) {
    let (state_dir, store) = (host.state_dir.clone(), host.local_volumes.clone());
    let removed = tokio::task::spawn_blocking(move || {
        store.mirrors().iter().chain([&scratch(&state_dir)]).for_each(|path| discard(path));
        // restic does not sync its cache, and 0.14 takes a torn file in it for a damaged repository.
        let found = entries(directory(&state_dir)).unwrap_or_default();
        let markers = found.iter().filter(|path| path.extension().is_some_and(|it| it == MARKER));
        let harmless = [boot_id().ok(), Some(CACHE_DISCARDED.to_owned())];
        for marker in markers.filter(|path| !harmless.contains(&std::fs::read_to_string(path).ok())) {
            discard(&cache(&state_dir));
            std::fs::write(marker, CACHE_DISCARDED).ok();
        }
    });
    drop(removed.await);
}

/// A directory with the server's snapshot, which is encrypted. Dropping it removes both.
pub(super) struct Spool(pub(super) PathBuf);

impl Spool {
    pub(super) async fn receive(
        state_dir: &Path,
        body: impl AsyncRead + Unpin,
        bytes: u64,
    ) -> Result<Self, Failure> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let spool = Self(scratch(state_dir).join(format!("server-{}", NEXT.fetch_add(1, Ordering::Relaxed))));
        spool.fill(body, bytes).await.map_err(|error| {
            let reason =
                if error.kind() == ErrorKind::StorageFull { Reason::NodeDiskFull } else { Reason::Failed };
            Failure::new(reason, format!("failed to receive the server's snapshot: {error}"))
        })?;
        Ok(spool)
    }

    async fn fill(&self, body: impl AsyncRead + Unpin, bytes: u64) -> io::Result<()> {
        tokio::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0).await?;
        let path = self.0.join(Path::new(SERVER_PATH).file_name().unwrap_or_default());
        let mut file = tokio::fs::File::options().write(true).create_new(true).mode(0o600).open(path).await?;
        let (mut body, mut buffer, mut received) = (body.take(bytes.saturating_add(1)), vec![0; CHUNK], 0);
        loop {
            let length = timeout(READ_TIMEOUT, body.read(&mut buffer)).await??;
            if length == 0 {
                break;
            }
            file.write_all(&buffer[..length]).await?;
            received += length as u64;
        }
        file.flush().await?;
        if received == bytes {
            Ok(())
        } else {
            Err(io::Error::other(format!("{received} of {bytes} bytes have arrived")))
        }
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        discard(&self.0);
    }
}
