//! Opens the page in the user's browser. The secret is never an argument of a process, which every user of the machine
//! could read: the browser gets the path of a private file that redirects to the page.

use std::io::{IsTerminal, Write};

use litek8s_daemon::platform;
use tempfile::TempPath;

/// Starts the browser if there is a terminal and a desktop. The returned file is deleted when it is dropped.
pub(crate) fn open(url: &str) -> Option<TempPath> {
    if !platform::has_desktop() || !std::io::stdout().is_terminal() {
        return None;
    }
    let opened = launch_file(url).and_then(|file| platform::open_in_browser(&file).map(|()| file));
    opened
        .inspect_err(|error| tracing::warn!(%error, "failed to start a browser; open the address yourself"))
        .ok()
}

/// `url` has only digits, letters and the punctuation of an address, so it needs no escaping.
fn launch_file(url: &str) -> std::io::Result<TempPath> {
    let mut file =
        tempfile::Builder::new().prefix("litek8s-ui-").suffix(".html").make(platform::create_private)?;
    writeln!(
        file,
        r#"<!doctype html><title>litek8s</title><meta http-equiv="refresh" content="0;url={url}">"#
    )?;
    // Closed, because Windows keeps other programs from a file that is open for writing.
    Ok(file.into_temp_path())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_launch_file_is_private_and_its_name_has_no_secret() {
        let file = launch_file("http://127.0.0.1:1/#secret=0123456789abcdef").unwrap();
        let path = file.to_path_buf();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(std::fs::read_to_string(&path).unwrap().contains("#secret=0123456789abcdef"));
        assert!(!path.to_string_lossy().contains("0123456789abcdef"));
        drop(file);
        assert!(!path.exists());
    }
}
