//! Where a user's files belong. Nothing here creates a directory.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

/// The variable that names the user's directory for state, and that directory's default below the home directory.
const STATE: (&str, &str) = if cfg!(windows) {
    ("LOCALAPPDATA", r"AppData\Local")
} else if cfg!(target_os = "macos") {
    ("XDG_STATE_HOME", "Library/Application Support")
} else {
    ("XDG_STATE_HOME", ".local/state")
};

/// The directory for what litek8s keeps between two commands of this user on this machine.
///
/// # Errors
/// When the user has no home directory.
pub fn state_directory() -> io::Result<PathBuf> {
    resolve_state(std::env::var_os(STATE.0), std::env::home_dir())
}

/// As the XDG Base Directory Specification asks, a relative path in the variable is ignored.
fn resolve_state(named: Option<OsString>, home: Option<PathBuf>) -> io::Result<PathBuf> {
    let named = named.map(PathBuf::from).filter(|path| path.is_absolute());
    match named.or_else(|| Some(home?.join(STATE.1))) {
        Some(base) => Ok(base.join("litek8s")),
        None => Err(io::Error::other(format!("there is no home directory: set {}", STATE.0))),
    }
}

/// The user's home directory; under sudo, that of the calling user.
pub fn home_directory() -> Option<PathBuf> {
    #[cfg(unix)]
    if rustix::process::geteuid().is_root()
        && let Ok(name) = std::env::var("SUDO_USER")
        && let Ok(Some(caller)) = nix::unistd::User::from_name(&name)
    {
        return Some(caller.dir);
    }
    std::env::home_dir()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_absolute_path_in_the_variable_replaces_the_default() {
        let (home, other) = (std::env::temp_dir().join("home"), std::env::temp_dir().join("other"));
        let resolve = |named: OsString| resolve_state(Some(named), Some(home.clone())).unwrap();
        assert_eq!(resolve(other.clone().into()), other.join("litek8s"));
        for ignored in ["", "relative"] {
            assert_eq!(resolve(ignored.into()), home.join(STATE.1).join("litek8s"));
        }
        assert!(resolve_state(None, None).unwrap_err().to_string().contains(STATE.0));
    }
}
