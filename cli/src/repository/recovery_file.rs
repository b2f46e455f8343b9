//! The recovery file: everything that a restore needs after a total loss, except the repository itself. It is a stored
//! format, described in docs/operate/backups.md. No error quotes its content.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use litek8s_crds::backup::{PASSWORD_KEY, SNAPSHOT_PASSPHRASE_KEY};
use litek8s_daemon::{errln, text, yaml};
use litek8s_protocol::backup::Repository;
use serde::Deserialize;
use serde::de::DeserializeOwned;

const VERSION: u32 = 1;
const KEYS: [&str; 7] = ["version", "cluster", "repository", "node", "secret", "earlierPassphrases", "copy"];
/// The file's name unless `--recovery-file` gives another.
pub(crate) const DEFAULT_PATH: &str = "litek8s-recovery.yaml";
const HEADER: &str = "\
# The recovery file of a litek8s cluster. With this file and the backup repository, you can restore everything:
#
#   litek8s restore cluster --recovery-file FILE
#
# Anyone who has both can read all of the cluster's data and keys. Keep this file outside the cluster, for example
# in a password manager. `litek8s backup init` updates it.
";

/// Keys of the backup Secret, with their values.
pub(crate) type Values = BTreeMap<String, String>;

/// What `litek8s backup init` wrote.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryFile {
    /// The UID of the namespace `kube-system`, which selects the cluster's backups in a shared repository.
    pub(crate) cluster: String,
    /// As in the BackupConfig.
    pub(crate) repository: String,
    /// Likewise.
    pub(crate) node: Option<String>,
    pub(crate) secret: Values,
    /// The passphrases of older cluster snapshots, the most recent first.
    #[serde(default)]
    pub(crate) earlier_passphrases: Vec<String>,
    /// The second repository. 0.4.0 warns of this key, and reads the rest.
    pub(crate) copy: Option<RecoveryPlace>,
}

/// One repository of a recovery file.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct RecoveryPlace {
    /// As restic takes it.
    #[serde(rename = "repository")]
    pub location: String,
    /// The node that has the directory, or that is in charge.
    pub node: Option<String>,
    /// The keys of its Secret.
    pub secret: BTreeMap<String, String>,
}

impl RecoveryPlace {
    fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("repository: {}", quote(&self.location))];
        lines.extend(self.node.iter().map(|node| format!("node: {}", quote(node))));
        lines.push("secret:".to_owned());
        lines.extend(self.secret.iter().map(|(key, value)| format!("  {key}: {}", quote(value))));
        lines
    }
}

#[derive(Deserialize)]
struct Head {
    version: u32,
}

impl RecoveryFile {
    /// Reads and validates the file.
    pub fn read(path: &Path) -> Result<Self> {
        let read = text::read(path)
            .map_err(anyhow::Error::from)
            .and_then(|text| Ok((Self::parse(&text)?, unknown_keys(&text))));
        let (file, unknown) =
            read.with_context(|| format!("failed to read the recovery file {}", path.display()))?;
        for line in unknown {
            errln!(
                "warning: the key in line {line} of {} is unknown, and is ignored; check its spelling",
                path.display()
            );
        }
        Ok(file)
    }

    /// The UID of the cluster's namespace `kube-system`.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The first repository, and then the second.
    pub fn places(&self) -> Vec<RecoveryPlace> {
        [self.first()].into_iter().chain(self.copy.clone()).collect()
    }

    fn first(&self) -> RecoveryPlace {
        RecoveryPlace {
            location: self.repository.clone(),
            node: self.node.clone(),
            secret: self.secret.clone(),
        }
    }

    fn parse(text: &str) -> Result<Self> {
        let Head { version } = document(text)?;
        ensure!(version == VERSION, "it has version {version}: use a newer release of litek8s");
        let file: Self = document(text)?;
        // An incomplete second repository must not keep a restore from using the first.
        Repository::new(&file.repository, file.node.as_deref(), &file.secret).context("it is incomplete")?;
        Ok(file)
    }

    pub(crate) fn to_text(&self) -> String {
        let mut lines =
            vec![format!("{HEADER}version: {VERSION}"), format!("cluster: {}", quote(&self.cluster))];
        lines.extend(self.first().lines());
        if !self.earlier_passphrases.is_empty() {
            lines.push("earlierPassphrases:".to_owned());
            lines.extend(self.earlier_passphrases.iter().map(|it| format!("  - {}", quote(it))));
        }
        if let Some(copy) = &self.copy {
            lines.push("copy:".to_owned());
            lines.extend(copy.lines().iter().map(|line| format!("  {line}")));
        }
        lines.join("\n") + "\n"
    }
}

/// The value that the server encrypts its snapshots with, given this Secret.
pub(crate) fn passphrase_in(secret: &Values) -> Option<&String> {
    secret.get(SNAPSHOT_PASSPHRASE_KEY).or_else(|| secret.get(PASSWORD_KEY))
}

/// The line numbers of the unknown keys. Their names are not shown, because a damaged file may have a secret there.
fn unknown_keys(text: &str) -> Vec<usize> {
    let keys = document::<BTreeMap<String, serde::de::IgnoredAny>>(text).unwrap_or_default().into_keys();
    let line_of = |key: String| text.lines().position(|line| !line.starts_with('#') && line.contains(&key));
    keys.filter(|key| !KEYS.contains(&key.as_str())).map(|key| line_of(key).unwrap_or_default() + 1).collect()
}

fn document<T: DeserializeOwned>(text: &str) -> Result<T> {
    let parsed = yaml::parse(text).map_err(|error| {
        anyhow!("{}; it must be the file that `litek8s backup init` wrote", error.redacted())
    });
    parsed?.context("it is empty")
}

/// A double-quoted YAML string on one line of ASCII, which survives a change of the file's encoding or line ends.
fn quote(text: &str) -> String {
    let escape = |character: char| match character {
        '"' | '\\' => format!("\\{character}"),
        '\n' => "\\n".to_owned(),
        ' '..='~' => character.to_string(),
        _ if character.len_utf16() == 1 => format!("\\u{:04x}", u32::from(character)),
        _ => format!("\\U{:08x}", u32::from(character)),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}
