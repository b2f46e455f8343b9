//! Lists the manifests of a folder, without reading them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The manifests that a server would take from `directory`, but at any depth, and sorted.
///
/// # Errors
/// When a folder cannot be read.
pub fn files(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    Ok(scan(directory, usize::MAX)?.into_iter().collect())
}

/// The manifests in `directory` and below. Hidden ones and those with a `NAME.skip` beside them are left out.
/// A folder that is too deep is listed itself, so that it gets a warning.
pub(crate) fn scan(directory: &Path, max_depth: usize) -> io::Result<Vec<PathBuf>> {
    // Links may form a loop.
    let mut entered = BTreeSet::new();
    let (mut found, mut pending) = (Vec::new(), vec![(directory.to_owned(), 0)]);
    while let Some((directory, depth)) = pending.pop() {
        let entries = match directory.read_dir() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
            if name.as_encoded_bytes().starts_with(b".") || path.with_added_extension("skip").exists() {
                continue;
            }
            let extension = path.extension().unwrap_or_default();
            if path.is_dir() && depth < max_depth {
                if path.canonicalize().is_ok_and(|folder| entered.insert(folder)) {
                    pending.push((path, depth + 1));
                }
            } else if path.is_dir()
                || (path.is_file()
                    && ["yaml", "yml", "json"].iter().any(|it| extension.eq_ignore_ascii_case(it)))
            {
                found.push(path);
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_manifests_that_are_not_hidden_or_skipped_are_listed() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(scan(&folder.path().join("missing"), 4).unwrap().len(), 0);
        for name in [
            "a.yaml",
            "apps/b.YML",
            "c.json",
            "d.yaml",
            "d.yaml.skip",
            "a.yaml~",
            ".a.yaml",
            ".git/e.yaml",
            "1/2/3/4/5/f.yaml",
        ] {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let mut found = scan(folder.path(), 4).unwrap();
        found.sort();
        assert_eq!(
            found,
            ["1/2/3/4/5", "a.yaml", "apps/b.YML", "c.json"].map(|name| folder.path().join(name))
        );
    }
}
