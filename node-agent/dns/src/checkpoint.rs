//! The view on disk, from which an agent answers when it starts while the servers are away. It is only a cache: a file
//! that cannot be read is ignored.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use litek8s_daemon::files;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::view::View;

const FILE: &str = "dns.json";
/// The shortest and the longest pause between two writes. In between it grows with the file, to spare flash memory.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
const BYTES_PER_SECOND: u32 = 4096;

#[derive(Debug, Clone)]
pub(crate) struct Checkpoint(PathBuf);

impl Checkpoint {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self(state_dir.join(FILE))
    }

    pub(crate) fn load(&self) -> View {
        let read =
            || anyhow::Ok(files::read_if_exists(&self.0)?.as_deref().map(serde_json::from_str).transpose()?);
        let view = read().unwrap_or_else(|error| {
            tracing::warn!(path = %self.0.display(), %error, "failed to read the saved DNS records, ignoring them");
            None
        });
        view.unwrap_or_default()
    }

    /// Saves the view after it has changed, and a last time at `shutdown`.
    pub(crate) async fn keep(&self, mut view: watch::Receiver<View>, shutdown: &CancellationToken) {
        let mut failing = false;
        loop {
            tokio::select! {
                biased;
                Ok(()) = view.changed() => {}
                () = shutdown.cancelled() => return,
            }
            let json = serde_json::to_vec(&*view.borrow_and_update()).map_err(io::Error::other);
            let bytes = json.as_ref().map_or(0, Vec::len);
            let checkpoint = self.clone();
            let saved = tokio::task::spawn_blocking(move || checkpoint.write(&json?)).await;
            let saved = saved.unwrap_or_else(|error| Err(error.into()));
            if let Err(error) = &saved {
                if !failing {
                    tracing::warn!(path = %self.0.display(), %error, "failed to save the DNS records, retrying");
                }
                if shutdown.is_cancelled() {
                    return;
                }
                view.mark_changed();
            }
            failing = saved.is_err();
            let pause = Duration::from_secs(bytes as u64) / BYTES_PER_SECOND;
            shutdown.run_until_cancelled(tokio::time::sleep(pause.clamp(PAUSE.0, PAUSE.1))).await;
        }
    }

    fn write(&self, json: &[u8]) -> io::Result<()> {
        self.0.parent().map_or(Ok(()), files::private_directory)?;
        self.remove_files(|name| name != FILE)?;
        files::write_private(&self.0, json)
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        self.remove_files(|_| true)
    }

    /// Removes the selected ones of the file and the drafts that killed agents have left of it.
    fn remove_files(&self, selects: impl Fn(&str) -> bool) -> io::Result<()> {
        let Some(Ok(entries)) = self.0.parent().map(std::fs::read_dir) else { return Ok(()) };
        let is_ours = |name: &str| name == FILE || (name.starts_with(FILE) && name.ends_with(files::DRAFT));
        let selected = |entry: &std::fs::DirEntry| {
            entry.file_name().to_str().is_some_and(|name| is_ours(name) && selects(name))
        };
        entries.flatten().filter(selected).try_for_each(|entry| std::fs::remove_file(entry.path()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::view;
    use crate::view::Origin;

    #[tokio::test]
    async fn the_last_view_is_saved_at_shutdown_and_comes_back_unconfirmed() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::new(directory.path());
        std::fs::write(&checkpoint.0, "{\"services\": [").unwrap();
        std::fs::write(directory.path().join("dns.json.7.tmp"), "").unwrap();
        assert_eq!(checkpoint.load().services.origin, Origin::Nothing);

        let ((sender, receiver), shutdown) = (watch::channel(View::default()), CancellationToken::new());
        sender.send_replace(view());
        shutdown.cancel();
        checkpoint.keep(receiver, &shutdown).await;
        let (loaded, saved) = (checkpoint.load(), view());
        assert_eq!((loaded.services.origin, loaded.slices.origin), (Origin::Checkpoint, Origin::Checkpoint));
        assert_eq!((loaded.services.index, loaded.slices.index), (saved.services.index, saved.slices.index));
        assert_eq!((loaded.nodes.index, loaded.settings), (saved.nodes.index, saved.settings));
        assert_eq!(loaded.kube_dns, saved.kube_dns);

        checkpoint.remove().unwrap();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
