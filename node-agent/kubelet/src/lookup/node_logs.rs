//! `/logs/`: the files below the node's `/var/log`. A link that leads out of it is not followed, because pods that ship
//! logs can write there.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use futures::StreamExt;
use http::{Response, StatusCode};
use rustix::fs::{Mode, OFlags};
use tokio::io::AsyncReadExt;
use tokio_util::io::ReaderStream;

use crate::streams::{Body, Document, Refusal, streamed};

const ROOT: &str = "/var/log";
/// The most names in a listing.
const MAX_ENTRIES: usize = 10_000;
/// The bytes of a file that are read at a time.
const CHUNK: usize = 64 << 10;

enum Entry {
    /// As HTML.
    Directory(String),
    /// With its present length, where the response ends.
    File(File, u64),
}

/// `path` is what follows `/logs` in the URL.
pub(super) async fn respond(path: &str) -> Result<Response<Body>, Refusal> {
    let escaped = path.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    let decoded: String = form_urlencoded::parse(escaped.as_bytes()).map(|(text, _)| text).collect();
    let opened = tokio::task::spawn_blocking(move || open(Path::new(ROOT), &decoded)).await;
    match opened.unwrap_or_else(|error| Err(error.into())) {
        Ok(Entry::Directory(page)) => {
            Ok(Document { content_type: "text/html; charset=utf-8", body: page.into() }.into())
        }
        Ok(Entry::File(file, length)) => {
            let content = tokio::fs::File::from_std(file).take(length);
            Ok(streamed(ReaderStream::with_capacity(content, CHUNK).boxed()))
        }
        // The same for all causes, so that it tells nothing about files elsewhere.
        Err(_) => Err(Refusal::new(StatusCode::NOT_FOUND, format!("{ROOT} has no such file"))),
    }
}

fn open(root: &Path, path: &str) -> io::Result<Entry> {
    // `O_PATH` opens no device or FIFO, and what is checked cannot be swapped before it is read.
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let handle = File::from(rustix::fs::open(root.join(path.trim_start_matches('/')), flags, Mode::empty())?);
    let held = PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()));
    let (is_below, metadata) = (held.read_link()?.starts_with(root.canonicalize()?), handle.metadata()?);
    if is_below && metadata.is_dir() {
        listing(&held).map(Entry::Directory)
    } else if is_below && metadata.is_file() {
        Ok(Entry::File(File::open(held)?, metadata.len()))
    } else {
        Err(io::ErrorKind::NotFound.into())
    }
}

fn listing(directory: &Path) -> io::Result<String> {
    let link = |entry: fs::DirEntry| {
        // Nothing that is left has a meaning in HTML.
        let name: String = form_urlencoded::byte_serialize(entry.file_name().as_encoded_bytes()).collect();
        let slash = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
        format!("<a href=\"{0}{slash}\">{0}{slash}</a>\n", name.replace('+', "%20"))
    };
    let mut links: Vec<String> = fs::read_dir(directory)?.flatten().take(MAX_ENTRIES).map(link).collect();
    links.sort();
    Ok(format!("<pre>\n{}</pre>\n", links.concat()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_regular_files_below_the_root_are_served() {
        let directory = tempfile::tempdir().unwrap();
        let (root, outside) = (directory.path().join("log"), directory.path().join("outside"));
        fs::create_dir_all(root.join("<b>")).unwrap();
        fs::write(root.join("file"), "text").unwrap();
        fs::write(&outside, "").unwrap();
        symlink(root.join("file"), root.join("in")).unwrap();
        symlink(&outside, root.join("out")).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, root.join("fifo"), rustix::fs::FileType::Fifo, Mode::RUSR, 0)
            .unwrap();
        assert!(matches!(open(&root, "/in"), Ok(Entry::File(_, 4))));
        assert!(matches!(open(&root, ""), Ok(Entry::Directory(page)) if page.contains(">%3Cb%3E/</a>")));
        for path in ["/out", "/../outside", "/..", "/fifo", "/a\0", outside.to_str().unwrap()] {
            assert!(open(&root, path).is_err(), "{path}");
        }
    }
}
