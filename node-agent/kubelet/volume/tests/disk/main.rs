//! The crate against the kernel. The tests need root, and each runs in a mount namespace of its own.
#![expect(clippy::unwrap_used, reason = "the fixtures of tests")]

mod atomic;
mod local;
mod mirror;
mod mounts;
mod trees;
mod watch;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

const SCRATCH: &str = "LITEK8S_TEST_SCRATCH";

/// Runs the calling test again in a new mount namespace, where `test` gets an empty directory. The umask is 077.
fn isolated(test: impl FnOnce(&Path)) {
    unshared(&["--mount", "--propagation", "private"], test);
}

/// Likewise, with these options of unshare(1).
fn unshared(options: &[&str], test: impl FnOnce(&Path)) {
    if let Some(scratch) = std::env::var_os(SCRATCH) {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        test(Path::new(&scratch));
        fs::write(Path::new(&scratch).join("passed"), "").unwrap();
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let status = Command::new("unshare")
        .args(options)
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
        .env(SCRATCH, scratch.path())
        .status()
        .unwrap();
    assert!(status.success() && scratch.path().join("passed").exists(), "see above; this test needs root");
}

fn put(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

/// The permissions and the group.
fn access(path: &Path) -> (u32, u32) {
    let metadata = fs::metadata(path).unwrap();
    (metadata.mode() & 0o7777, metadata.gid())
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}
