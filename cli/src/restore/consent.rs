//! `--dry-run` and `--yes`: whether a plan that has been shown is carried out.

use std::io::IsTerminal;

use anyhow::{Result, ensure};
use litek8s_daemon::{eprint, outln};
use tokio::sync::oneshot;

/// The flags `--dry-run` and `--yes`.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Consent {
    /// Show the plan, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Carry out the plan without asking
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl Consent {
    /// Whether only the plan is to be shown.
    pub fn is_dry_run(self) -> bool {
        self.dry_run
    }

    /// `false` after a dry run. Fails if the user declines, or cannot be asked.
    pub async fn ask(self) -> Result<bool> {
        if self.dry_run {
            outln!("This was a dry run, so nothing was changed.");
        }
        if self.dry_run || self.yes {
            return Ok(!self.dry_run);
        }
        ensure!(std::io::stdin().is_terminal(), "nothing was changed: add --yes to carry out this plan");
        eprint!("Continue? [y/N] ");
        // Not a thread of the runtime, whose shutdown would wait for the line after Ctrl-C.
        let (sender, answer) = oneshot::channel();
        std::thread::spawn(move || sender.send(std::io::stdin().lines().next()));
        let line = answer.await?.transpose()?.unwrap_or_default();
        ensure!(matches!(line.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
        Ok(true)
    }
}
