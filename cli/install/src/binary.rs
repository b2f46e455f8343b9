//! Puts the running program where the units find it, and finds the units that run it.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::Context;
use litek8s_daemon::files::Draft;
use litek8s_daemon::println;

use crate::machine::Machine;
use crate::unit::{self, syntax};

/// Where `litek8s install` copies itself.
pub(crate) const LOCAL: &str = "/usr/local/bin/litek8s";
/// The binary that the last upgrade replaced.
pub(crate) const PREVIOUS: &str = "/usr/local/bin/litek8s.previous";
/// Where the Debian package has it. That file is the package's, and is never written or removed here.
pub(crate) const PACKAGED: &str = "/usr/bin/litek8s";
/// The running program, also when its file has been removed.
pub(crate) const RUNNING: &str = "/proc/self/exe";
/// Where the system's units are (`systemd.unit(5)`).
const UNIT_DIRS: [&str; 5] = [
    unit::DIRECTORY,
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The path that the units are to run.
pub(crate) fn destination(machine: &Machine) -> &'static str {
    let is_packaged = fs::read_link(machine.path(RUNNING)).is_ok_and(|path| path == Path::new(PACKAGED));
    if is_packaged { PACKAGED } else { LOCAL }
}

/// Copies the program to its destination, unless it is there. Processes that run the earlier one go on.
pub(crate) fn install(machine: &Machine) -> anyhow::Result<()> {
    if destination(machine) == PACKAGED {
        if machine.exists(LOCAL) {
            println!("warning: {LOCAL} comes before the package's {PACKAGED} in PATH: remove it");
        }
        return Ok(());
    }
    if copy(machine, RUNNING, LOCAL)? {
        println!("installed {LOCAL}");
    }
    Ok(())
}

/// Whether a file has the running program.
pub(crate) fn is_running(machine: &Machine, file: &str) -> bool {
    is_same(&machine.path(RUNNING), &machine.path(file)).unwrap_or(false)
}

/// Replaces `target` atomically. Returns false if it has that content already.
pub(crate) fn copy(machine: &Machine, source: &str, target: &str) -> anyhow::Result<bool> {
    let (from, to) = (machine.path(source), machine.path(target));
    if is_same(&from, &to).unwrap_or(false) {
        return Ok(false);
    }
    let write = || {
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut draft = Draft::create(&to, 0o755)?;
        io::copy(&mut BufReader::with_capacity(1 << 20, File::open(&from)?), &mut draft)?;
        draft.publish()
    };
    write().with_context(|| format!("failed to write {target}"))?;
    Ok(true)
}

/// A unit or a drop-in with a command that runs [`LOCAL`].
pub(crate) fn find_unit(machine: &Machine) -> Option<PathBuf> {
    let has_extension = |path: &Path, wanted: &str| path.extension().is_some_and(|found| found == wanted);
    let mut files = Vec::new();
    for entry in UNIT_DIRS.into_iter().flat_map(|directory| machine.entries(directory)) {
        if has_extension(&entry, "d") {
            files.extend(machine.entries(&entry).into_iter().filter(|file| has_extension(file, "conf")));
        } else if has_extension(&entry, "service") {
            files.push(entry);
        }
    }
    files.into_iter().find(|file| {
        let directives = syntax::directives(&machine.read(file).unwrap_or_default());
        directives.iter().any(|found| found.key.starts_with("Exec") && runs_local(&found.value))
    })
}

/// The path may follow a wrapper such as `sh -c`. systemd looks for a bare name in `/usr/local/bin` too.
fn runs_local(command: &str) -> bool {
    let command = command.trim_start_matches(['-', '@', '+', '!', ':', '"', '\'']);
    let words: Vec<&str> = command.split([' ', '\t', '"', '\'']).collect();
    words.first() == Some(&"litek8s") || words.contains(&LOCAL)
}

fn is_same(one: &Path, other: &Path) -> io::Result<bool> {
    if one.metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let (mut one, mut other) = (BufReader::new(File::open(one)?), BufReader::new(File::open(other)?));
    loop {
        let (left, right) = (one.fill_buf()?, other.fill_buf()?);
        let length = left.len().min(right.len());
        if length == 0 || left[..length] != right[..length] {
            return Ok(length == 0);
        }
        one.consume(length);
        other.consume(length);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::testing::Fixture;

    /// The supervisors' parent and the tunnel are replaced when the file is another one.
    #[test]
    fn the_file_is_replaced_only_by_another_program() {
        let fixture = Fixture::new();
        let identity = |program: &str| {
            fixture.write(RUNNING, program);
            install(&fixture.machine).unwrap();
            assert_eq!(fixture.machine.read(LOCAL).unwrap(), program);
            fixture.machine.path(LOCAL).metadata().unwrap().ino()
        };
        let first = identity("one");
        assert_eq!(identity("one"), first);
        assert_ne!(identity("two"), first);
    }
}
