//! The directories that a backup reads and works in. Nothing here creates or restores a volume: a backup of an empty stand-in
//! would count as good, and push the real ones out.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use litek8s_protocol::backup::Claim;

use super::{Missing, Store, check_mounted, trash};
use crate::disk::entries;

/// The extension of a volume's mirror, in the trash directory of its folder.
const MIRROR: &str = "backup";

impl Store {
    /// The claim's directory without links, if a pod would be given it. `node` is this node's name.
    pub(crate) fn newest_copy(&self, node: &str, claim: &Claim) -> anyhow::Result<PathBuf> {
        let Claim { claim, volume, path, generation, .. } = claim;
        let path = Path::new(path);
        check_mounted(path)?;
        ensure!(path.is_absolute() && path.is_dir(), Missing(path.to_owned()));
        let directory =
            path.canonicalize().with_context(|| format!("failed to resolve {}", path.display()))?;
        if let Some(newest) = self.generation(node, volume).filter(|newest| newest.number > *generation)
            && (newest.node != node
                || !Path::new(newest.location().path).canonicalize().is_ok_and(|it| it == directory))
        {
            bail!("the volume has newer data at {}: see `litek8s doctor`", newest.location());
        }
        ensure!(
            !self.is_recreated(volume, *generation, &directory),
            "the directory {} was lost and has been recreated: once its data is complete, run `litek8s \
             volume rebind {claim}`",
            path.display()
        );
        Ok(directory)
    }

    /// The place for a volume's mirror, if its `directory` is in one of the node's folders.
    pub(crate) fn mirror(&self, volume: &str, directory: &Path) -> Option<PathBuf> {
        let folders = self.folders().into_iter().filter_map(|folder| folder.canonicalize().ok());
        let folder = folders.filter(|folder| directory != folder && directory.starts_with(folder)).max()?;
        Some(trash::directory(&folder).join(format!("{volume}.{MIRROR}")))
    }

    /// The mirrors that exist.
    pub(crate) fn mirrors(&self) -> Vec<PathBuf> {
        let found = self
            .folders()
            .into_iter()
            .flat_map(|folder| entries(trash::directory(&folder)).unwrap_or_default());
        found.filter(|path| path.extension().is_some_and(|it| it == MIRROR)).collect()
    }
}
