//! Listing, downloading and restoring single files of a restore point.
//!
//! `POST` [`PATH`] takes a [`Request`] as JSON. The answer has one [`Event`] as JSON on each line, and ends with
//! [`Event::Done`] or [`Event::Failed`]. Unlike a job, the work ends when its request does.

use crate::peer::Ticket;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

pub use crate::backup::paths::Paths;
use crate::backup::{Claim, Failure, Progress, Repository};

/// The path in the kubelet's API.
pub const PATH: &str = "/backups/files";
/// The most paths in one request.
pub const MAX_PATHS: usize = 1000;

/// What to do with which files.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// Where the files are.
    pub origin: Origin,
    /// Files and directories in the form of [`normalize`]. None is inside another.
    pub paths: Vec<String>,
    /// What to do.
    pub action: Action,
}

impl Request {
    /// `action` on the `paths` of `origin`.
    #[must_use]
    pub fn new(origin: Origin, paths: Vec<String>, action: Action) -> Self {
        Self { origin, paths, action }
    }
}

/// A restore point.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Origin {
    /// A snapshot in a repository.
    Backup(Box<Stored>),
    /// The [entry](crate::backup::copies::Directory::entry) of a directory on this node.
    Copy(String),
}

/// A directory in a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Stored {
    /// The node keeps it only in memory.
    pub repository: Repository,
    /// The way to a repository on another node.
    pub ticket: Option<Ticket>,
    /// The snapshot's ID.
    pub snapshot: String,
    /// The directory's path in the snapshot.
    pub source: String,
}

impl Stored {
    /// From its parts.
    #[must_use]
    pub fn new(
        repository: Repository,
        ticket: Option<Ticket>,
        snapshot: String,
        source: String,
    ) -> Box<Self> {
        Box::new(Self { repository, ticket, snapshot, source })
    }
}

/// The kinds of requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Sends an [`Event::Entry`] for each path and, if it is a directory, for everything in it.
    List {
        /// Includes the contents of subdirectories.
        recursive: bool,
    },
    /// Sends every entry, and after each file its content. A file may be sent twice, and a damaged one may end early.
    Download,
    /// Puts the files into a claim's directory on this node.
    Restore(Destination),
}

/// The claim that gets the files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Destination {
    /// Its name and directory.
    pub claim: Claim,
    /// Ends after [`Event::Planned`].
    pub dry_run: bool,
    /// Does not keep the files that are replaced.
    pub no_keep: bool,
}

/// A line of the answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Event {
    /// The node has had nothing else to say for a while.
    Alive,
    /// What a restore is going to change.
    Planned(Changes),
    /// How far a restore is.
    Progress(Progress),
    /// A file, directory or link.
    Entry(Entry),
    /// This many bytes of the last entry's content follow the line.
    Data(usize),
    /// The request has been carried out, except for [`Summary::missing`].
    Done(Summary),
    /// The request has failed.
    Failed(Failure),
}

/// A file of any type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// In the form of [`normalize`], with U+FFFD for bytes that are not UTF-8.
    pub path: String,
    /// Its type.
    pub kind: Kind,
    /// The length of a regular file, and otherwise 0.
    pub size: u64,
    /// Its modification time.
    pub modified: Option<Time>,
}

impl Entry {
    /// From its parts.
    #[must_use]
    pub fn new(path: String, kind: Kind, size: u64, modified: Option<Time>) -> Self {
        Self { path, kind, size: if kind == Kind::File { size } else { 0 }, modified }
    }
}

/// The type of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Link,
    /// A device, a named pipe or a socket.
    #[serde(other)]
    Special,
}

/// The difference between a restore point and a claim's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Changes {
    /// What the claim lacks.
    pub added: Paths,
    /// What the claim has in another version.
    pub replaced: Paths,
    /// The number of files that are left alone because they have the same size and modification time.
    pub unchanged: u64,
    /// The number of files that are added or replaced, without directories.
    pub files: u64,
    /// The size of the added and the replacing files.
    pub bytes: u64,
}

/// The result of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// What could not be read from a damaged backup.
    pub missing: Paths,
    /// The [entry](crate::backup::copies::Directory::entry) that has the replaced files.
    pub kept: Option<String>,
    /// The directory that has them instead, if the claim's disk has no trash.
    pub kept_in: Option<String>,
}

/// A path relative to the root of a claim, without `.` or empty parts. The root itself is the empty string. `None` if the
/// path has `..` or a NUL byte.
#[must_use]
pub fn normalize(path: &str) -> Option<String> {
    let parts = Vec::from_iter(path.split('/').filter(|part| !matches!(*part, "" | ".")));
    (!parts.contains(&"..") && !path.contains('\0')).then(|| parts.join("/"))
}

/// Whether `path` is `directory` or is inside it. Both are in the form of [`normalize`].
#[must_use]
pub fn is_within(path: &str, directory: &str) -> bool {
    directory.is_empty()
        || path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leaves_the_claim() {
        for (path, expected) in [
            ("/a//./b/", Some("a/b")),
            (".", Some("")),
            ("..a", Some("..a")),
            ("a/../b", None),
            ("..", None),
            ("a\0", None),
        ] {
            assert_eq!(normalize(path).as_deref(), expected, "{path:?}");
        }
        assert_eq!(
            ["", "a", "a/b", "a/", "a/bc"].map(|it| is_within("a/b", it)),
            [true, true, true, false, false]
        );
    }
}
