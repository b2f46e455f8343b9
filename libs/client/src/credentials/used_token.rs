//! A token lets a node join once, so that a machine whose Node was deleted does not come back by itself.
//!
//! The installer's token file is erased. A flag, a variable or a file that others share cannot be, so the digest of such
//! a token is kept instead. Renewing a certificate needs no token.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use litek8s_daemon::join_token::{JoinToken, TokenSource};
use litek8s_daemon::pki;

use super::Credentials;

/// Where `litek8s install agent` puts the token.
pub(super) const INSTALLED_TOKEN: &str = "/etc/litek8s/agent-token";
/// The file with the digest of the token that was used last.
const USED_TOKEN: &str = "used-token";
/// What the owner does to let a machine join again.
pub(super) const WAY_BACK: &str = "run `litek8s token create` on a server, and then `litek8s install agent --token \
     TOKEN` on this machine, or restart an agent that is not installed with that token";

/// What the clones of one [`Credentials`] share.
#[derive(Debug)]
pub(super) struct TokenUse {
    /// The token file that is erased after a join.
    installed: PathBuf,
    /// Whether a server has accepted this node since the start.
    was_accepted: AtomicBool,
}

impl TokenUse {
    pub(super) fn new(installed: impl Into<PathBuf>) -> Arc<Self> {
        Arc::new(Self { installed: installed.into(), was_accepted: AtomicBool::new(false) })
    }
}

fn digest(token: &JoinToken) -> String {
    pki::sha256_fingerprint(token.reveal_secret().as_bytes())
}

/// Erases a file of the installer if it has this token, and returns whether it had. A failure is logged.
pub fn erase_token_file(file: &Path, token: &JoinToken) -> bool {
    let has_it = TokenSource::file(file).read_for(token.user()).is_ok_and(|found| found == *token);
    if has_it {
        let path = file.display();
        match std::fs::remove_file(file) {
            Ok(()) => tracing::info!(%path, "erased the join token"),
            Err(error) => tracing::warn!(%path, %error, "failed to erase the join token: delete the file"),
        }
    }
    has_it
}

impl Credentials {
    /// The token, unless this node has joined with it already.
    pub(super) fn unused_token(&self) -> anyhow::Result<JoinToken> {
        let token = self.token.read_for("node")?;
        let is_used = self.certificate().is_some() && self.read(USED_TOKEN) == Some(digest(&token));
        ensure!(!is_used, "the token was used already");
        Ok(token)
    }

    /// A server has accepted the certificate. That uses up a token which the node has kept from an earlier start, as
    /// those of 0.4.0 have. Later calls do nothing, because the installer writes a token for the next start.
    pub(super) fn note_acceptance(&self) {
        // A token for another cluster or name is still needed.
        if self.certificate().is_some()
            && !self.token_use.was_accepted.swap(true, Ordering::Relaxed)
            && let Ok(token) = self.token.read_for("node")
        {
            self.use_up(&token);
        }
    }

    pub(super) fn use_up(&self, token: &JoinToken) {
        self.token_use.was_accepted.store(true, Ordering::Relaxed);
        if let Err(error) = self.erase_or_record(token) {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to discard the join token, so this machine would join again if its Node were deleted"
            );
        }
    }

    fn erase_or_record(&self, token: &JoinToken) -> anyhow::Result<()> {
        // A server's own agent reads the server's token, and is a node for as long as its server runs.
        if !erase_token_file(&self.token_use.installed, token) && token.user() == "server" {
            return Ok(());
        }
        // An erased token leaves no record, so the owner can give it again.
        let is_left = self.token.read_for("node").is_ok_and(|left| left == *token);
        if is_left && self.read(USED_TOKEN) != Some(digest(token)) {
            self.write(USED_TOKEN, &digest(token))?;
        }
        Ok(())
    }
}
