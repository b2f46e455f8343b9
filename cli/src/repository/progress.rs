//! Progress on standard error: on a terminal in one line that is erased at the end, elsewhere in a line now and then.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use litek8s_command::output::{describe_size, printable};
use litek8s_daemon::eprint;
use litek8s_daemon::errln;
use litek8s_protocol::backup::Phase;

const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Meter {
    started: Instant,
    logged: Instant,
}

impl Meter {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), logged: Instant::now() }
    }

    pub(crate) fn show(&mut self, text: &str) {
        let line = format!("[{} s] {}", self.started.elapsed().as_secs(), printable(text));
        if std::io::stderr().is_terminal() {
            // Without wrapping (DECAWM), or a long line could not be overwritten.
            eprint!("\x1b[K\x1b[?7l{line}\x1b[?7h\r");
        } else if self.logged.elapsed() >= LOG_INTERVAL {
            errln!("{line}");
            self.logged = Instant::now();
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if std::io::stderr().is_terminal() {
            eprint!("\x1b[K");
        }
    }
}

/// As in `shop/db: restoring 1.0 GiB of 2.0 GiB`.
pub(crate) fn describe(label: &str, phase: &str, done: u64, total: u64) -> String {
    let mut text = label.to_owned();
    if !phase.is_empty() && phase != Phase::Running.to_string() {
        text += &format!(": {}", phase.to_lowercase());
    }
    if total > 0 {
        text += &format!(" {} of {}", describe_size(done.min(total)), describe_size(total));
    }
    text
}
