//! Lists the files of a snapshot as restic prints them, so that their number costs no memory.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_protocol::backup::Failure;
use litek8s_protocol::backup::files::{Entry, Kind};
use serde::Deserialize;

use super::Selection;
use crate::restic::Restic;

#[derive(Deserialize)]
struct Node {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    size: u64,
    #[serde(default)]
    mtime: String,
}

impl Restic {
    /// Shows `on_entry` each selected path that exists, and what is in it. A directory comes before its contents. Those of
    /// subdirectories are included only if the listing is `recursive`.
    pub fn list_files(
        &self,
        selection: Selection<'_>,
        recursive: bool,
        on_entry: &mut dyn FnMut(Entry) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let flags = ["ls", "--no-lock", "--json"].into_iter().chain(recursive.then_some("--recursive"));
        let arguments = flags.chain(["--", selection.snapshot]).map(str::to_owned);
        self.command(arguments.chain(selection.absolute_paths())).run(&mut |line| {
            let Ok(node) = serde_json::from_str::<Node>(line) else { return Ok(()) };
            let Some(path) = selection.relative(&node.path) else { return Ok(()) };
            let kind = match node.kind.as_str() {
                "file" => Kind::File,
                "dir" => Kind::Directory,
                "symlink" => Kind::Link,
                _ => Kind::Special,
            };
            on_entry(Entry::new(path.to_owned(), kind, node.size, node.mtime.parse().ok().map(Time)))
        })
    }
}
