//! The release that the file names: its version, and a verified archive for each architecture. The checksums of a
//! download count only with their publisher's signature. If the file names no release, the running program is one.

mod own;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use data_encoding::HEXLOWER;
use litek8s_daemon::tls::ServerVerifier;
use litek8s_daemon::{outln, text};
use litek8s_http::{BodyError, read_body, root_cause};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::signature::{ReleaseKey, Signers};

const SUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sig";
/// For each of those two files, which have a few kilobytes.
const MAX_TEXT_BYTES: u64 = 1 << 20;
const MAX_ARCHIVE_BYTES: u64 = 1_000_000_000;
pub(crate) const ADVICE: &str =
    "set `release` to a release's https:// URL, or to the directory that `make dist` writes";

#[derive(Debug)]
enum Source {
    /// A URL or a directory.
    Location(String),
    /// The archive of the running program.
    Program(Vec<u8>),
}

#[derive(Debug)]
pub(crate) struct Release {
    source: Source,
    pub(crate) version: String,
    /// The checksum of the archive for each architecture.
    sums: BTreeMap<String, String>,
}

impl Release {
    pub(crate) async fn of_this_program() -> Result<Self> {
        let (mut archive, mut sums) = (Vec::new(), BTreeMap::new());
        if let Some(architecture) = own::architecture() {
            let packed = tokio::task::spawn_blocking(|| own::pack(Path::new(own::PROGRAM))).await?;
            archive = packed.with_context(|| format!("failed to read this program; {ADVICE}"))?;
            sums.insert(architecture.to_owned(), sha256(&archive));
        }
        Ok(Self { source: Source::Program(archive), version: env!("CARGO_PKG_VERSION").to_owned(), sums })
    }

    pub(crate) fn is_this_program(&self) -> bool {
        matches!(self.source, Source::Program(_))
    }

    /// A local directory is the owner's own, and needs no signature.
    pub(crate) async fn open(location: &str, key: Option<&ReleaseKey>) -> Result<Self> {
        ensure!(
            location.starts_with("https://") || !is_url(location),
            "a download without https:// could be forged: {ADVICE}"
        );
        let signers = is_url(location).then(|| Signers::choose(key)).transpose()?;
        Self::read(location, signers.as_ref()).await
    }

    async fn read(location: &str, signers: Option<&Signers>) -> Result<Self> {
        let unreadable = || format!("failed to read the release; {ADVICE}");
        let sums = fetch(location, SUMS, MAX_TEXT_BYTES).await.with_context(unreadable)?;
        if let Some(signers) = signers {
            let signature = fetch(location, SIGNATURE, MAX_TEXT_BYTES).await.context(
                "a release at a URL needs a signature. Sign it with `make sign`, or point `release` at a directory \
                 with files that you trust",
            )?;
            signers.verify(&sums, &signature).await?;
        }
        let parse = || Self::parse(location, &text::decode(&sums)?);
        parse().with_context(unreadable)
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
        Ok(Self { source: Source::Location(location.to_owned()), version: version.to_owned(), sums })
    }

    pub(crate) fn sum(&self, architecture: &str) -> Result<&str> {
        let sum = self.sums.get(architecture).map(String::as_str);
        sum.with_context(|| match self.is_this_program() {
            true => format!(
                "it runs Linux on {architecture}, and this program is for {} on {}: {ADVICE}",
                std::env::consts::OS,
                own::architecture().unwrap_or(std::env::consts::ARCH)
            ),
            false => format!(
                "the release has no {}; `make dist` says what it needs",
                self.archive_name(architecture)
            ),
        })
    }

    fn archive_name(&self, architecture: &str) -> String {
        format!("litek8s-{}-linux-{architecture}.tar.gz", self.version)
    }

    /// Reads or downloads an archive, and verifies it.
    pub(crate) async fn archive(&self, architecture: &str) -> Result<Cow<'_, [u8]>> {
        let location = match &self.source {
            Source::Location(location) => location,
            Source::Program(archive) => return self.sum(architecture).map(|_| archive.into()),
        };
        let name = self.archive_name(architecture);
        if is_url(location) {
            outln!("downloading {name}");
        }
        let content = fetch(location, &name, MAX_ARCHIVE_BYTES).await?;
        ensure!(
            sha256(&content) == self.sum(architecture)?,
            "{name} does not match its checksum in {SUMS}: get the release again"
        );
        Ok(content.into())
    }

    /// How an installed version compares with this one.
    pub(crate) fn compare(&self, installed: &str) -> Ordering {
        precedence(installed).cmp(&precedence(&self.version))
    }
}

fn is_url(location: &str) -> bool {
    location.contains("://")
}

pub(crate) fn sha256(content: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(content))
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

async fn fetch(location: &str, name: &str, limit: u64) -> Result<Vec<u8>> {
    if is_url(location) {
        return download(&format!("{}/{name}", location.trim_end_matches('/')), limit)
            .await
            .with_context(|| format!("failed to download {name}"));
    }
    let path: PathBuf = Path::new(location).join(name);
    let read = async { read_at_most(tokio::fs::File::open(&path).await?, limit).await };
    read.await.with_context(|| path.display().to_string())
}

/// Trusts the machine's certificate authorities, and follows redirects only to other https:// URLs.
async fn download(url: &str, limit: u64) -> Result<Vec<u8>> {
    let trusted = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await?.certs;
    let tls = ServerVerifier::trusting(trusted).client()?.with_no_client_auth();
    let client = litek8s_http::builder(tls).https_only(true).build()?;
    let response = client.get(url).send().await.map_err(|error| anyhow!(root_cause(error)))?;
    ensure!(response.status().is_success(), "the server answered {}", response.status());
    read_body(response, limit).await.map_err(|error| match error {
        BodyError::TooLarge(limit) => too_large(limit),
        BodyError::Network(error) => anyhow!(root_cause(error)),
    })
}

async fn read_at_most(source: impl AsyncRead + Unpin, limit: u64) -> Result<Vec<u8>> {
    let (mut source, mut content) = (source.take(limit + 1), Vec::new());
    source.read_to_end(&mut content).await?;
    ensure!(source.limit() > 0, too_large(limit));
    Ok(content)
}

fn too_large(limit: u64) -> anyhow::Error {
    anyhow!("it has more than {limit} bytes, so it is not a release's file")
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
        let release = Release::open(directory.path().to_str().unwrap(), None).await.unwrap();
        assert_eq!(*release.archive("amd64").await.unwrap(), *b"whole");
        assert!(release.archive("arm64").await.unwrap_err().to_string().contains("does not match"));
        assert!(
            Release::open("http://example.invalid", None).await.unwrap_err().to_string().contains("forged")
        );
    }

    #[tokio::test]
    async fn only_checksums_that_the_key_has_signed_as_a_release_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let shell = |line: &str| {
            let output =
                std::process::Command::new("sh").args(["-ec", line]).current_dir(&directory).output();
            assert!(output.as_ref().unwrap().status.success(), "{line}: {output:?}");
        };
        shell("for key in ours theirs; do ssh-keygen -q -t ed25519 -N '' -f $key; done");
        let key = std::fs::read_to_string(directory.path().join("ours.pub")).unwrap();
        let signers = Signers::parse(&key, "our key".to_owned()).unwrap();
        let sign = |key: &str, purpose: &str| {
            format!("ssh-keygen -Y sign -n {purpose} -f {key} <{SUMS} >{SIGNATURE}")
        };
        for (change, expected) in [
            (String::new(), "1.2.0"),
            (format!("echo >>{SUMS}"), "not signed by our key"),
            (sign("theirs", "litek8s-release"), "not signed by our key"),
            (sign("ours", "git"), "not signed by our key"),
            (format!(": >{SIGNATURE}"), "not signed by our key"),
            (format!("rm {SIGNATURE}"), "needs a signature"),
            (format!("ln -sf /dev/zero {SUMS}"), "more than 1048576 bytes"),
        ] {
            shell(&format!("echo '{}  litek8s-1.2.0-linux-amd64.tar.gz' >{SUMS}", sha256(b"")));
            shell(&format!("{}; {change}", sign("ours", "litek8s-release")));
            let read = Release::read(directory.path().to_str().unwrap(), Some(&signers)).await;
            let outcome = read.map_or_else(|error| format!("{error:#}"), |release| release.version);
            assert!(outcome.contains(expected), "{change}: {outcome}");
        }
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
