//! `litek8s server snapshot save` and `verify`. `litek8s restore cluster` restores such a file.

use std::path::PathBuf;

use litek8s_cluster::passphrase::Passphrase;
use litek8s_cluster::snapshot::{self, report};
use litek8s_command::output::{Output, print};
use litek8s_daemon::join_token::TokenSource;
use serde_json::json;

/// The passphrase that a server with the default directory makes for its snapshots.
const GENERATED_PASSPHRASE: &str = "/var/lib/litek8s/secrets-encryption/snapshot-passphrase";

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Save all of the cluster's objects and keys to a file
    Save {
        /// The snapshot file to write. It is created with mode 0600.
        file: PathBuf,
        /// File with the passphrase that encrypts the snapshot (at least 12 characters).
        #[arg(long, value_name = "FILE")]
        passphrase_file: PathBuf,
        /// The server to take the snapshot from. Needs the token from its DIR/server-token, because a
        /// snapshot contains the cluster's keys.
        #[arg(long, value_name = "URL")]
        server: String,
        #[command(flatten)]
        token: TokenSource,
    },
    /// Check a snapshot, and show what is in it
    Verify {
        /// The snapshot.
        file: PathBuf,
        /// File with the snapshot's passphrase.
        #[arg(long, value_name = "FILE", default_value = GENERATED_PASSPHRASE)]
        passphrase_file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
}

impl Action {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Save { file, passphrase_file, server, token } => {
                let summary =
                    snapshot::save(&file, &Passphrase::read(&passphrase_file)?, &server, &token).await?;
                Ok(print(report(&file, summary))?)
            }
            Self::Verify { file, passphrase_file, output } => {
                let summary = snapshot::verify(&file, &Passphrase::read(&passphrase_file)?)?;
                let name = file.display().to_string();
                let json = json!({"file": name, "objects": summary.objects, "revision": summary.revision});
                Ok(output.format.print(report(&file, summary), &json)?)
            }
        }
    }
}
