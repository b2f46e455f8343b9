//! Collects the ends of a cluster's logs after a failure.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use crate::ClusterName;
use crate::state::Directory;

/// The number of lines from each log.
const LINES: usize = 40;

/// The last lines of all processes of a cluster; empty when there is no such cluster.
pub fn logs(name: &ClusterName) -> String {
    let entries = fs::read_dir(Directory::of(name).path().join("logs")).into_iter().flatten();
    let mut logs: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    logs.sort();
    let mut text = String::new();
    for log in logs {
        let _ = writeln!(text, "--- the end of {}\n{}", log.display(), end(&log, LINES));
    }
    text
}

/// The last lines of one log.
pub(crate) fn end(log: &Path, lines: usize) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}
