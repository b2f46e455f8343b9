//! Restores the intact files of a snapshot that may be damaged, and names the others.
//!
//! restic has two reactions to damage. If a blob cannot be read, it prints an error for each affected file, goes on, and leaves
//! those files with holes; they are removed here. If a blob is not in the index, as after a repair, it restores no file at all; it is
//! then run again without the files that need such blobs.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use litek8s_protocol::backup::files::Paths;
use litek8s_protocol::backup::{Failure, Progress, Reason};
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::tree::Tree;
use serde::Deserialize;

use super::{Selection, Unpacking};
use crate::diagnosis::Diagnosis;
use crate::operations::MAX_IDS;
use crate::restic::Restic;

const ERROR_PREFIX: &str = "ignoring error for ";
/// The most bytes of errors that are kept. That is enough for over 100,000 damaged files.
const MAX_ERROR_BYTES: usize = 64 << 20;
/// The most bytes of patterns in one command line, well below `ARG_MAX`.
const MAX_PATTERN_BYTES: usize = 512 << 10;

#[derive(Deserialize)]
struct Found {
    path: String,
}

/// What one run of `restic restore` has said about damage.
#[derive(Default)]
struct Errors {
    /// Each is `PATH: CAUSE`, or the part of that before a line break in the path. Both parts may contain `: `.
    lines: BTreeSet<String>,
    bytes: usize,
    damage: Option<Failure>,
    lacks_blob: bool,
    /// restic has tried every file.
    has_finished: bool,
}

impl Restic {
    /// Writes the selected files, of about `size` bytes, below the empty directory `target`. Returns those that are missing
    /// there because the repository is damaged. Every file that it leaves is whole. Nothing is synced.
    pub fn restore_intact(
        &self,
        selection: Selection<'_>,
        target: &Path,
        size: u64,
        progress: &dyn Fn(Progress),
    ) -> Result<Paths, Failure> {
        let attempt = |excluded: &BTreeSet<String>| {
            let included = selection.absolute_paths().map(|path| pattern(&path));
            let patterns =
                Vec::from_iter(included.chain(excluded.iter().map(|path| format!("!{}", pattern(path)))));
            let run = Unpacking { snapshot: selection.snapshot, patterns: &patterns, target, size, progress };
            let (mut errors, diagnosis) = (Errors::default(), Diagnosis::new(&self.access));
            let result = self.unpack(&run, &mut |line| errors.observe(&diagnosis, line));
            (result, errors)
        };
        let mut excluded = BTreeSet::new();
        let (mut result, mut errors) = attempt(&excluded);
        if errors.lacks_blob {
            excluded = self.files_without_blobs(selection.snapshot)?;
            let root = Path::new(selection.source).iter().nth(1).unwrap_or_default();
            remove::tree(&target.join(root), Mounts::Refuse).map_err(failed)?;
            (result, errors) = attempt(&excluded);
        }
        let directory = target.join(selection.source.trim_start_matches('/'));
        match (result, errors.damage.take()) {
            (Ok(()), _) if excluded.is_empty() => return Ok(Paths::default()),
            (Ok(()), _) => {}
            (Err(_), Some(_)) if errors.has_finished && directory.is_dir() => {
                errors.remove_files(target).map_err(failed)?;
            }
            (Err(failure), damage) => {
                return Err(damage.filter(|_| failure.reason == Reason::Failed).unwrap_or(failure));
            }
        }
        errors.lines.extend(excluded.iter().map(|path| format!("{path}: ")));
        self.missing(selection, &directory, &errors)
    }

    /// The paths in a snapshot whose content is partly absent from the index.
    fn files_without_blobs(&self, snapshot: &str) -> Result<BTreeSet<String>, Failure> {
        let mut blobs = BTreeSet::new();
        let checked = self.command(["check", "--no-lock"]).run(&mut |line| {
            let id = line.strip_suffix(" not found in index").and_then(|rest| rest.rsplit_once(" blob "));
            blobs.extend(id.map(|(_, id)| id.to_owned()));
            Ok(())
        });
        if blobs.is_empty() {
            checked?;
        }
        let mut paths = BTreeSet::new();
        for ids in Vec::from_iter(blobs).chunks(MAX_IDS) {
            let flags = ["find", "--no-lock", "--json", "--blob", "--snapshot", snapshot, "--"];
            self.command(flags.into_iter().chain(ids.iter().map(String::as_str))).run(&mut |line| {
                paths
                    .extend(serde_json::from_str::<Vec<Found>>(line).into_iter().flatten().map(|it| it.path));
                Ok(())
            })?;
        }
        if paths.iter().map(String::len).sum::<usize>() > MAX_PATTERN_BYTES {
            return Err(too_damaged());
        }
        Ok(paths)
    }

    /// The selected paths that have errors or are not in `directory`.
    fn missing(&self, selection: Selection<'_>, directory: &Path, errors: &Errors) -> Result<Paths, Failure> {
        let mut missing = BTreeSet::new();
        let listed = self.list_files(selection, true, &mut |entry| {
            // The listing does not have the exact bytes of a name that is not UTF-8.
            let is_absent = !entry.path.contains(char::REPLACEMENT_CHARACTER)
                && directory.join(&entry.path).symlink_metadata().is_err();
            if is_absent || errors.names(&format!("{}/{}", selection.source, entry.path)) {
                missing.insert(entry.path);
            }
            Ok(())
        });
        self.check_cancelled()?;
        // A listing ends at the first directory that cannot be read.
        let is_unlisted = |line: &&String| listed.is_err() || line.contains(char::REPLACEMENT_CHARACTER);
        for line in errors.lines.iter().filter(is_unlisted) {
            missing
                .extend(line.split(": ").next().and_then(|path| selection.relative(path)).map(str::to_owned));
        }
        let mut paths = Paths::default();
        missing.into_iter().for_each(|path| paths.push(path));
        if paths.is_empty() {
            return Err(Failure::new(
                Reason::Damaged,
                "the repository is damaged, and restic has named no file",
            ));
        }
        Ok(paths)
    }
}

impl Errors {
    /// Fails if files are lost for another reason than damage, since another attempt may restore them.
    fn observe(&mut self, diagnosis: &Diagnosis<'_>, line: &str) -> Result<(), Failure> {
        self.has_finished |= line.starts_with("Fatal: There were ");
        if line.trim_start_matches("Fatal: ").starts_with("Unknown blob ") {
            self.lacks_blob = true;
            self.damage = Some(Failure::new(Reason::Damaged, format!("the repository is damaged: {line}")));
        }
        let Some(error) = line.strip_prefix(ERROR_PREFIX) else { return Ok(()) };
        // The file's name must not decide anything, so the cause is what follows the name of a pack, or else the last part.
        let pack = ["<data/", "StreamPack"].iter().find_map(|marker| error.find(marker));
        let cause = pack.map_or_else(|| error.rsplit(": ").next().unwrap_or(error), |at| &error[at..]);
        match diagnosis.classify(&[cause]) {
            Some(failure) if failure.reason == Reason::Damaged => self.damage = Some(failure),
            Some(failure) => return Err(failure),
            None if pack.is_some() => {
                self.damage = Some(Failure::new(Reason::Damaged, "a file of the repository cannot be read"));
            }
            None => {}
        }
        self.bytes += error.len();
        self.lines.insert(error.to_owned());
        if self.bytes > MAX_ERROR_BYTES { Err(too_damaged()) } else { Ok(()) }
    }

    /// Whether there is an error for this path of the snapshot.
    fn names(&self, path: &str) -> bool {
        let prefix = format!("{path}: ");
        self.lines.range(prefix.clone()..).next().is_some_and(|line| line.starts_with(&prefix))
            || path.split_once('\n').is_some_and(|(first, _)| self.lines.contains(first.trim_end()))
    }

    /// Removes the files with errors from an unpacked snapshot, under all of their names.
    fn remove_files(&self, target: &Path) -> io::Result<()> {
        let (tree, root, mut inodes) = (Tree::open(target)?, Path::new(""), BTreeSet::new());
        tree.visit(root, &mut |item| {
            if item.metadata.is_file() && self.names(&format!("/{}", item.path.to_string_lossy())) {
                inodes.insert(item.metadata.ino());
            }
            Ok(())
        })?;
        tree.visit(root, &mut |item| match inodes.contains(&item.metadata.ino()) {
            true => fs::remove_file(target.join(item.path)),
            false => Ok(()),
        })
    }
}

/// The pattern of `--include` that matches a path. `?` stands for a byte that is not UTF-8.
fn pattern(path: &str) -> String {
    let mut pattern = String::new();
    for character in path.chars() {
        match character {
            '\\' | '*' | '?' | '[' | ']' => pattern.extend(['\\', character]),
            char::REPLACEMENT_CHARACTER => pattern.push('?'),
            _ => pattern.push(character),
        }
    }
    pattern
}

fn too_damaged() -> Failure {
    Failure::new(
        Reason::Damaged,
        "the repository is damaged, and too many files are affected to leave them out in one restore: restore single \
         directories with `litek8s restore files`",
    )
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(Reason::Failed, format!("failed to remove the damaged files: {error}"))
}
