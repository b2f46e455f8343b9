//! One run of `restic backup` that is examined before restic writes its snapshot.
//!
//! restic writes a snapshot even if it could not read a file, and changing its tags later needs the exclusive lock and the
//! right to delete. So a bad run has to end before that. restic reports each file, and each directory after its content, and
//! waits for its output. With a [paced](crate::Command) pipe it is at most two lines ahead, and a claim's directory has three
//! ancestors: while its line is handled, all files have been read and no snapshot exists.
//!
//! This rests on restic's behaviour, not on a documented interface. It holds for 0.14.0 and 0.18.1, and the test
//! `a_quiet_volume_is_not_frozen_and_restic_waits_for_the_verdict` checks it for the restic on the `PATH`.

use std::borrow::Cow;
use std::path::Path;

use litek8s_protocol::backup::snapshot::SERVER_PATH;
use litek8s_protocol::backup::{Failure, Reason, Tags};
use serde::Deserialize;
use serde_json::Value;

use crate::restic::Restic;

/// restic takes the newest snapshot of the same host and path as the parent, and only partial ones have the inodes and change
/// times of the live files.
const PARTIAL_HOST: &str = "litek8s-partial";
const COMPLETE_HOST: &str = "litek8s";
const SHORT_ID: usize = 8;

pub(crate) struct Upload<'a> {
    pub(crate) directory: &'a Path,
    /// Its path in the snapshot.
    pub(crate) path: &'a str,
    pub(crate) tags: &'a Tags,
    pub(crate) options: &'a [&'a str],
    /// Gets the bytes that are done.
    pub(crate) progress: &'a dyn Fn(u64),
}

/// What restic reports. An error in return ends the run without a snapshot.
pub(crate) enum Event<'a> {
    /// A regular file, by its path below the directory. Unless it `was_read`, it has the parent snapshot's content.
    File { path: &'a str, was_read: bool },
    /// A file is missing from the snapshot.
    Unreadable(Failure),
    /// No further file follows.
    AllRead,
}

/// A line of `restic backup --json`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Message<'a> {
    message_type: &'a str,
    action: &'a str,
    during: &'a str,
    #[serde(borrow)]
    item: Cow<'a, str>,
    error: Value,
    bytes_done: u64,
    snapshot_id: &'a str,
}

impl Upload<'_> {
    /// Returns the snapshot's short ID.
    pub(crate) fn run(
        &self,
        restic: &Restic,
        on_event: &mut dyn FnMut(Event<'_>) -> Result<(), Failure>,
    ) -> Result<String, Failure> {
        let (host, tags) =
            (if self.tags.complete { COMPLETE_HOST } else { PARTIAL_HOST }, self.tags.to_list().join(","));
        let arguments = ["backup", "--json", "--verbose=2", "--host", host, "--tag", &tags, self.path];
        let excluded: Vec<String> =
            self.tags.excluded.iter().map(|pattern| format!("--exclude={}/{pattern}", self.path)).collect();
        let options = self.options.iter().copied().chain(excluded.iter().map(String::as_str));
        let mut command = restic.command(arguments.into_iter().chain(options));
        command.namespaces.view = Some((self.directory.to_owned(), self.path.to_owned()));
        (command.is_paced, command.may_be_incomplete) = (true, !self.tags.complete);
        let (mut id, mut is_examined) = (None, false);
        command.run(&mut |line| {
            let message: Message<'_> = serde_json::from_str(line).unwrap_or_default();
            let below = message.item.strip_prefix(self.path).and_then(|it| it.strip_prefix('/'));
            match (message.message_type, below) {
                ("verbose_status", Some("")) => {
                    on_event(Event::AllRead)?;
                    is_examined = true;
                }
                ("verbose_status", Some(path)) if !path.ends_with('/') => {
                    on_event(Event::File { path, was_read: message.action != "unchanged" })?;
                }
                ("error", path) if message.during != "scan" => {
                    on_event(Event::Unreadable(unreadable(
                        path.unwrap_or("."),
                        &restic.access.redact(&cause(&message.error)),
                    )))?;
                }
                ("status", _) if message.bytes_done > 0 => (self.progress)(message.bytes_done),
                ("summary", _) => id = message.snapshot_id.get(..SHORT_ID).map(str::to_owned),
                _ => {}
            }
            Ok(())
        })?;
        id.filter(|_| is_examined).ok_or_else(|| {
            Failure::new(
                Reason::Failed,
                "restic has not reported the directory and its snapshot: install restic 0.14 or later",
            )
        })
    }
}

impl Restic {
    /// Stores the server's snapshot, which is the file `snapshot` in `directory`. Returns the short ID.
    pub fn store_server(
        &self,
        directory: &Path,
        tags: &Tags,
        progress: &dyn Fn(u64),
    ) -> Result<String, Failure> {
        let mut tags = tags.clone();
        (tags.complete, tags.server) = (true, true);
        let path = SERVER_PATH.rsplit_once('/').unwrap_or_default().0;
        Upload { directory, path, tags: &tags, options: &["--force"], progress }.run(self, &mut |event| {
            match event {
                Event::Unreadable(failure) => Err(failure),
                Event::File { .. } | Event::AllRead => Ok(()),
            }
        })
    }
}

fn unreadable(path: &str, cause: &str) -> Failure {
    Failure::new(Reason::VolumeUnavailable, format!("restic failed to read {path:?}: {cause}"))
}

/// Before 0.17, restic gives at most the number of an error.
fn cause(error: &Value) -> String {
    let errno = error["Err"].as_i64().and_then(|number| i32::try_from(number).ok());
    let errno = errno.map(|number| std::io::Error::from_raw_os_error(number).to_string());
    errno.unwrap_or_else(|| error["message"].as_str().unwrap_or("see the kernel's log").to_owned())
}
