//! The node's volumes for `litek8s volume`.

use std::time::Duration;

use litek8s_client::local_volumes::Directory;
use litek8s_volume::usage;
use tokio::task::{JoinError, spawn_blocking};

use super::Store;
use crate::machine;

/// For all volumes together. The server waits 30 s for an answer.
pub(super) const MEASURE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn unmeasured(store: Store, node: String) -> Result<Vec<Directory>, JoinError> {
    spawn_blocking(move || {
        let mut directories = store.list();
        for directory in &mut directories {
            directory.generation = store.generation(&node, &directory.volume).map(|it| it.to_string());
        }
        directories
    })
    .await
}

pub(crate) async fn measured(store: Store, node: String) -> Result<Vec<Directory>, JoinError> {
    let mut directories = unmeasured(store, node).await?;
    let measure = async {
        for directory in &mut directories {
            let Some(location) = directory.location.clone() else { continue };
            let (used, disk) =
                spawn_blocking(move || (usage::measure(&location), machine::file_system(&location))).await?;
            directory.used_bytes = used.ok().map(|used| used.bytes);
            directory.available_bytes = disk.ok().map(|disk| disk.bytes.available);
        }
        Ok::<_, JoinError>(())
    };
    tokio::time::timeout(MEASURE_TIMEOUT, measure).await.unwrap_or(Ok(()))?;
    Ok(directories)
}
