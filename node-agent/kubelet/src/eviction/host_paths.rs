//! Whose files a directory holds. A `hostPath` volume can be any directory of the node, and a pod that mounts `/` or
//! `/var/lib` is not to blame for the files of other pods.

use std::path::{Path, PathBuf};

/// The directory that a path leads to, unless it contains one of the `shared` ones. Blocks.
pub(super) fn own_directory(path: &Path, shared: &[PathBuf]) -> Option<PathBuf> {
    let directory = path.canonicalize().ok().filter(|it| it.is_dir())?;
    // They are not resolved, because another folder's disk may hang.
    let is_inside = |other: &PathBuf| other.starts_with(path) || other.starts_with(&directory);
    (!shared.iter().any(is_inside)).then_some(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_the_files_of_other_pods_is_nobodys() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().canonicalize().unwrap();
        for name in ["lib/state", "films"] {
            std::fs::create_dir_all(root.join(name)).unwrap();
        }
        std::os::unix::fs::symlink("films", root.join("link")).unwrap();
        let own = |name| own_directory(&root.join(name), &[root.join("lib/state")]);
        assert_eq!(["films", "link"].map(own), [Some(root.join("films")), Some(root.join("films"))]);
        assert_eq!(["", "lib", "lib/state", "missing"].map(own), [None, None, None, None]);
    }
}
