//! Keeps the credentials that commands write out of their owner's Git repository. Owners run their commands in the
//! directory that has their cluster file, and then `git add -A`. It only ever appends to a `.gitignore`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::platform::{self, Owner};

const NAME: &str = ".gitignore";

/// Lists a file or directory in the `.gitignore` beside it. Call it before the credential is written.
///
/// It does so in a Git repository, and in and below the current directory, which may become one later. Elsewhere, and if
/// Git ignores the path already or the owner has made an exception for it with `!`, it does nothing.
///
/// # Errors
/// When Git tracks the path, so that no `.gitignore` would help, and when the `.gitignore` cannot be written.
pub fn add(path: &Path) -> io::Result<()> {
    add_from(&std::env::current_dir().unwrap_or_default(), path)
}

/// The same for the file to which standard output is redirected, if there is one.
///
/// # Errors
/// As [`add`].
pub fn add_stdout() -> io::Result<()> {
    platform::stdout_file().map_or(Ok(()), |path| add(&path))
}

fn add_from(current: &Path, path: &Path) -> io::Result<()> {
    let path = current.join(path);
    // Without its directory, the credential cannot be written either.
    let (Some(Ok(directory)), Some(name)) = (path.parent().map(Path::canonicalize), path.file_name()) else {
        return Ok(());
    };
    let is_in_git = directory.ancestors().any(|above| above.join(".git").exists());
    let is_nearby = current.canonicalize().is_ok_and(|it| it.parent().is_some() && directory.starts_with(it));
    if !is_in_git && !is_nearby {
        return Ok(());
    }
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.current_dir(&directory).args(arguments).arg("--").arg(Path::new(".").join(name));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        is_in_git && command.status().is_ok_and(|status| status.success())
    };
    if git(&["check-ignore", "--quiet"]) {
        return Ok(());
    }
    let (list, pattern) = (directory.join(NAME), pattern(name.as_encoded_bytes()));
    let failed = |error: io::Error| {
        let (path, list) = (path.display(), list.display());
        io::Error::new(
            error.kind(),
            format!("failed to list {path} in {list}, to keep it out of Git: {error}"),
        )
    };
    let text = read(&list).map_err(failed)?;
    let lines =
        Vec::from_iter(text.split(|byte| *byte == b'\n').map(|it| it.strip_suffix(b"\r").unwrap_or(it)));
    let mut exceptions = lines.iter().filter_map(|line| line.strip_prefix(b"!"));
    if exceptions.any(|it| *it == pattern[..] || *it == pattern[1..]) {
        return Ok(());
    }
    if git(&["--literal-pathspecs", "ls-files", "--error-unmatch"]) {
        return Err(io::Error::other(format!(
            "Git tracks {0}, which would put credentials into your repository. Run `git rm -r --cached {0}`, and \
             replace any credentials that you have pushed. To keep it in Git on purpose, add the line !{1} to {2}",
            path.display(),
            String::from_utf8_lossy(&pattern),
            list.display()
        )));
    }
    // The last line that matches decides, and any exception may match.
    if lines.iter().rev().take_while(|line| !line.starts_with(b"!")).any(|line| **line == pattern[..]) {
        return Ok(());
    }
    let gap: &[u8] = if text.is_empty() || text.ends_with(b"\n") { b"" } else { b"\n" };
    append(&list, &[gap, &pattern, b"\n"].concat()).map_err(failed)
}

/// A missing file is empty. Git does not follow a link here.
fn read(list: &Path) -> io::Result<Vec<u8>> {
    match list.symlink_metadata() {
        Ok(found) if found.is_file() => fs::read(list),
        Ok(_) => Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn append(list: &Path, bytes: &[u8]) -> io::Result<()> {
    let (is_new, owner) = (!list.exists(), Owner::of(list));
    File::options().create(true).append(true).open(list)?.write_all(bytes)?;
    if is_new { owner.give(list) } else { Ok(()) }
}

/// The line of gitignore(5) that matches only this entry of its directory.
fn pattern(name: &[u8]) -> Vec<u8> {
    let escaped = name.iter().flat_map(|&byte| match byte {
        b'\\' | b'*' | b'?' | b'[' | b' ' => vec![b'\\', byte],
        b'\n' | b'\r' => vec![b'?'],
        _ => vec![byte],
    });
    std::iter::once(b'/').chain(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn git(directory: &Path, line: &str) -> String {
        let output = Command::new("git").current_dir(directory).args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "git {line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn write(current: &Path, name: &str) -> io::Result<()> {
        add_from(current, Path::new(name))?;
        fs::write(current.join(name), "key")
    }

    #[test]
    fn git_adds_no_credential_even_if_the_repository_is_created_later() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        fs::create_dir(home.join("keys")).unwrap();
        fs::write(home.join(NAME), "/a.yaml\r\n!*.yaml").unwrap();
        for name in ["a.yaml", "a.yaml", "keys/b", "#c", "!d", "e[1] ", "f*", "g\nh"] {
            write(home, name).unwrap();
        }
        assert_eq!(fs::read_to_string(home.join(NAME)).unwrap().matches("/a.yaml\n").count(), 1);
        fs::write(home.join("fleet.yaml"), "").unwrap();
        git(home, "init");
        add_from(Path::new("/"), &home.join("from-elsewhere")).unwrap();
        fs::write(home.join("from-elsewhere"), "key").unwrap();
        git(home, "add -A");
        assert_eq!(git(home, "ls-files"), ".gitignore\nfleet.yaml\nkeys/.gitignore\n");
    }

    #[test]
    fn a_tracked_file_gets_no_credential_unless_its_owner_has_made_an_exception() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        fs::write(home.join("config"), "old").unwrap();
        git(home, "init");
        git(home, "add -A");
        fs::write(home.join(NAME), "/config\n").unwrap();
        let error = write(home, "config").unwrap_err().to_string();
        assert!(error.contains("git rm -r --cached") && error.contains("!/config"), "{error}");
        fs::write(home.join(NAME), "!/config\n").unwrap();
        write(home, "config").unwrap();
        assert_eq!(fs::read_to_string(home.join(NAME)).unwrap(), "!/config\n");
    }

    #[test]
    fn nothing_is_written_far_from_git_or_through_a_link() {
        let [current, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for current in [current.path(), Path::new("/")] {
            add_from(current, &other.path().join("config")).unwrap();
        }
        std::os::unix::fs::symlink(other.path().join("target"), current.path().join(NAME)).unwrap();
        assert!(write(current.path(), "config").unwrap_err().to_string().contains("not a regular file"));
        assert_eq!(other.path().read_dir().unwrap().count(), 0);
    }
}
