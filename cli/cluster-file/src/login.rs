//! Waits for a login, and passes on what ssh, a banner, the machine and sudo print meanwhile. It never interprets that text.

use std::collections::VecDeque;
use std::time::Duration;

use litek8s_daemon::errln;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, timeout};

/// Long enough for a person to approve a login in a browser.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);
/// Text is held back for this long, because a login that fails at once may be repeated with a terminal.
const HELD_BACK: Duration = Duration::from_secs(3);
/// A jump host's ssh can keep the error output open after ours has ended.
const LAST_WORDS: Duration = Duration::from_secs(5);
const MAX_LINE_BYTES: u64 = 2048;
const MAX_KEPT_LINES: usize = 40;
const MAX_SHOWN_LINES: usize = 200;

pub(crate) struct Login {
    machine: String,
    /// The lines of ssh's error output.
    messages: mpsc::Receiver<Vec<u8>>,
    /// The latest lines of both streams, of which the last `unshown` ones are held back.
    lines: VecDeque<String>,
    unshown: usize,
    shown: usize,
}

/// A login that ended, or that ran out of time.
#[derive(Debug)]
pub(crate) struct Ended {
    /// The last line that was printed, or what happened instead.
    pub(crate) reason: String,
    /// The lines before that one, unless they have been shown.
    pub(crate) unshown: Vec<String>,
    /// The lines before the last one, whether or not they have been shown.
    pub(crate) earlier: Vec<String>,
    pub(crate) waited: Duration,
}

impl Login {
    /// Reads `errors` to its end, also after the login, so that ssh never blocks.
    pub(crate) fn new(machine: &str, errors: impl AsyncRead + Unpin + Send + 'static) -> Self {
        let (sender, messages) = mpsc::channel(MAX_KEPT_LINES);
        drop(tokio::spawn(async move {
            let (mut errors, mut line) = (BufReader::new(errors), Vec::new());
            while read_line(&mut errors, &mut line).await {
                let _ = sender.send(std::mem::take(&mut line)).await;
            }
        }));
        Self { machine: machine.to_owned(), messages, lines: VecDeque::new(), unshown: 0, shown: 0 }
    }

    /// Reads `output` up to a line that begins with `marker`, and returns the rest of that line.
    pub(crate) async fn until(
        &mut self,
        output: &mut (impl AsyncBufRead + Unpin),
        marker: &str,
    ) -> Result<String, Ended> {
        let (started, mut line, mut ticks) = (Instant::now(), Vec::new(), interval(Duration::from_secs(1)));
        loop {
            tokio::select! {
                has_line = read_line(output, &mut line) => {
                    if !has_line {
                        break;
                    }
                    if let Some(rest) = line.strip_prefix(marker.as_bytes()) {
                        while let Ok(message) = self.messages.try_recv() {
                            self.note(&message);
                        }
                        return Ok(String::from_utf8_lossy(rest).trim().to_owned());
                    }
                    self.note(&std::mem::take(&mut line));
                }
                Some(message) = self.messages.recv() => self.note(&message),
                _ = ticks.tick() => {
                    if started.elapsed() >= LOGIN_TIMEOUT {
                        // A question that waits for its answer has no line break.
                        self.note(&line);
                        self.show();
                        let reason = format!("the login did not finish within {} s", LOGIN_TIMEOUT.as_secs());
                        return Err(Ended { reason, unshown: Vec::new(), earlier: Vec::new(), waited: started.elapsed() });
                    }
                    if started.elapsed() >= HELD_BACK {
                        self.show();
                    }
                }
            }
        }
        self.note(&line);
        Err(self.ended(started.elapsed()).await)
    }

    async fn ended(&mut self, waited: Duration) -> Ended {
        let read_the_rest = async {
            while let Some(message) = self.messages.recv().await {
                self.note(&message);
            }
        };
        let _ = timeout(LAST_WORDS, read_the_rest).await;
        let reason =
            self.lines.pop_back().unwrap_or_else(|| "the connection ended without a message".to_owned());
        self.unshown = self.unshown.saturating_sub(1);
        Ended { reason, unshown: self.take_unshown(), earlier: self.lines.iter().cloned().collect(), waited }
    }

    fn take_unshown(&mut self) -> Vec<String> {
        let first = self.lines.len() - std::mem::take(&mut self.unshown);
        self.lines.iter().skip(first).cloned().collect()
    }

    fn note(&mut self, line: &[u8]) {
        let line = String::from_utf8_lossy(line).trim().to_owned();
        if line.is_empty() {
            return;
        }
        if self.lines.len() == MAX_KEPT_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
        self.unshown = self.lines.len().min(self.unshown + 1);
    }

    /// Prints the lines that were held back.
    pub(crate) fn show(&mut self) {
        for line in self.take_unshown().into_iter().take(MAX_SHOWN_LINES - self.shown) {
            errln!("{}: {line}", self.machine);
            self.shown += 1;
        }
    }
}

/// Appends a line to `line`, or a part of a long one. Returns false at the end. It can be cancelled and repeated.
async fn read_line(stream: &mut (impl AsyncBufRead + Unpin), line: &mut Vec<u8>) -> bool {
    stream.take(MAX_LINE_BYTES).read_until(b'\n', line).await.is_ok_and(|length| length > 0)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    async fn ending(output: &'static str, errors: &'static str) -> Ended {
        Login::new("vm", errors.as_bytes()).until(&mut output.as_bytes(), "marker").await.unwrap_err()
    }

    #[tokio::test]
    async fn a_failed_login_keeps_what_either_stream_printed() {
        assert_eq!(ending("Log in as ubuntu instead.\n\n", "").await.reason, "Log in as ubuntu instead.");
        assert_eq!(ending("no line break", "").await.reason, "no line break");
        assert_eq!(ending("", "").await.reason, "the connection ended without a message");
        let ended = ending("", "open failed\r\nConnection closed\r\n").await;
        assert_eq!(
            (ended.unshown, ended.reason),
            (vec!["open failed".to_owned()], "Connection closed".to_owned())
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_that_hangs_shows_its_banner_and_ends() {
        let ((mut machine, output), (mut ssh, errors)) = (duplex(64), duplex(64));
        ssh.write_all(b"Open this link\n").await.unwrap();
        machine.write_all(b"Passcode: ").await.unwrap();
        let (mut login, mut output) = (Login::new("vm", errors), BufReader::new(output));
        let ended = login.until(&mut output, "marker").await.unwrap_err();
        assert_eq!((ended.reason.as_str(), login.shown), ("the login did not finish within 120 s", 2));
    }

    #[tokio::test]
    async fn a_login_that_prints_much_costs_little() {
        let output = format!("{}{}\nmarker 0\n", "line\n".repeat(1000), "x".repeat(100_000));
        let mut login = Login::new("vm", &b""[..]);
        assert_eq!(login.until(&mut output.as_bytes(), "marker").await.unwrap(), "0");
        assert!(login.unshown == MAX_KEPT_LINES && login.lines.iter().all(|line| line.len() <= 2048));
    }
}
