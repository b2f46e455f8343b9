//! Verifies a release's signature with the user's `ssh-keygen`, as `install.sh` does.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::text;

/// The public key of this command's releases. The release workflow sets it.
const BUILT_IN: Option<&str> = option_env!("RELEASE_PUBLIC_KEY");
/// Names a file of public keys, as for `install.sh`.
const VARIABLE: &str = "LITEK8S_RELEASE_KEY";

/// What `releaseKey` says.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReleaseKey {
    Text(String),
    File(PathBuf),
}

/// Public SSH keys, one of which must have signed a release.
#[derive(Debug)]
pub(crate) struct Signers {
    /// In the format "ALLOWED SIGNERS" of `ssh-keygen(1)`.
    allowed: String,
    /// How messages name them.
    origin: String,
}

impl ReleaseKey {
    /// A path is relative to `directory`.
    pub(crate) fn new(written: &str, directory: &Path) -> Result<Self> {
        ensure!(
            !written.contains("PRIVATE KEY"),
            "this is a private key: remove it from the file, and use the public key from its .pub file"
        );
        Ok(match written.lines().any(|line| public_key(line).is_some()) {
            true => Self::Text(written.to_owned()),
            false => Self::File(directory.join(written)),
        })
    }
}

/// The type and the data of a line of a `.pub` file.
fn public_key(line: &str) -> Option<(&str, &str)> {
    let mut words = line.split_whitespace();
    let (kind, data) = (words.next()?, words.next()?);
    let is_key = ["ssh-", "ecdsa-", "sk-"].iter().any(|prefix| kind.starts_with(prefix));
    (is_key && data.starts_with("AAAA")).then_some((kind, data))
}

impl Signers {
    /// Those of the environment, or else of the cluster file, or else of this command.
    pub(crate) fn choose(of_file: Option<&ReleaseKey>) -> Result<Self> {
        Self::first_of(std::env::var_os(VARIABLE).map(PathBuf::from).as_deref(), of_file, BUILT_IN)
    }

    fn first_of(
        of_variable: Option<&Path>,
        of_file: Option<&ReleaseKey>,
        built_in: Option<&str>,
    ) -> Result<Self> {
        let read = |path: &Path, setting: &str| {
            let keys = text::read(path)
                .with_context(|| format!("{setting} must name a readable file with a public SSH key"))?;
            Self::parse(&keys, format!("the key in {}", path.display()))
        };
        match (of_variable, of_file, built_in.filter(|key| !key.is_empty())) {
            // An empty value counts, so that a mistake in a script does not select another key.
            (Some(path), ..) => read(path, VARIABLE),
            (None, Some(ReleaseKey::File(path)), _) => read(path, "`releaseKey`, unless it is a key,"),
            (None, Some(ReleaseKey::Text(keys)), _) => {
                Self::parse(keys, "the key in `releaseKey`".to_owned())
            }
            (None, None, Some(key)) => Self::parse(key, "the key that is built into this command".to_owned()),
            (None, None, None) => bail!(
                "the signature of a downloaded release must be verified, but this command was built without a key. \
                 Add the publisher's public SSH key to the cluster file as `releaseKey`, or point `release` at a \
                 directory with files that you trust"
            ),
        }
    }

    pub(crate) fn parse(keys: &str, origin: String) -> Result<Self> {
        let lines =
            keys.lines().filter_map(public_key).map(|(kind, data)| format!("release {kind} {data}\n"));
        let allowed: String = lines.collect();
        ensure!(
            !allowed.is_empty(),
            "{origin} is not a public SSH key, which begins with a type such as ssh-ed25519"
        );
        Ok(Self { allowed, origin })
    }

    /// Succeeds only if one of the keys has made `signature` for these very `sums`, as a release's.
    pub(crate) async fn verify(&self, sums: &[u8], signature: &[u8]) -> Result<()> {
        let directory = tempfile::tempdir().context("failed to create a temporary directory")?;
        for (name, content) in
            [("signers", self.allowed.as_bytes()), ("sums", sums), ("signature", signature)]
        {
            std::fs::write(directory.path().join(name), content)
                .context("failed to write a temporary file")?;
        }
        let mut command = tokio::process::Command::new("ssh-keygen");
        command.args("-Y verify -n litek8s-release -I release".split(' '));
        command
            .arg("-f")
            .arg(directory.path().join("signers"))
            .arg("-s")
            .arg(directory.path().join("signature"));
        command.stdin(Stdio::from(std::fs::File::open(directory.path().join("sums"))?)).kill_on_drop(true);
        let output = command.output().await.context(
            "failed to run ssh-keygen, which verifies the release's signature: install OpenSSH's client, version 8.1 \
             or later",
        )?;
        let printed = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        ensure!(
            output.status.success(),
            "the release is not signed by {}: its files were altered, or it has another publisher. Check `release`. \
             If you trust that publisher, set `releaseKey` to their public key. ssh-keygen printed: {}",
            self.origin,
            printed.lines().take(3).collect::<Vec<_>>().join(" ")
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_comes_before_the_file_and_the_file_before_the_command() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a key.pub");
        std::fs::write(&path, "# ours\r\nssh-ed25519 AAAAa me@laptop\r\nssh-rsa AAAAb\r\n").unwrap();
        let key = |written| ReleaseKey::new(written, directory.path()).unwrap();
        let allowed = |of_variable: Option<&Path>, of_file: Option<&ReleaseKey>, built_in: Option<&str>| {
            Signers::first_of(of_variable, of_file, built_in)
                .map_or_else(|error| error.to_string(), |it| it.allowed)
        };
        let (text, built_in) = (key("ssh-ed25519 AAAAc"), Some("ssh-ed25519 AAAAd"));
        let both = "release ssh-ed25519 AAAAa\nrelease ssh-rsa AAAAb\n";
        assert_eq!(allowed(Some(&path), Some(&text), built_in), both);
        assert_eq!(allowed(None, Some(&key("a key.pub")), built_in), both);
        assert_eq!(allowed(None, Some(&text), built_in), "release ssh-ed25519 AAAAc\n");
        assert_eq!(allowed(None, None, built_in), "release ssh-ed25519 AAAAd\n");

        assert!(allowed(None, None, Some("")).contains("built without a key"));
        assert!(allowed(Some(Path::new("")), Some(&text), built_in).contains("must name a readable file"));
        assert!(allowed(None, Some(&key("missing")), built_in).contains("must name a readable file"));
        std::fs::write(&path, "hello").unwrap();
        assert!(allowed(Some(&path), None, built_in).contains("is not a public SSH key"));
        assert!(ReleaseKey::new("-----BEGIN OPENSSH PRIVATE KEY-----", directory.path()).is_err());
    }
}
