//! Sets of changed paths. Nothing here touches a disk.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// The most paths that wait for one reader, which is about 2 MiB.
const MAX_PENDING: usize = 16 << 10;

/// What has changed in a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// Any file may have. The reader has to scan the tree.
    Everything,
    /// Only these may have. They are sorted, so a directory is before its content, and none is below a subtree.
    Paths(Vec<Change>),
}

impl Changed {
    /// Whether nothing has changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Paths(changes) if changes.is_empty())
    }
}

/// A file of any type that may have been created, changed, replaced or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Below the root, for which it is empty.
    pub path: PathBuf,
    /// Whether this stands for everything below the path too. Otherwise it stands for a directory's own metadata only,
    /// and each name that the directory has gained or lost is a change of its own.
    pub is_subtree: bool,
}

/// Paths, each with whether it is a subtree. None is below a subtree.
#[derive(Debug, Default)]
pub(crate) struct PathSet(BTreeMap<PathBuf, bool>);

impl PathSet {
    pub(crate) fn insert(&mut self, path: &Path, is_subtree: bool) {
        if !is_subtree && self.0.contains_key(path) || self.is_in_subtree(path) {
            return;
        }
        if is_subtree {
            remove_subtree(&mut self.0, path);
        }
        self.0.insert(path.to_owned(), is_subtree);
    }

    pub(crate) fn covers(&self, path: &Path) -> bool {
        self.0.contains_key(path) || self.is_in_subtree(path)
    }

    fn is_in_subtree(&self, path: &Path) -> bool {
        !self.0.is_empty() && path.ancestors().any(|above| self.0.get(above) == Some(&true))
    }
}

/// The changes that a reader has yet to take. `None` stands for everything.
#[derive(Debug)]
pub(super) struct Pending(Option<PathSet>);

impl Default for Pending {
    fn default() -> Self {
        Self(Some(PathSet::default()))
    }
}

impl Pending {
    pub(super) const EVERYTHING: Self = Self(None);

    pub(super) fn insert(&mut self, path: &Path, is_subtree: bool) {
        self.0.take_if(|paths| {
            paths.insert(path, is_subtree);
            paths.0.len() > MAX_PENDING
        });
    }

    pub(super) fn extend(&mut self, changed: &Changed) {
        match changed {
            Changed::Everything => self.0 = None,
            Changed::Paths(changes) => changes.iter().for_each(|it| self.insert(&it.path, it.is_subtree)),
        }
    }

    pub(super) fn take(&mut self) -> Changed {
        std::mem::take(self).0.map_or(Changed::Everything, |paths| {
            Changed::Paths(
                paths.0.into_iter().map(|(path, is_subtree)| Change { path, is_subtree }).collect(),
            )
        })
    }
}

/// Removes `top` and what is below it. Paths are ordered by their components, so those are adjacent.
pub(super) fn remove_subtree<K: Borrow<Path> + Clone + Ord, V>(
    map: &mut BTreeMap<K, V>,
    top: &Path,
) -> Vec<(K, V)> {
    let keys = map.range::<Path, _>((Bound::Included(top), Bound::Unbounded)).map(|(key, _)| key);
    let keys: Vec<K> = keys.take_while(|key| K::borrow(key).starts_with(top)).cloned().collect();
    keys.iter().filter_map(|key| map.remove_entry::<K>(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtree_replaces_what_is_below_it_and_spares_its_neighbours() {
        let mut pending = Pending::default();
        for (path, is_subtree) in
            [("a/b", false), ("a.b", false), ("a", true), ("a/c", true), ("a", false), ("", false)]
        {
            pending.insert(Path::new(path), is_subtree);
        }
        let expected = [("", false), ("a", true), ("a.b", false)];
        let expected = expected.map(|(path, is_subtree)| Change { path: path.into(), is_subtree });
        assert_eq!(pending.take(), Changed::Paths(expected.into()));
        assert!(pending.take().is_empty());
    }

    #[test]
    fn too_many_paths_become_everything() {
        let mut pending = Pending::default();
        (0..=MAX_PENDING).for_each(|number| pending.insert(Path::new(&number.to_string()), false));
        assert_eq!(pending.take(), Changed::Everything);
    }
}
