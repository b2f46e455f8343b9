//! Progress on standard error: on a terminal in one line that is erased at the end, elsewhere in a line now and then.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use litek8s_command::output::{describe_size, printable};
use litek8s_daemon::errln;
use litek8s_protocol::backup::Phase;

/// The time between two lines of progress that do not go to a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Shows the progress of one job until it is dropped.
pub(crate) struct Meter {
    bar: ProgressBar,
    logged: Instant,
    last_note: String,
}

impl Meter {
    pub(crate) fn new() -> Self {
        #[expect(clippy::expect_used, reason = "the template is a constant")]
        let style = ProgressStyle::with_template("{wide_msg}").expect("the template is valid");
        Self {
            bar: ProgressBar::no_length().with_style(style),
            logged: Instant::now(),
            last_note: String::new(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.bar.elapsed()
    }

    /// Replaces the line of progress.
    pub(crate) fn show(&mut self, text: &str) {
        let line = format!("[{} s] {}", self.elapsed().as_secs(), printable(text));
        if !self.bar.is_hidden() {
            self.bar.set_message(line);
        } else if self.logged.elapsed() >= LOG_INTERVAL {
            errln!("{line}");
            self.logged = Instant::now();
        }
    }

    /// Prints a line that stays, unless it repeats the previous one.
    pub(crate) fn note(&mut self, text: String) {
        if text != self.last_note {
            self.bar.suspend(|| errln!("{text}"));
            self.last_note = text;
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
