//! Imports the archives in `images/import/`, each once until its size or time changes. Deleting an archive removes no image.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use litek8s_daemon::files;
use litek8s_image::{ImportOptions, Store, StoreError};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::blocking;

const SUFFIXES: [&str; 5] = [".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst"];
/// In the store's folder: the archives that were imported.
const IMPORTED: &str = "imported.json";

/// The size, and the mtime in seconds and nanoseconds, of archives by name.
type Versions = BTreeMap<String, (u64, i64, i64)>;

pub(super) struct ImportFolder {
    store: Store,
    /// Archives that are invalid as they are. They get another chance when the agent starts again.
    invalid: Mutex<Versions>,
}

impl ImportFolder {
    pub(super) fn new(store: Store) -> Self {
        Self { store, invalid: Mutex::default() }
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.store.dir().join("import")
    }

    pub(super) async fn import_new(&self, cancel: &CancellationToken) {
        // Also keeps two scans apart.
        let mut invalid = self.invalid.lock().await;
        let (dir, known, cancel) = (self.dir(), invalid.clone(), cancel.clone());
        if let Ok(found) = blocking(&self.store, move |store| Ok(scan(store, &dir, known, cancel))).await {
            *invalid = found;
        }
    }
}

/// Imports what is new, and returns what is invalid.
fn scan(store: &Store, dir: &Path, mut invalid: Versions, cancel: CancellationToken) -> Versions {
    let ledger = store.dir().join(IMPORTED);
    let known = std::fs::read(&ledger).ok().and_then(|bytes| serde_json::from_slice::<Versions>(&bytes).ok());
    let (known, mut imported) = (known.unwrap_or_default(), Versions::new());
    let options = ImportOptions { tag: None, cancel };
    for (name, version) in archives(dir) {
        if known.get(&name) == Some(&version) {
            imported.insert(name, version);
            continue;
        }
        if invalid.get(&name) == Some(&version) {
            continue;
        }
        let path = dir.join(&name);
        let file =
            File::open(&path).map_err(|e| StoreError::Io { action: "open it".into(), cause: e.to_string() });
        match file.and_then(|file| store.import(file, &options, &mut |_| {})) {
            Ok(images) => {
                images.iter().for_each(
                    |it| tracing::info!(archive = %path.display(), name = %it.name, "imported image"),
                );
                imported.insert(name, version);
            }
            Err(StoreError::Cancelled) => {}
            Err(error) => {
                tracing::warn!(archive = %path.display(), %error, "failed to import image archive, skipping it");
                invalid.extend(matches!(error, StoreError::Invalid(_)).then_some((name, version)));
            }
        }
    }
    if imported != known
        && let Err(error) = files::write_private(&ledger, &serde_json::to_vec(&imported).unwrap_or_default())
    {
        tracing::warn!(path = %ledger.display(), %error, "failed to write list of imported archives; they will be imported again");
    }
    invalid
}

fn archives(dir: &Path) -> Versions {
    let version = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let metadata = entry.path().metadata().ok().filter(std::fs::Metadata::is_file)?;
        // rsync writes to a hidden name first.
        let is_archive = !name.starts_with('.') && SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        is_archive.then(|| (name, (metadata.len(), metadata.mtime(), metadata.mtime_nsec())))
    };
    dir.read_dir().into_iter().flatten().flatten().filter_map(version).collect()
}
