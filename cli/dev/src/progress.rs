//! Prints progress messages with the time since the start.

use std::time::Instant;

use litek8s_daemon::println;

/// Prints what is being done, for a waiting user.
#[derive(Debug)]
pub struct Progress {
    started: Instant,
    quiet: bool,
}

impl Progress {
    /// Starts the clock.
    pub fn start() -> Self {
        Self { started: Instant::now(), quiet: false }
    }

    /// Prints nothing, for tests that start dozens of clusters.
    pub fn quiet() -> Self {
        Self { started: Instant::now(), quiet: true }
    }

    /// Prints one line.
    pub fn say(&self, text: impl AsRef<str>) {
        if !self.quiet {
            println!("[{:5.1}s] {}", self.started.elapsed().as_secs_f64(), text.as_ref());
        }
    }

    /// The text of a line that [`Progress::say`] has printed.
    pub(crate) fn text_of(line: &str) -> Option<&str> {
        Some(line.strip_prefix('[')?.split_once("s] ")?.1)
    }
}
