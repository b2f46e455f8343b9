//! Writes files of a restore point into a directory on this computer.
//!
//! The names come from pods, and the node may be compromised. So only directories and regular files are created, no link is
//! followed, and no file is overwritten. A file gets its name when it is complete.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use litek8s_command::output::describe_size;
use litek8s_daemon::{eprint, outln};
use litek8s_protocol::backup::files::{self, Action, Entry, Event, Kind, Paths};
use tempfile::NamedTempFile;

use super::Selection;
use crate::progress::Meter;
use crate::restore::consent::Consent;
use crate::restore::{count_files, indented};

/// Windows opens a device for these names, with any extension and in any directory.
const DEVICES: [&str; 6] = ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"];

pub(super) async fn run(selection: &Selection<'_>, directory: &Path, consent: Consent) -> Result<()> {
    outln!(
        "Files of the {} will be written to {}. No file there is overwritten.",
        selection.point,
        directory.display()
    );
    if consent.dry_run {
        selection.list(true, litek8s_command::output::Format::Text).await?;
        return consent.ask().await.map(drop);
    }
    let mut answer = selection.ask(None, Action::Download).await?;
    let (mut writer, mut meter) = (Writer::new(directory, &selection.paths), Meter::new());
    while let Some(event) = answer.next().await? {
        if let Event::Entry(entry) = &event {
            writer.begin(entry).with_context(|| format!("failed to write {:?}", entry.path))?;
        } else if let Event::Data(_) = event {
            writer
                .write(&answer.data)
                .with_context(|| format!("failed to write to {}", directory.display()))?;
        }
        meter.show(&format!("downloaded {}", describe_size(writer.bytes)));
    }
    drop(meter);
    outln!("Wrote {} to {}.", count_files(writer.written), directory.display());
    for (paths, title) in [
        (&writer.special, "warning: links and special files are not downloaded"),
        (&writer.refused, "These names are taken by other files, or are not valid on this system"),
    ] {
        if !paths.is_empty() {
            eprint!("{title}:\n{}", indented(paths, usize::MAX));
        }
    }
    selection.check_complete(&answer.summary.missing).await?;
    ensure!(
        writer.refused.is_empty(),
        "the download is incomplete: it lacks {}",
        count_files(writer.refused.count)
    );
    Ok(())
}

struct Writer<'a> {
    root: &'a Path,
    selected: &'a [String],
    current: Option<Incoming>,
    written: u64,
    bytes: u64,
    special: Paths,
    refused: Paths,
}

/// A file that has not arrived completely. Dropping it removes it.
struct Incoming {
    draft: NamedTempFile,
    entry: Entry,
    target: PathBuf,
    remaining: u64,
}

impl<'a> Writer<'a> {
    fn new(root: &'a Path, selected: &'a [String]) -> Self {
        let (special, refused) = Default::default();
        Self { root, selected, current: None, written: 0, bytes: 0, special, refused }
    }

    fn begin(&mut self, entry: &Entry) -> io::Result<()> {
        self.current = None;
        fs::create_dir_all(self.root)?;
        let mut parts = Vec::from_iter(entry.path.split('/').filter(|_| !entry.path.is_empty()));
        let is_selected = self.selected.iter().any(|it| files::is_within(&entry.path, it));
        if ![Kind::File, Kind::Directory].contains(&entry.kind) {
            note(&mut self.special, &entry.path);
            return Ok(());
        }
        let is_valid = is_selected && parts.iter().all(|part| is_valid_name(part, cfg!(windows)));
        let name = if entry.kind == Kind::File { parts.pop() } else { None };
        match (if is_valid { create_directories(self.root, &parts)? } else { None }, name) {
            (None, _) => note(&mut self.refused, &entry.path),
            (Some(_), None) => {}
            (Some(parent), Some(name)) => {
                let draft = tempfile::Builder::new().prefix(".litek8s-").tempfile_in(&parent)?;
                let (target, remaining) = (parent.join(name), entry.size);
                self.current = Some(Incoming { draft, entry: entry.clone(), target, remaining });
                self.write(&[])?;
            }
        }
        Ok(())
    }

    fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.bytes += data.len() as u64;
        let Some(incoming) = &mut self.current else { return Ok(()) };
        let too_long = || io::Error::other("the node has sent more than the file's size");
        incoming.remaining = incoming.remaining.checked_sub(data.len() as u64).ok_or_else(too_long)?;
        incoming.draft.write_all(data)?;
        let Some(Incoming { draft, entry, target, .. }) = self.current.take_if(|it| it.remaining == 0) else {
            return Ok(());
        };
        if let Some(time) = &entry.modified {
            // Not every file system can store every time.
            draft.as_file().set_modified(SystemTime::from(time.0)).ok();
        }
        draft.as_file().sync_all()?;
        match draft.persist_noclobber(&target) {
            Ok(_) => self.written += 1,
            // An interrupted download has written it.
            Err(taken) if taken.error.kind() == ErrorKind::AlreadyExists => {
                if !target.symlink_metadata()?.is_file() || !is_equal(taken.file.path(), &target)? {
                    note(&mut self.refused, &entry.path);
                }
            }
            Err(failed) => return Err(failed.error),
        }
        Ok(())
    }
}

/// A node sends a directory again after it has met damage.
fn note(paths: &mut Paths, path: &str) {
    if !paths.named.iter().any(|known| known == path) {
        paths.push(path.to_owned());
    }
}

/// Creates directories below `root`. `None` if something else has one of their names, such as a link.
fn create_directories(root: &Path, names: &[&str]) -> io::Result<Option<PathBuf>> {
    let mut path = root.to_owned();
    for name in names {
        path.push(name);
        match path.symlink_metadata() {
            Ok(found) if found.is_dir() => {}
            Ok(_) => return Ok(None),
            Err(_) => fs::create_dir(&path)?,
        }
    }
    Ok(Some(path))
}

/// Whether a name stands for one entry of its directory, and for nothing else.
fn is_valid_name(name: &str, on_windows: bool) -> bool {
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_uppercase();
    let port = stem.strip_prefix("COM").or(stem.strip_prefix("LPT"));
    let is_port =
        port.is_some_and(|number| number.chars().count() == 1 && number.chars().all(char::is_numeric));
    let is_special_on_windows = name.contains(|it: char| it.is_ascii_control() || r#"<>:"\|?*"#.contains(it))
        || name.ends_with(['.', ' '])
        || is_port
        || DEVICES.contains(&stem.as_str());
    !(matches!(name, "" | "." | "..") || name.contains('\0') || (on_windows && is_special_on_windows))
}

fn is_equal(first: &Path, second: &Path) -> io::Result<bool> {
    let (mut first, mut second) = (BufReader::new(File::open(first)?), BufReader::new(File::open(second)?));
    loop {
        let (one, other) = (first.fill_buf()?, second.fill_buf()?);
        let length = one.len().min(other.len());
        if length == 0 || one[..length] != other[..length] {
            return Ok(one.is_empty() && other.is_empty());
        }
        first.consume(length);
        second.consume(length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_means_something_else_on_a_system_is_refused_there() {
        for name in [r"..\x", "C:x", "file:stream", "nul.txt", "COM1", "con .log", "dot.", "a\n"] {
            assert_eq!([is_valid_name(name, false), is_valid_name(name, true)], [true, false], "{name:?}");
        }
        assert!(["console", "COM10", ".env"].iter().all(|name| is_valid_name(name, true)));
    }

    #[test]
    fn only_whole_files_appear_and_only_inside_the_directory() {
        let outer = tempfile::tempdir().unwrap();
        let (root, selected) = (outer.path().join("to"), [String::new()]);
        let mut writer = Writer::new(&root, &selected);
        for (path, size, data) in [
            ("a/file", 3, "old"),
            ("a/file", 3, "old"),
            ("a/file", 3, "new"),
            ("a/file/below", 1, "x"),
            ("../out", 1, "x"),
            ("/out", 1, "x"),
            ("a/truncated", 9, "x"),
            ("empty", 0, ""),
        ] {
            writer.begin(&Entry::new(path.to_owned(), Kind::File, size, None)).unwrap();
            writer.write(data.as_bytes()).unwrap();
        }
        assert_eq!(
            (writer.written, writer.refused.named.join(" ")),
            (2, "a/file a/file/below ../out /out".into())
        );
        assert_eq!(fs::read_to_string(root.join("a/file")).unwrap(), "old");
        assert_eq!(
            [outer.path(), &root, &root.join("a")].map(|it| fs::read_dir(it).unwrap().count()),
            [1, 2, 1]
        );
    }

    #[cfg(unix)]
    #[test]
    fn no_link_in_the_directory_is_followed() {
        let (root, outside, selected) =
            (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), [String::new()]);
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
        let mut writer = Writer::new(root.path(), &selected);
        writer.begin(&Entry::new("link/file".to_owned(), Kind::File, 0, None)).unwrap();
        assert_eq!((writer.refused.count, fs::read_dir(outside.path()).unwrap().count()), (1, 0));
    }
}
