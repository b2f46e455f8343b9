//! Sends files of a restore point to the command. They are streamed, so the node needs no room for them unless the backup is
//! damaged. It blocks.

use std::fs::File;
use std::io::{self, PipeReader, Read};
use std::os::fd::OwnedFd;
use std::path::Path;

use anyhow::anyhow;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::files::{Entry, Event, Kind, Paths, Summary};
use litek8s_protocol::backup::{Failure, Reason};
use litek8s_volume::tree::Tree;

use super::Events;
use super::source::{Backup, Source, entry};
use crate::volumes::local_path::Store;
use crate::volumes::local_path::restore::room_for;

const CHUNK: u64 = 256 << 10;

pub(super) fn run(
    store: &Store,
    source: &Source,
    paths: &[String],
    events: &Events,
) -> anyhow::Result<Summary> {
    let (mut selected, mut summary) = (Vec::new(), Summary::default());
    source.list(paths, false, &mut |entry| {
        selected.extend(paths.contains(&entry.path).then_some(entry));
        Ok(())
    })?;
    for entry in selected {
        let backup = match source {
            Source::Copy { tree, .. } => {
                send_tree(tree, &entry.path, events)?;
                continue;
            }
            Source::Backup(backup) => backup,
        };
        // `restic dump` stops at a directory that it cannot read, and still succeeds. Listing the files finds that damage.
        let check_directories = |()| match entry.kind == Kind::Directory {
            true => source.list(std::slice::from_ref(&entry.path), true, &mut |_| Ok(())),
            false => Ok(()),
        };
        match dump(backup, &entry, events).and_then(check_directories) {
            Err(error) if is_damage(&error) && entry.kind == Kind::File => summary.missing.push(entry.path),
            // `restic dump` ends at the first damaged file.
            Err(error) if is_damage(&error) => {
                summary.missing.append(send_intact(store, source, entry.path, events)?)
            }
            result => result?,
        }
    }
    Ok(summary)
}

fn is_damage(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Failure>().is_some_and(|failure| failure.reason == Reason::Damaged)
}

fn dump(backup: &Backup, entry: &Entry, events: &Events) -> anyhow::Result<()> {
    events.send(&Event::Entry(entry.clone()))?;
    if ![Kind::File, Kind::Directory].contains(&entry.kind) {
        return Ok(());
    }
    let (reader, writer) = io::pipe()?;
    let path = format!("{}/{}", backup.root, entry.path);
    let (restic, snapshot) = (&backup.way.restic, &backup.snapshot);
    std::thread::scope(|scope| {
        let dumping = scope.spawn(move || {
            restic.dump(snapshot, path.trim_end_matches('/'), File::from(OwnedFd::from(writer)))
        });
        let sent = match entry.kind == Kind::File {
            true => send_content(reader, events),
            false => send_archive(reader, &backup.root, events),
        };
        // restic's failure is the cause of a truncated archive.
        dumping.join().map_err(|_| anyhow!("the download has crashed"))??;
        Ok(sent?)
    })
}

/// Sends the tar archive that restic makes of a directory. Its paths begin with the claim's `root`.
fn send_archive(reader: PipeReader, root: &str, events: &Events) -> io::Result<()> {
    let mut archive = tar::Archive::new(reader);
    for file in archive.entries()? {
        let file = file?;
        let (name, header) = (Path::new("/").join(file.path()?), file.header());
        let path = name.strip_prefix(root).map_err(io::Error::other)?.components().as_path();
        let kind = match header.entry_type() {
            it if it.is_file() => Kind::File,
            it if it.is_dir() => Kind::Directory,
            it if it.is_symlink() => Kind::Link,
            _ => Kind::Special,
        };
        let modified = header.mtime().ok().and_then(|it| Timestamp::from_second(it.try_into().ok()?).ok());
        let entry = Entry::new(path.to_string_lossy().into_owned(), kind, file.size(), modified.map(Time));
        events.send(&Event::Entry(entry)).map_err(io::Error::other)?;
        send_content(file, events)?;
    }
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
}

/// Unpacks what is intact of a directory on the node's disk, and sends that.
fn send_intact(store: &Store, source: &Source, path: String, events: &Events) -> anyhow::Result<Paths> {
    let (paths, mut bytes, mut inodes) = ([path], 0, 0);
    let listed = source.list(&paths, true, &mut |entry| {
        (bytes, inodes) = (bytes + entry.size, inodes + 1);
        Ok(())
    });
    listed.or_else(|error| if is_damage(&error) { Ok(()) } else { Err(error) })?;
    let workspace = store.workspace("download", None)?;
    workspace.check_room(room_for(bytes, inodes))?;
    let report = |progress| drop(events.send(&Event::Progress(progress)));
    let (root, missing) = source.fetch(&paths, workspace.staging()?, bytes, &report)?;
    let tree = Tree::open(&root)?;
    if tree.metadata(Path::new(&paths[0]))?.is_some() {
        send_tree(&tree, &paths[0], events)?;
    }
    Ok(missing)
}

fn send_tree(tree: &Tree, path: &str, events: &Events) -> io::Result<()> {
    tree.visit(Path::new(path), &mut |item| {
        events.send(&Event::Entry(entry(item.path, &item.metadata))).map_err(io::Error::other)?;
        if item.metadata.is_file() {
            send_content(item.open()?.take(item.metadata.len()), events)
        } else {
            Ok(())
        }
    })
}

fn send_content(mut content: impl Read, events: &Events) -> io::Result<()> {
    let mut chunk = Vec::new();
    while (&mut content).take(CHUNK).read_to_end(&mut chunk)? > 0 {
        events.send_data(&chunk).map_err(io::Error::other)?;
        chunk.clear();
    }
    Ok(())
}
