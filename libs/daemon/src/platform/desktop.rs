//! The user's browser and terminal.

use std::io;
use std::path::Path;

#[cfg(windows)]
use super::win32;

/// Whether the user can see a window that this process opens.
pub fn has_desktop() -> bool {
    let is_set = |name| std::env::var_os(name).is_some();
    if cfg!(any(windows, target_os = "macos")) {
        !is_set("SSH_CONNECTION")
    } else {
        is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")
    }
}

/// Opens an HTML file in the user's browser, which outlives this process. It does not wait for the browser.
///
/// # Errors
/// When the system's program for opening files cannot be started.
pub fn open_in_browser(page: &Path) -> io::Result<()> {
    #[cfg(unix)]
    {
        use std::process::{Command, Stdio};

        let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
        let mut child =
            super::spawn_detached(Command::new(opener).arg(page).stdout(Stdio::null()).stderr(Stdio::null()))
                .map_err(|error| io::Error::new(error.kind(), format!("{opener}: {error}")))?;
        std::thread::spawn(move || child.wait());
        Ok(())
    }
    #[cfg(windows)]
    win32::shell_open(page)
}

/// The width of the terminal in characters, if standard output is one.
pub fn terminal_columns() -> Option<usize> {
    #[cfg(unix)]
    let columns = rustix::termios::tcgetwinsize(io::stdout()).ok().map(|size| usize::from(size.ws_col));
    #[cfg(windows)]
    let columns = win32::console_columns();
    columns.filter(|columns| *columns > 0)
}

/// Makes the terminal interpret ANSI escape sequences. Only the console of Windows has to be asked to.
pub fn enable_terminal_escapes() {
    #[cfg(windows)]
    win32::enable_virtual_terminal();
}
