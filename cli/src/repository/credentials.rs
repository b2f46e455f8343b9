//! Where the values of the backup Secret come from: the flag `--credential`, restic's environment variables, or the Secret.

use std::path::PathBuf;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use litek8s_crds::backup::SNAPSHOT_PASSPHRASE_KEY;
use litek8s_daemon::text;
use litek8s_protocol::backup::repository::{
    CA, PASSWORD, REST_PASSWORD, REST_USERNAME, S3_KEY, S3_KEY_ID, S3_REGION, S3_TOKEN, SSH_KEY,
    SSH_KNOWN_HOSTS,
};

use super::recovery_file::Values;

/// The keys that each kind of repository uses, by the beginning of its location.
const KEYS: [(&str, &[&str]); 4] = [
    ("", &[PASSWORD, SNAPSHOT_PASSPHRASE_KEY]),
    ("sftp:", &[SSH_KEY, SSH_KNOWN_HOSTS]),
    ("rest:", &[REST_USERNAME, REST_PASSWORD, CA]),
    ("s3:", &[S3_KEY_ID, S3_KEY, S3_TOKEN, S3_REGION, CA]),
];

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Credentials {
    /// Take a key of the backup Secret from a file, such as SSH_PRIVATE_KEY=id_ed25519. Can be
    /// repeated
    #[arg(long = "credential", value_name = "KEY=FILE", value_parser = parse)]
    files: Vec<(String, PathBuf)>,
}

impl Credentials {
    pub(crate) fn read(&self) -> Result<Values> {
        let read = |(key, path): &(String, PathBuf)| {
            let value =
                text::read(path).with_context(|| format!("failed to read {key} in {}", path.display()))?;
            Ok((key.clone(), value.trim().to_owned()))
        };
        self.files.iter().map(read).collect()
    }
}

fn parse(text: &str) -> Result<(String, PathBuf), String> {
    let mut known = Vec::from_iter(KEYS.into_iter().flat_map(|(_, keys)| keys.iter().copied()));
    known.sort_unstable();
    known.dedup();
    let pair = text.split_once('=').filter(|(key, _)| known.contains(key));
    pair.map(|(key, path)| (key.to_owned(), path.into()))
        .ok_or_else(|| format!("expected KEY=FILE, where KEY is one of {}", known.join(", ")))
}

fn keys_of(repository: &str) -> impl Iterator<Item = &'static str> {
    let used = KEYS.into_iter().filter(move |(kind, _)| repository.starts_with(kind));
    used.flat_map(|(_, keys)| keys.iter().copied())
}

/// Only the variables that this repository uses, so that unrelated keys in a laptop's shell stay there.
pub(crate) fn from_environment(repository: &str) -> Values {
    let read = |key: &str| Some((key.to_owned(), std::env::var(key).ok()?.trim().to_owned()));
    keys_of(repository).filter_map(read).filter(|(_, value)| !value.is_empty()).collect()
}

/// The values that this repository uses.
pub(crate) fn from_secret(repository: &str, secret: &Secret) -> Result<Values> {
    let stored = keys_of(repository).filter_map(|key| Some((key, secret.data.as_ref()?.get(key)?)));
    stored
        .map(|(key, value)| {
            let value = text::decode(&value.0).with_context(|| format!("the Secret's {key} is not text"))?;
            Ok((key.to_owned(), value.trim().to_owned()))
        })
        .collect()
}
