//! The password for sudo. It is asked for once, and again only for a machine that refuses it.

use std::io::IsTerminal;

use anyhow::{Context, Result, ensure};
use tokio::sync::{Mutex, oneshot};

pub(crate) const VARIABLE: &str = "LITEK8S_SUDO_PASSWORD";

/// The passwords that were given so far. The lock keeps two questions from appearing at once.
pub(crate) struct Passwords(Mutex<Vec<String>>);

impl Passwords {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(std::env::var(VARIABLE).ok().filter(|it| !it.is_empty()).into_iter().collect()))
    }

    /// The password to try on a machine that has refused `refused` of them.
    pub(crate) async fn next(&self, machine: &str, refused: usize) -> Result<String> {
        let mut known = self.0.lock().await;
        if let Some(password) = known.first().filter(|_| refused == 0) {
            return one_line(password);
        }
        let is_terminal = std::io::stdin().is_terminal();
        ensure!(is_terminal || refused == 0, "sudo refused the password in {VARIABLE}");
        ensure!(is_terminal, "sudo needs a password: run this command in a terminal, or set {VARIABLE}");
        let again = if refused > 0 { "That password was refused. " } else { "" };
        let prompt = format!("{again}Password for sudo on {machine}: ");
        // Not a thread of the runtime, whose shutdown would wait for the answer after Ctrl-C.
        let (sender, answer) = oneshot::channel();
        std::thread::spawn(move || sender.send(rpassword::prompt_password(prompt)));
        let password = answer.await?.context("failed to read the password")?;
        known.insert(0, password.clone());
        one_line(&password)
    }
}

/// A second line would reach the machine's shell as a command.
fn one_line(password: &str) -> Result<String> {
    let password = password.trim_end_matches(['\r', '\n']);
    ensure!(!password.contains(['\r', '\n']), "the password for sudo has more than one line");
    Ok(format!("{password}\n"))
}
