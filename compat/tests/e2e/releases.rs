//! The two promises in `compat/releases`: the command lines of the latest release keep working, and what any release
//! stored opens whole. `scripts/release_fixture.py` records a release.

#[path = "releases/command_line.rs"]
mod command_line;
#[path = "releases/interrupted.rs"]
mod interrupted;
#[path = "releases/keys.rs"]
mod keys;
#[path = "releases/stored.rs"]
mod stored;

use std::path::PathBuf;

use anyhow::{Result, ensure};

/// The directory of each recorded release.
fn releases() -> Result<Vec<PathBuf>> {
    let mut releases = Vec::new();
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/releases"))? {
        releases.extend(Some(entry?.path()).filter(|path| path.is_dir()));
    }
    ensure!(!releases.is_empty(), "no release is recorded");
    Ok(releases)
}
