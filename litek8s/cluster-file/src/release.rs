//! The release that the file names: its version, and a verified archive for each architecture.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::{outln, pki, text};
use sha2::{Digest, Sha256};

const SUMS: &str = "SHA256SUMS";
const ADVICE: &str = "set `release` to a release's https:// URL, or to the directory that `make dist` writes";

#[derive(Debug)]
pub(crate) struct Release {
    location: String,
    pub(crate) version: String,
    /// The checksum of the archive for each architecture.
    sums: BTreeMap<String, String>,
}

impl Release {
    pub(crate) async fn open(location: &str) -> Result<Self> {
        ensure!(
            location.starts_with("https://") || !location.contains("://"),
            "a download without https:// could be forged: {ADVICE}"
        );
        let read = async { Self::parse(location, &text::decode(&fetch(location, SUMS).await?)?) };
        read.await.with_context(|| format!("failed to read the release; {ADVICE}"))
    }

    pub(crate) fn parse(location: &str, sums: &str) -> Result<Self> {
        let archives = sums.lines().filter_map(|line| {
            let (sum, name) = line.split_once(' ')?;
            let name = name.trim().trim_start_matches('*').strip_prefix("litek8s-")?;
            let (version, architecture) = name.strip_suffix(".tar.gz")?.rsplit_once("-linux-")?;
            let is_sum = sum.len() == 64 && sum.bytes().all(|byte| byte.is_ascii_hexdigit());
            let is_version = version.chars().all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it));
            (is_sum && is_version).then_some((version, architecture, sum))
        });
        let archives: Vec<_> = archives.collect();
        let Some(&(version, ..)) = archives.first() else { bail!("{SUMS} lists no archive for Linux") };
        if let Some((other, ..)) = archives.iter().find(|(other, ..)| *other != version) {
            bail!("{SUMS} lists both {version} and {other}, and a release has one version");
        }
        let sums = archives.iter().map(|(_, name, sum)| ((*name).to_owned(), sum.to_lowercase())).collect();
        Ok(Self { location: location.to_owned(), version: version.to_owned(), sums })
    }

    pub(crate) fn sum(&self, architecture: &str) -> Result<&str> {
        let sum = self.sums.get(architecture).map(String::as_str);
        sum.with_context(|| format!("the release has no {}", self.archive_name(architecture)))
    }

    fn archive_name(&self, architecture: &str) -> String {
        format!("litek8s-{}-linux-{architecture}.tar.gz", self.version)
    }

    /// Reads or downloads an archive, and verifies it.
    pub(crate) async fn archive(&self, architecture: &str) -> Result<Vec<u8>> {
        let name = self.archive_name(architecture);
        if self.location.contains("://") {
            outln!("downloading {name}");
        }
        let content = fetch(&self.location, &name).await?;
        ensure!(
            sha256(&content) == self.sum(architecture)?,
            "{name} does not match its checksum in {SUMS}: get the release again"
        );
        Ok(content)
    }

    /// How an installed version compares with this one.
    pub(crate) fn compare(&self, installed: &str) -> Ordering {
        precedence(installed).cmp(&precedence(&self.version))
    }
}

pub(crate) fn sha256(content: &[u8]) -> String {
    pki::hex(&Sha256::digest(content))
}

/// Whether the first version is older than the second.
pub(crate) fn is_before(first: &str, second: &str) -> bool {
    precedence(first) < precedence(second)
}

/// A pre-release such as `1.0.0-rc1` comes before its release.
fn precedence(version: &str) -> (Vec<u64>, bool, &str) {
    let version = version.split('+').next().unwrap_or_default();
    let (numbers, pre_release) = version.split_once('-').unwrap_or((version, ""));
    (numbers.split('.').filter_map(|it| it.parse().ok()).collect(), pre_release.is_empty(), pre_release)
}

/// Downloads use the user's curl, which all three systems have, and which knows their proxies and certificates.
async fn fetch(location: &str, name: &str) -> Result<Vec<u8>> {
    if !location.contains("://") {
        let path: PathBuf = Path::new(location).join(name);
        return tokio::fs::read(&path).await.with_context(|| path.display().to_string());
    }
    let options = "--fail --silent --show-error --location --globoff --proto =https --proto-redir =https \
                   --connect-timeout 30 --speed-time 60 --max-filesize 1000000000 --url";
    let mut curl = tokio::process::Command::new("curl");
    curl.args(options.split(' ')).arg(format!("{}/{name}", location.trim_end_matches('/')));
    let output = curl.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.context("failed to run curl, which downloads the release")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "failed to download {name}: {}", error.trim());
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_archive_must_match_its_checksum() {
        let directory = tempfile::tempdir().unwrap();
        let sum = sha256(b"whole");
        let mut sums = format!("{sum}  litek8s-1.2.0-darwin-arm64.tar.gz\r\n");
        for (architecture, content) in [("amd64", "whole"), ("arm64", "who")] {
            let name = format!("litek8s-1.2.0-linux-{architecture}.tar.gz");
            std::fs::write(directory.path().join(&name), content).unwrap();
            sums += &format!("{sum}  {name}\r\n");
        }
        std::fs::write(directory.path().join(SUMS), sums).unwrap();
        let release = Release::open(directory.path().to_str().unwrap()).await.unwrap();
        assert_eq!(release.archive("amd64").await.unwrap(), b"whole");
        assert!(release.archive("arm64").await.unwrap_err().to_string().contains("does not match"));
        assert!(Release::open("http://example.invalid").await.unwrap_err().to_string().contains("forged"));
    }

    #[test]
    fn versions_compare_by_their_numbers() {
        let sums = |version| format!("{}  litek8s-{version}-linux-amd64.tar.gz\n", sha256(b""));
        let release = Release::parse("", &sums("0.10.0")).unwrap();
        let order = ["0.9.1", "0.10.0-rc1", "0.10.0", "0.10.1"].map(|installed| release.compare(installed));
        assert_eq!(order, [Ordering::Less, Ordering::Less, Ordering::Equal, Ordering::Greater]);
        assert!(Release::parse("", &(sums("0.9.0") + &sums("0.10.0"))).is_err());
    }
}
